from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import urllib.request
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.parse import urljoin

import pytest
from tests.features.peers.transfer.lab import CountingIndex
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.waiting import until
from tests.lib.wheels import sdist, wheel

from dpip.ipc.process import read_record

pytestmark = pytest.mark.process

JSON = "application/vnd.pypi.simple.v1+json"


def upstream() -> FixtureIndex:
    index = FixtureIndex()
    index.add("flask", wheel("flask", "2.0"), wheel("flask", "3.0"), wheel("flask", "3.1"))
    index.add("flask", sdist("flask", "3.1"))
    index.add("other", wheel("other", "1.0"))
    return index


def mirror(home: Path, *argv: str) -> tuple[int, dict[str, Any]]:
    # The command would start a node as a process, which takes much longer.
    needs_node = argv[0] == "sync" and read_record(home) is None
    with node(home) if needs_node else contextlib.nullcontext():
        done = dpip("mirror", *argv, "--home", str(home), "--json")
    assert done.stdout, done.stderr
    return done.returncode, json.loads(done.stdout)


def get(url: str) -> dict[str, Any]:
    request = urllib.request.Request(url, headers={"Accept": JSON})
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with opener.open(request, timeout=30) as answer:
        found: dict[str, Any] = json.load(answer)
        return found


def test_filtered_mirror_serves_its_files_without_upstream(tmp_path: Path) -> None:
    with upstream() as index:
        argv = ["--allow", "Flask", "--latest", "2", "--no-sdists", "--index-url", index.url]
        made = dpip("mirror", "init", "--home", str(tmp_path), *argv)
        assert made.returncode == 0, made.stderr
        code, answer = mirror(tmp_path, "sync")
        assert (code, answer["round"]["files"], answer["complete"]) == (0, 2, True)
    code, answer = mirror(tmp_path, "status")
    assert (code, answer["stored"], answer["missing"]) == (0, 2, 0)
    with node(tmp_path) as served:
        assert [row["name"] for row in get(served.simple)["projects"]] == ["flask"]
        page = get(f"{served.simple}flask/")
        names = [file["filename"] for file in page["files"]]
        assert names == ["flask-3.0-py3-none-any.whl", "flask-3.1-py3-none-any.whl"]
        for file in page["files"]:
            url = urljoin(f"{served.simple}flask/", file["url"])
            with urllib.request.urlopen(url, timeout=30) as body:
                assert len(body.read()) == file["size"]


def test_a_sync_without_upstream_fails_and_loses_nothing(tmp_path: Path) -> None:
    with upstream() as index:
        dpip("mirror", "init", "--home", str(tmp_path), "--index-url", index.url)
        assert mirror(tmp_path, "sync")[0] == 0
        index.switches.status = 503
        done = dpip("mirror", "sync", "--home", str(tmp_path))
        assert done.returncode == 1
        assert "503" in done.stderr
        assert mirror(tmp_path, "status")[1]["stored"] == 5


def test_a_home_without_a_mirror_is_an_error(tmp_path: Path) -> None:
    done = dpip("mirror", "sync", "--home", str(tmp_path))
    assert done.returncode == 2
    assert "dpip mirror init" in done.stderr


def test_invalid_rules_are_not_written(tmp_path: Path) -> None:
    done = dpip("mirror", "init", "--home", str(tmp_path), "--python", "three")
    assert done.returncode == 2
    assert not (tmp_path / "mirror.toml").exists()


@pytest.mark.parametrize(
    "argv",
    [("--latest", "0"), ("--max-size", "0"), ("--max-size", "-1")],
)
def test_a_bound_that_would_hide_everything_is_not_written(
    tmp_path: Path, argv: tuple[str, str]
) -> None:
    done = dpip("mirror", "init", "--home", str(tmp_path), *argv)
    assert done.returncode == 2
    assert argv[0].removeprefix("--") in done.stderr
    assert not (tmp_path / "mirror.toml").exists()


def test_rules_that_were_edited_are_kept_when_others_are_written(tmp_path: Path) -> None:
    edited = '# ours\n[mirror]\nallow = ["flask"]\n'
    (tmp_path / "mirror.toml").write_text(edited)
    assert dpip("mirror", "init", "--home", str(tmp_path), "--allow", "demo").returncode == 0
    assert (tmp_path / "mirror.toml.before").read_text() == edited
    assert "demo" in (tmp_path / "mirror.toml").read_text()


def test_a_running_node_shows_what_a_sync_changed(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("thing", wheel("thing", "1.0"))
        dpip("mirror", "init", "--home", str(tmp_path), "--index-url", index.url)
        assert mirror(tmp_path, "sync")[0] == 0
        with node(tmp_path) as served:
            page = f"{served.simple}thing/"
            assert len(get(page)["files"]) == 1
            index.switches.serial = 1001
            index.status["thing"] = ("quarantined", "malware")
            assert mirror(tmp_path, "sync")[0] == 0
            served.run_tasks("changes of other processes")
            assert get(page)["project-status"]["status"] == "quarantined"
            assert not get(page)["files"]
    gone = mirror(tmp_path, "status")[1]["gone"]
    assert gone == {"quarantined": 1}


def test_an_unknown_rule_is_refused(tmp_path: Path) -> None:
    (tmp_path / "mirror.toml").write_text('[mirror]\nmetadata = { license = "MIT*" }\n')
    done = dpip("mirror", "sync", "--home", str(tmp_path))
    assert (done.returncode, "unknown key 'metadata'" in done.stderr) == (2, True)


def test_a_running_node_applies_new_rules(tmp_path: Path) -> None:
    rules = tmp_path / "mirror.toml"
    with upstream() as index, node(tmp_path, "--index-url", index.url) as served:

        def becomes(*versions: str) -> None:
            """Check the versions on the page of flask, which would stay fresh for minutes."""
            served.run_tasks("changes of other processes")
            assert shown() == list(versions)

        def shown() -> list[str]:
            files = get(f"{served.simple}flask/")["files"]
            return [file["filename"].split("-")[1] for file in files]

        becomes("2.0", "3.0", "3.1", "3.1.tar.gz")
        assert get(f"{served.simple}other/")["files"]
        rules.write_text('[mirror]\nallow = ["flask"]\nlatest = 1\nsdists = false\n')
        becomes("3.1")
        with pytest.raises(HTTPError, match="404") as excluded:
            get(f"{served.simple}other/")
        excluded.value.close()
        (tmp_path / "kept.txt").write_text("flask<3\n")
        rules.write_text('[mirror]\nrequirements = ["kept.txt"]\n')
        becomes("2.0")
        (tmp_path / "kept.txt").write_text("flask<3.1\n")
        becomes("2.0", "3.0")
        rules.write_text("[mirror")
        served.run_tasks("changes of other processes")
        assert shown() == ["2.0", "3.0"], "what is stored is served meanwhile"
        rules.unlink()
        becomes("2.0", "3.0", "3.1", "3.1.tar.gz")


@pytest.mark.full
@pytest.mark.process
def test_a_killed_sync_is_resumed(tmp_path: Path) -> None:
    # The index pauses in the middle of the large file, in whatever order the files are requested.
    with CountingIndex(hold_at=2_000_000) as index:
        for number in range(11):
            index.add(f"p{number}", wheel(f"p{number}", "1.0", size=100_000))
        index.add("large", large := wheel("large", "1.0", size=3_000_000))
        part = tmp_path / "archives" / "arriving" / f"{large.sha256}.part"
        dpip("mirror", "init", "--home", str(tmp_path), "--index-url", index.url)
        command = [sys.executable, "-m", "dpip", "mirror", "sync", "--home", str(tmp_path)]
        with (
            node_process(tmp_path) as downloading,
            subprocess.Popen(command, stdout=subprocess.DEVNULL) as running,
        ):
            try:
                until(lambda: part.exists() and part.stat().st_size > 500_000)
            finally:
                running.kill()
                downloading.kill()
        asked = len(index.requests)
        code, answer = mirror(tmp_path, "status")
        assert code == 1
        index.resume.set()
        code, answer = mirror(tmp_path, "sync")
        assert (code, answer["stored"], answer["files"]) == (0, 12, 12)
        resumed = [r for r in index.requests[asked:] if "range" in r.headers]
        assert resumed, "a part that had arrived is not fetched again"


def test_dependencies_are_mirrored_with_what_needs_them(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("flask", wheel("flask", "1.0", requires=["old<2"]))
        index.add(
            "flask", wheel("flask", "2.0", requires=["click>=1", "tomli; python_version<'3.12'"])
        )
        index.add("old", *(wheel("old", version) for version in ("1.0", "2.0", "3.0", "4.0")))
        index.add("click", *(wheel("click", version) for version in ("1.0", "2.0", "3.0")))
        index.add("tomli", wheel("tomli", "1.0"))
        index.add("stranger", wheel("stranger", "1.0"))
        argv = ["--allow", "flask", "--with-dependencies", "--latest", "2"]
        argv += ["--python", "3.11", "--python", "3.12", "--platform", "linux"]
        done = dpip("mirror", "init", "--home", str(tmp_path), *argv, "--index-url", index.url)
        assert done.returncode == 0, done.stderr
        code, answer = mirror(tmp_path, "sync")
        assert (code, answer["projects"]) == (0, 4)
    with node(tmp_path, "--offline") as served:
        for target in ("flask==1.0", "flask"):
            got = dpip(
                "resolve", target, "--index-url", served.simple, "--python-version", "3.11",
                "--cache-dir", str(tmp_path / "cache"),
            )  # fmt: skip
            assert got.returncode == 0, got.stderr
        assert "old==1.0" not in got.stdout
        assert "tomli==1.0" in got.stdout


def test_verify_finds_and_repairs_a_damaged_file(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        first, second = wheel("thing", "1.0"), wheel("thing", "2.0")
        index.add("thing", first, second)
        dpip("mirror", "init", "--home", str(tmp_path), "--index-url", index.url)
        assert mirror(tmp_path, "sync")[0] == 0
        same = dpip("store", "verify", "Thing", "--home", str(tmp_path))
        assert (same.returncode, "no errors" in same.stdout) == (0, True), same.stderr
        [path] = tmp_path.glob(f"archives/whole/??/{first.sha256}/*")
        path.write_bytes(b"rotten")
        done = dpip("store", "verify", "--home", str(tmp_path), "--json")
        assert done.returncode == 1
        found = {(one["kind"], one["name"]) for one in json.loads(done.stdout)["findings"]}
        assert found == {("lost-archive", first.filename)}
    repaired = dpip("store", "verify", "--repair", "--home", str(tmp_path))
    assert (repaired.returncode, first.filename in repaired.stdout) == (0, True)


def test_typos_are_reported(tmp_path: Path) -> None:
    home = ("--home", str(tmp_path))
    assert "'linx'" in dpip("mirror", "init", *home, "--platform", "linx").stderr
    processor = dpip("mirror", "init", *home, "--platform", "aarch64")
    assert "did you mean aarch64-unknown-linux-gnu" in processor.stderr
    pattern = dpip("mirror", "init", *home, "--with-dependencies", "--platform", "*linux*_aarch64")
    assert "cannot resolve for the pattern" in pattern.stderr
    assert "every project" in dpip("mirror", "init", *home).stderr
    with upstream() as index:
        allow = ("--allow=flaks", "--allow=other", "--allow=zz*", "--allow=[o]the*")
        dpip("mirror", "init", *home, *allow, "--index-url", index.url)
        assert mirror(tmp_path, "sync")[1]["unknown_projects"] == ["flaks", "zz*"]
        dpip("mirror", "init", *home, "--allow=othe*", "--with-dependencies")
        assert "that 'othe*' selects are not mirrored" in dpip("mirror", "sync", *home).stderr


@pytest.mark.parametrize("rule", ["--allow=desk[big]", "--allow=lamp>=2", "--deny=lamp==2.0"])
def test_a_rule_that_no_name_can_match_is_refused(tmp_path: Path, rule: str) -> None:
    done = dpip("mirror", "init", "--home", str(tmp_path), rule)
    assert (done.returncode, "neither a name nor a pattern" in done.stderr) == (2, True)


def test_a_narrowed_mirror_gets_its_space_back(tmp_path: Path) -> None:
    home = ("--home", str(tmp_path))
    with upstream() as index:
        dpip("mirror", "init", *home, "--allow=flask", "--allow=other", "--index-url", index.url)
        assert mirror(tmp_path, "sync")[1]["stored"] == 5
        rules = tmp_path / "mirror.toml"
        rules.write_text(rules.read_text() + 'deny = ["oth*"]\nlatest = 1\n')
        assert mirror(tmp_path, "sync")[1]["unknown_projects"] == []
    gc = ("store", "gc", "--deleted", "--json", *home)
    assert json.loads(dpip(*gc).stdout)["archives"] == 0, "they are too recent"
    assert "kept for now: 3 files; see --grace" in dpip("store", "gc", "--deleted", *home).stdout
    assert json.loads(dpip(*gc, "--grace=0", "--dry-run").stdout)["archives"] == 3
    assert json.loads(dpip(*gc, "--grace=0").stdout)["archives"] == 3
    assert json.loads(dpip(*gc, "--grace=0").stdout)["archives"] == 0
    code, answer = mirror(tmp_path, "status")
    assert (code, answer["stored"], answer["missing"]) == (0, 2, 0)


def test_a_following_sync_outlasts_an_outage(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "dpip", "mirror", "sync", "--home", str(tmp_path)]
    with upstream() as index:
        dpip("mirror", "init", "--home", str(tmp_path), "--allow=o*", "--index-url", index.url)
        index.switches.status = 503
        with (
            node(tmp_path),
            subprocess.Popen([*command, "--follow=1s"], stderr=subprocess.PIPE) as running,
        ):
            try:
                assert running.stderr is not None
                assert any(b"503" in line for line in running.stderr)
                index.switches.status = None
                until(lambda: running.poll() is not None or index.count("/packages/"))
                assert running.poll() is None
            finally:
                running.kill()


def test_a_mirror_is_not_its_own_upstream(tmp_path: Path) -> None:
    own = "http://127.0.0.1:4999/simple/"
    made = dpip("mirror", "init", "--home", str(tmp_path), "--index-url", own, DPIP_PORT="4999")
    assert "the address of this node itself" in made.stderr
    assert not (tmp_path / "mirror.toml").exists()
