"""The cache of repeated command lines: speed and invalidation."""

from __future__ import annotations

import io
import json
import os
import subprocess
import sys
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import node
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.base.http.invitation import Invitation
from dpip.base.pip import config, indexes, program
from dpip.cli.additions import CommandTable
from dpip.cli.main import _run
from dpip.features.resolve import command_cache as warm
from dpip.settings import SECRETS

pytestmark = pytest.mark.process


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FixtureIndex:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    index = FixtureIndex(Switches(max_age=600))
    index.add("app", wheel("app", "1.0", requires=["lib"]))
    index.add("lib", wheel("lib", "1.0"))
    return index


def run(*argv: str) -> int:
    return main(["resolve", *argv])


def asks(index: FixtureIndex, *arguments: str) -> bool:
    """Return whether a run did not use the cache."""
    called: list[str] = []

    def noted(name: str, argv: list[str], table: CommandTable) -> int:
        called.append(name)
        return _run(name, argv, table)

    with pytest.MonkeyPatch.context() as patched:
        patched.setattr("dpip.cli.main._run", noted)
        assert run(*arguments) == 0
    return bool(called)


def test_a_repeated_command_line_uses_the_cache(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    out = tmp_path / "out.txt"
    with index:
        argv = ["app", "--index-url", index.url, "-o", str(out)]
        assert asks(index, *argv)
        first = out.read_bytes()
        out.unlink()
        index.requests.clear()
        assert not asks(index, *argv)
        assert out.read_bytes() == first
        assert index.requests == []
        assert asks(index, *argv[:3])
        assert capsys.readouterr().out.encode() == first
        assert not asks(index, *argv[:3])
        assert capsys.readouterr().out.encode() == first


def test_a_changed_file_is_read_again(index: FixtureIndex, tmp_path: Path) -> None:
    (tmp_path / "in.txt").write_text("-r more.txt\n")
    (tmp_path / "more.txt").write_text("app\n")
    out = tmp_path / "out.txt"
    with index:
        argv = ["-r", str(tmp_path / "in.txt"), "--index-url", index.url, "-o", str(out)]
        assert asks(index, *argv)
        assert not asks(index, *argv)
        (tmp_path / "more.txt").write_text("lib\n")
        assert asks(index, *argv)
        assert "app" not in out.read_text()


def test_an_expired_result_is_revalidated(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    with index:
        argv = ["app", "--index-url", index.url]
        assert asks(index, *argv)
        now = time.time()
        monkeypatch.setattr(time, "time", lambda: now + 601)
        assert asks(index, *argv)


def test_variables_and_configuration_are_part_of_the_key(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    pip_conf = tmp_path / "pip.conf"
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("PIP_CONFIG_FILE", str(pip_conf))
    with index:
        pip_conf.write_text(f"[global]\nindex-url = {index.url}\n")
        assert asks(index, "app")
        assert not asks(index, "app")
        pip_conf.write_text(f"[global]\nindex-url = {index.url}\n# changed\n")
        assert asks(index, "app")
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        assert asks(index, "app")
        monkeypatch.setenv("XDG_DATA_HOME", str(tmp_path / "other"))
        assert asks(index, "app")


def test_an_offline_result_does_not_outlive_its_pages(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    index.switches.max_age = 0
    with index:
        for version in ("2.0", "3.0"):
            index.add("lib", wheel("lib", version))
            assert run("lib", "--index-url", index.url) == 0
            assert run("lib", "--index-url", index.url, "--offline") == 0
            assert capsys.readouterr().out == f"lib=={version}\n" * 2


def test_a_damaged_cache_file_is_ignored(index: FixtureIndex, tmp_path: Path) -> None:
    out = tmp_path / "out.txt"
    with index:
        argv = ["app", "--index-url", index.url, "-o", str(out)]
        assert asks(index, *argv)
        (kept,) = (tmp_path / "cache" / warm.FOLDER).iterdir()
        whole, right = kept.read_bytes(), out.read_bytes()
        for damaged in (b"", whole[:-10], whole[:-10] + bytes(10), b"0" * 8 + whole[8:]):
            kept.write_bytes(damaged)
            out.unlink()
            assert asks(index, *argv)
            assert out.read_bytes() == right


def test_an_upgrade_clears_the_cache(index: FixtureIndex, tmp_path: Path) -> None:
    out = tmp_path / "out.txt"
    with index:
        argv = ["app", "--index-url", index.url, "-o", str(out)]
        assert asks(index, *argv)
        index.add("lib", wheel("lib", "2.0"))
        assert asks(index, *argv, "--upgrade")
        assert "lib==2.0" in out.read_text()
        assert asks(index, *argv)
        assert "lib==2.0" in out.read_text()


def test_local_find_links_are_watched(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "wheels"
    folder.mkdir()
    old, new = wheel("lib", "2.0"), wheel("lib", "3.0")
    (folder / old.filename).write_bytes(old.content)
    with index:
        for more in (["--index-url", index.url], ["--no-index"]):
            argv = ["lib", "--find-links", str(folder), *more]
            assert asks(index, *argv)
            assert not asks(index, *argv)
            (folder / new.filename).write_bytes(new.content)
            capsys.readouterr()
            assert asks(index, *argv)
            assert "lib==3.0" in capsys.readouterr().out
            (folder / new.filename).unlink()


def test_indexes_come_from_pip_which_runs_once(
    index: FixtureIndex,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
) -> None:
    folder = tmp_path / "wheels"
    folder.mkdir()
    ours = wheel("lib", "2.0")
    (folder / ours.filename).write_bytes(ours.content)
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("PIP_CONFIG_FILE", str(tmp_path / "pip.conf"))
    monkeypatch.setenv("PIP_FIND_LINKS", str(folder))
    asked: list[tuple[str, ...]] = []

    def noted(command: list[object], variables: dict[str, str]) -> str:
        asked.append(tuple(map(str, command[-2:])))
        return program.run_python(command, variables)

    for module in (config, indexes):
        monkeypatch.setattr(module, "run_python", noted)
    with index:
        (tmp_path / "pip.conf").write_text(f"[global]\nindex-url = {index.url}\n")
        assert asks(index, "app")
        assert "lib==2.0" in capsys.readouterr().out
        assert not asks(index, "app")
        assert asks(index, "lib")
        # The second question is which index is PyPI, because that one needs no login.
        assert asked == [("-c", config._FOLDERS), ("-c", indexes._PUBLIC)]


@pytest.mark.parametrize("more", [["--no-cache"], ["--refresh"]])
def test_some_command_lines_are_never_cached(
    index: FixtureIndex, tmp_path: Path, more: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "wheels").mkdir()
    with index:
        argv = ["app", "--index-url", index.url, *more]
        assert asks(index, *argv)
        assert asks(index, *argv)


@pytest.mark.parametrize(
    "line", ["-f wheels", "./lib-1.0-py3-none-any.whl", "${NAME}", "lib --global-option=x"]
)
def test_some_files_are_never_cached(
    index: FixtureIndex, tmp_path: Path, line: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("NAME", "lib")
    Path("wheels").mkdir()
    Path("lib-1.0-py3-none-any.whl").write_bytes(wheel("lib", "1.0").content)
    Path("in.txt").write_text(f"app\n{line}\n")
    with index:
        assert asks(index, "-r", "in.txt", "--index-url", index.url)
        assert asks(index, "-r", "in.txt", "--index-url", index.url)


def test_standard_input_is_never_cached(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    with index:
        for name in ("app", "lib"):
            monkeypatch.setattr(sys, "stdin", io.StringIO(name))
            assert asks(index, "-r", "-", "--index-url", index.url)


def test_credentials_in_a_file_are_not_cached(index: FixtureIndex, tmp_path: Path) -> None:
    index.switches.credentials = ("me", "s3cret")
    with index:
        url = f"http://me:s3cret@{index.url.rpartition('@')[2].removeprefix('http://')}"
        (tmp_path / "in.txt").write_text(f"--index-url {url}\napp\n")
        assert asks(index, "-r", str(tmp_path / "in.txt"))
    for path in (tmp_path / "cache").rglob("*"):
        assert not path.is_file() or b"s3cret" not in path.read_bytes()


def test_secrets_are_not_cached(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    index.switches.credentials = ("me", "s3cret")
    with index:
        monkeypatch.setenv("PIP_EXTRA_INDEX_URL", index.url)
        assert asks(index, "app", "--index-url", index.url)
        assert asks(index, "app", "--index-url", index.url)
    for path in (tmp_path / "cache").rglob("*"):
        assert not path.is_file() or b"s3cret" not in path.read_bytes()


@pytest.mark.parametrize("setting", sorted(SECRETS - {"team", "database_url"}))
def test_secret_settings_are_not_cached(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    monkeypatch.setenv(f"DPIP_{setting.upper()}", "s3cret" * 6)
    with index:
        assert asks(index, "app", "--index-url", index.url)
        assert not asks(index, "app", "--index-url", index.url)
    for path in (tmp_path / "cache").rglob("*"):
        assert not path.is_file() or b"s3cret" not in path.read_bytes()


@pytest.mark.parametrize(
    ("variable", "value"),
    [
        ("DPIP_TEAM", Invitation("https://team.example", "0" * 64, "s3cret").text),
        ("DPIP_DATABASE_URL", "postgresql://db.example/dpip?password=s3cret"),
    ],
)
def test_nothing_is_cached_with_a_team_in_a_variable(
    monkeypatch: pytest.MonkeyPatch, variable: str, value: str
) -> None:
    assert warm._key(["app"]) is not None
    monkeypatch.setenv(variable, value)
    assert warm._key(["app"]) is None


@pytest.mark.full
def test_a_long_result_is_written_completely_to_a_pipe(index: FixtureIndex) -> None:
    for number in range(600):
        index.add(f"part-{number}", wheel(f"part-{number}", "1.0"))
    requires = [f"part-{number}" for number in range(600)]
    index.add("whole", wheel("whole", "1.0", requires=requires))
    with index:
        argv = [sys.executable, "-m", "dpip", "resolve", "whole", "--index-url", index.url]
        argv.append("--generate-hashes")
        cold, warm = (
            subprocess.run(argv, capture_output=True, text=True, check=True).stdout for _ in "12"
        )
    assert cold == warm
    assert cold.count("==1.0 ") == 601
    assert len(cold) > 64 * 1024, "more than a pipe holds"


def test_a_cached_result_needs_few_imports(index: FixtureIndex, tmp_path: Path) -> None:
    argv = ["app", "--index-url", "", "-o", str(tmp_path / "out.txt")]
    code = (
        "import sys; sys.argv[0] = 'dpip'\n"
        "from dpip.__main__ import main\n"
        "before = len(sys.modules)\n"
        "code = main(sys.argv[1:])\n"
        "print(*sorted(sys.modules))\n"
        "sys.exit(code)"
    )
    with index:
        argv[2] = index.url
        for _ in range(2):
            done = subprocess.run(
                [sys.executable, "-I", "-c", code, "resolve", *argv],
                capture_output=True,
                text=True,
                check=True,
                env={**os.environ},
            )
    heavy = {
        "argparse",
        "sqlite3",
        "urllib3",
        "pathlib",
        "typing",
        "re",
        "collections",
        "dpip.features.resolve.commands",
    }
    loaded = set(done.stdout.split())
    assert "dpip.features.resolve.command_cache" in loaded
    assert heavy & loaded == set()


@pytest.fixture
def with_node(index: FixtureIndex, monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    with index, node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url):
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        yield index


def test_a_result_through_a_node_lasts_until_a_rule_changes(
    with_node: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    with_node.add("lib", wheel("lib", "2.0"), wheel("lib", "3.0"))
    for version in ("3.0", "2.0"):
        assert asks(with_node, "app")
        first = capsys.readouterr()
        assert f"lib=={version}" in first.out
        assert not asks(with_node, "app")
        assert capsys.readouterr() == first
        assert main(["block", f"lib=={version}", "--why", "bad"]) == 0
        capsys.readouterr()
    assert asks(with_node, "app")
    assert "lib==1.0" in capsys.readouterr().out


def test_a_result_through_a_node_ends_with_its_pages(
    with_node: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    with_node.switches.max_age = 60
    assert asks(with_node, "lib")
    assert not asks(with_node, "lib")
    with_node.switches.max_age = 0
    assert asks(with_node, "app")
    assert asks(with_node, "app")
    now = time.time()
    monkeypatch.setattr(time, "time", lambda: now + 61)
    assert asks(with_node, "lib")


def test_a_result_through_a_node_ends_when_a_feed_is_due(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = time.time()
    record = {"id": "MAL-1", "affected": [{"package": {"ecosystem": "PyPI", "name": "other"}}]}
    (tmp_path / "feed.json").write_text(json.dumps(record))
    monkeypatch.setenv("DPIP_OSV_FEEDS", str(tmp_path / "feed.json"))
    monkeypatch.setenv("DPIP_PAGE_MAX_AGE", "300")
    with index, node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url):
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        assert asks(index, "app")
        # This page is 200 seconds younger than the feed.
        index.add("desk", wheel("desk", "1.0"))
        monkeypatch.setattr(time, "time", lambda: now + 200)
        assert asks(index, "desk")
        assert not asks(index, "desk")
        monkeypatch.setattr(time, "time", lambda: now + 400)
        assert asks(index, "desk")


def test_a_result_through_a_node_ends_with_a_cooldown(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    now = time.time()
    uploaded = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(now - 86400 + 120))
    index.add("lib", replace(wheel("lib", "2.0"), upload_time=uploaded))
    monkeypatch.setenv("DPIP_COOLDOWN", "1d")
    with index, node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url):
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        assert asks(index, "lib")
        assert not asks(index, "lib")
        monkeypatch.setattr(time, "time", lambda: now + 150)
        assert asks(index, "lib")
