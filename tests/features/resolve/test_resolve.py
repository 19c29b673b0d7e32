from __future__ import annotations

import json
import os
import tomllib
from pathlib import Path

import pytest
from tests.features.pack.packing import tagged
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import sdist, wheel

from dpip.__main__ import main
from dpip.base.files.cache_directory import FILE_NAME
from dpip.base.system.places import environment_program

pytestmark = pytest.mark.process


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> FixtureIndex:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    index = FixtureIndex()
    index.add("app", wheel("app", "1.0", requires=["lib>=1", 'tool ; extra == "x"']))
    index.add("lib", wheel("lib", "1.0"), wheel("lib", "2.0"), wheel("lib", "3.0", yanked="bad"))
    index.add("tool", sdist("tool", "0.1", requires=["lib<2"]))
    return index


def run(*argv: str) -> int:
    return main(["resolve", *argv])


def pins(text: str) -> dict[str, str]:
    lines = [line.split()[0] for line in text.splitlines() if "==" in line]
    return dict(line.split("==") for line in lines)


def test_extras_and_static_sdists(index: FixtureIndex, capsys: pytest.CaptureFixture[str]) -> None:
    with index:
        assert run("app[x]", "--index-url", index.url) == 0
    assert pins(capsys.readouterr().out) == {"app": "1.0", "lib": "1.0", "tool": "0.1"}


@pytest.mark.parametrize(("library", "chosen"), [("python3.13", "2.0"), ("python3.13t", "1.0")])
def test_wheels_are_for_the_abi_of_the_environment(
    index: FixtureIndex,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    capsys: pytest.CaptureFixture[str],
    *,
    library: str,
    chosen: str,
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VIRTUAL_ENV", raising=False)
    monkeypatch.delenv("CONDA_PREFIX", raising=False)
    Path(".venv/lib", library).mkdir(parents=True)
    python = environment_program(".venv")
    python.parent.mkdir()
    python.touch()
    Path(".venv/pyvenv.cfg").write_text("version = 3.13.1\n")
    index.add(
        "fast",
        tagged(wheel("fast", "1.0"), "cp313-cp313t-win_amd64"),
        tagged(wheel("fast", "2.0"), "cp313-cp313-win_amd64"),
    )
    with index:
        assert run("fast", "--index-url", index.url, "--python-platform", "windows") == 0
    assert pins(capsys.readouterr().out) == {"fast": chosen}


def test_files_of_requirements_constraints_and_overrides(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "one.in").write_text("-r two.in\n")
    with index:
        (tmp_path / "two.in").write_text(f"--index-url {index.url}\napp # the app\n")
        (tmp_path / "bound.txt").write_text("lib<2\n")
        assert run("-r", str(tmp_path / "one.in"), "-c", str(tmp_path / "bound.txt")) == 0
        assert pins(capsys.readouterr().out) == {"app": "1.0", "lib": "1.0"}
        (tmp_path / "instead.txt").write_text("lib==3.0\n")
        argv = ["-r", str(tmp_path / "one.in"), "--override", str(tmp_path / "instead.txt")]
        assert run(*argv) == 0
        assert pins(capsys.readouterr().out) == {"app": "1.0", "lib": "3.0"}


@pytest.mark.parametrize("more", [[], ["--universal"], ["-o", "pylock.toml"]])
def test_an_excluded_package_is_neither_resolved_nor_requested(
    index: FixtureIndex,
    more: list[str],
    tmp_path: Path,
    capsys: pytest.CaptureFixture[str],
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.chdir(tmp_path)
    index.add("top", wheel("top", "1.0", requires=["app", "Given.Lib>=9", "lib<3"]))
    index.add("given-lib", wheel("given-lib", "1.0", requires=["tool"]))
    Path("given.txt").write_text("given-lib==1.0\n")
    with index:
        argv = ["top", "given_lib==8", "--index-url", index.url, *more]
        assert run(*argv, "--exclude", "GIVEN_lib", "--override", "given.txt") == 0
        assert not index.count("/simple/given-lib")
        assert not index.count("/simple/tool")
        out = Path("pylock.toml").read_text() if "-o" in more else capsys.readouterr().out
        assert out.startswith("# Excluded: given-lib\n")
        if "-o" in more:
            assert [p["name"] for p in tomllib.loads(out)["packages"]] == ["app", "lib", "top"]
        else:
            assert pins(out) == {"app": "1.0", "lib": "2.0", "top": "1.0"}
        assert run(*argv) == 1, "the result without --exclude is another one"


def test_a_node_does_not_request_an_excluded_package(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    with index, node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url):
        assert run("app", "--exclude", "lib") == 0
        out, err = capsys.readouterr()
        assert pins(out) == {"app": "1.0"}
        assert not err
        assert not index.count("/simple/lib")


def test_a_conflict_is_explained_and_exits_1(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    with index:
        assert run("app", "lib<1", "--index-url", index.url) == 1
        out, err = capsys.readouterr()
        assert out == ""
        assert "lib" in err
        assert run("app", "lib<1", "--index-url", index.url, "--json") == 1
        assert json.loads(capsys.readouterr().out)


@pytest.mark.parametrize(
    "argv",
    [
        ["lib=="],
        ["lib>=1.*.2"],
        ["-r", "/no/such/file"],
        ["lib", "--exclude-newer", "soon"],
        ["lib", "--exclude", "lib>1"],
        [],
    ],
)
def test_bad_usage_exits_2(
    index: FixtureIndex, argv: list[str], capsys: pytest.CaptureFixture[str]
) -> None:
    with index:
        assert run(*argv, "--index-url", index.url) == 2
    assert capsys.readouterr().err.startswith("error: ")


def test_formats_agree(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    with index:
        lock, data = tmp_path / "pylock.toml", tmp_path / "answer.json"
        assert run("app", "--index-url", index.url, "-o", str(lock)) == 0
        assert run("app", "--index-url", index.url, "-o", str(data)) == 0
    assert capsys.readouterr().out == ""
    locked = tomllib.loads(lock.read_text())
    told = json.loads(data.read_text())
    assert [(p["name"], p["version"]) for p in locked["packages"]] == [
        (p["name"], p["version"]) for p in told["packages"]
    ]
    assert locked["packages"][0]["wheels"][0]["hashes"] == {"sha256": told["packages"][0]["sha256"]}


def test_a_result_is_cached_and_revalidated(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (tmp_path / "in.txt").write_text("app\n")
    argv = ["-r", str(tmp_path / "in.txt"), "--index-url"]
    with index:
        assert run(*argv, index.url) == 0
        first = capsys.readouterr().out
        index.requests.clear()
        assert run(*argv, index.url) == 0
        assert capsys.readouterr().out == first
        asked = {(seen.path, "if-none-match" in seen.headers) for seen in index.requests}
        assert asked == {("/simple/app/", True), ("/simple/lib/", True)}
        index.add("lib", wheel("lib", "2.5"))
        assert run(*argv, index.url) == 0
        assert pins(capsys.readouterr().out)["lib"] == "2.5"
        (tmp_path / "in.txt").write_text("app\nlib<2\n")
        assert run(*argv, index.url) == 0
        assert pins(capsys.readouterr().out)["lib"] == "1.0"


def test_offline_uses_what_is_stored_and_nothing_else(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    with index:
        assert run("app", "--index-url", index.url) == 0
        first = capsys.readouterr().out
        index.requests.clear()
        assert run("app", "--index-url", index.url, "--offline") == 0
        assert capsys.readouterr().out == first
        assert run("app", "lib", "--index-url", index.url, "--offline") == 0
        assert run("tool", "--index-url", index.url, "--offline") == 1
        assert index.requests == []


def test_files_of_find_links_are_hashed_and_go_into_every_format(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "wheels"
    folder.mkdir()
    ours = wheel("ours", "1.0", requires=["lib<3"])
    (folder / ours.filename).write_bytes(ours.content)
    with index:
        argv = ["ours", "--index-url", index.url, "-f", str(folder), "--generate-hashes"]
        assert run(*argv) == 0
        out = capsys.readouterr().out
        assert pins(out) == {"lib": "2.0", "ours": "1.0"}
        assert f"--hash=sha256:{ours.sha256}" in out
        assert run(*argv, "--format", "pylock") == 0
        packages = tomllib.loads(capsys.readouterr().out)["packages"]
        assert packages[1]["wheels"][0]["hashes"] == {"sha256": ours.sha256}
        assert run(*argv, "--download", str(tmp_path / "got")) == 0
    assert {path.name for path in (tmp_path / "got").iterdir()} == {
        ours.filename,
        "lib-2.0-py3-none-any.whl",
    }


def test_no_download_overwrites_another_of_the_same_name(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    requirements = []
    for name in ("desk", "lamp"):
        (tmp_path / name).mkdir()
        (archive := tmp_path / name / "main.tar.gz").write_bytes(sdist(name, "1.0").content)
        requirements.append(f"{name} @ {archive.as_uri()}")
    local = ("--no-index", "--find-links", str(tmp_path))
    assert run(*requirements, *local, "--download", str(tmp_path / "got")) == 2
    assert "desk and lamp are both called main.tar.gz" in capsys.readouterr().err


def test_the_first_index_that_has_a_name_keeps_it(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    extra = FixtureIndex()
    extra.add("lib", wheel("lib", "1.5"))
    with index, extra:
        for argv in (
            ["--index-url", index.url, "--extra-index-url", extra.url],
            ["--extra-index-url", extra.url, "--index-url", index.url],
        ):
            assert run("app", *argv, "--format", "json") == 0
            found = json.loads(capsys.readouterr().out)["packages"]
            assert [each["index"] for each in found] == [index.url, extra.url]
        assert extra.count("/simple/app/") > 0


def test_an_extra_index_that_is_down_is_no_index_without_the_name(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    extra = FixtureIndex()
    with extra:
        down = extra.url
    with index:
        assert run("app", "--index-url", index.url, "--extra-index-url", down) == 1
    assert "cannot reach" in capsys.readouterr().err


def test_no_cache_writes_nothing(index: FixtureIndex, tmp_path: Path) -> None:
    with index:
        assert run("app", "--index-url", index.url, "--no-cache") == 0
    assert not (tmp_path / "cache" / FILE_NAME).exists()


def test_credentials_are_sent_but_never_printed(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    index.switches.credentials = ("me", "s3cret")
    with index:
        for suffix in ("txt", "toml", "json"):
            assert run("app", "--index-url", index.url, "-o", str(tmp_path / f"a.{suffix}")) == 0
            assert "s3cret" not in (tmp_path / f"a.{suffix}").read_text()
        assert run("none-such", "--index-url", index.url) == 1
    assert "s3cret" not in "".join(capsys.readouterr())
    for path in (tmp_path / "cache").rglob("*"):
        assert not path.is_file() or b"s3cret" not in path.read_bytes()


def test_an_unreachable_index_is_an_error(
    index: FixtureIndex, capsys: pytest.CaptureFixture[str]
) -> None:
    with index:
        url = index.url
    assert run("app", "--index-url", url) == 1
    assert "cannot reach" in capsys.readouterr().err
