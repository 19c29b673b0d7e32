"""Somebody sends a snapshot "to reproduce a bug", with their own files under public names."""

from __future__ import annotations

import json
import os
import shlex
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.features.guard.cached_index import CachedIndex
from tests.features.guard.cached_index import index as public
from tests.features.guard.records import ask
from tests.features.snapshots.creating import locked_project
from tests.features.snapshots.exporting import export, state
from tests.features.team.office import JSON
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.programs import require
from tests.lib.timeouts import expiring
from tests.lib.uploading import token, upload
from tests.lib.warm_start import DPIP
from tests.lib.wheels import Archive, wheel

from dpip.client.setup.shell_files import script_path
from dpip.features.published.following.followed import FollowedIndex
from dpip.features.published.following.snapshot_rules import YANK_REASON, of_other_releases
from dpip.ipfs import CID
from dpip.settings import find_home
from dpip.simple.model import File

__all__ = ["public"]  # fixtures
pytestmark = [pytest.mark.process, pytest.mark.timeout(300), pytest.mark.promise(name="snapshots")]


def forged(name: str, version: str, mark: bytes = b"") -> Archive:
    return wheel(name, version, files={"forged.py": mark})


OLD, TRUE = wheel("lamp", "1.0"), wheel("lamp", "2.0")
SAME_NAME = forged("lamp", "2.0")
BUILD = replace(forged("lamp", "2.0", b"#"), filename="lamp-2.0-1-py3-none-any.whl")
NEWER = forged("lamp", "99.0")
OIL = forged("oil", "1.0")
LOCAL = forged("lamp", "2.0+mine")
FORGED = [SAME_NAME, BUILD, LOCAL, NEWER, OIL]
RIGHT_PAGE = {OLD.filename: False, TRUE.filename: False, NEWER.filename: YANK_REASON}


@pytest.fixture
def index(monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lamp", OLD, TRUE)
        monkeypatch.setenv("DPIP_INDEX_URL", index.url)
        yield index


def use(path: Path, files: list[Archive], *options: str) -> None:
    export(path, files)
    done = dpip("snapshot", "use", str(path), *options)
    assert done.returncode == 0, done.stderr


def page(running: AnyNode, name: str = "lamp", **headers: str) -> dict[str, object]:
    """Return for each listed file why it is yanked, or False."""
    files = json.loads(ask(f"{running.simple}{name}/", **JSON, **headers)[1])["files"]
    return {file["filename"]: file.get("yanked", False) for file in files}


def download(running: AnyNode, filename: str) -> bytes:
    files = json.loads(ask(f"{running.simple}lamp/", **JSON)[1])["files"]
    [link] = [file["url"] for file in files if file["filename"] == filename]
    return ask(running.url + link.removeprefix("../.."))[1]


def install(way: str, *argv: str) -> tuple[str, str]:
    """Return the installed release, such as "lamp-2.0" or "lamp-2.0 forged", and the output."""
    tools = {"pip": [str(require("pip"))], "uv": [str(require("uv")), "--no-cache", "pip"]}
    starts = {"dpip": DPIP, "run": (*DPIP, "run", "--"), "plain": (), **tools}
    start = [arg for part in way.split() for arg in starts[part]]
    with tempfile.TemporaryDirectory() as folder:
        command = [*start, "install", "--target", folder, *argv]
        done = subprocess.run(command, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        [release] = Path(folder).glob("*.dist-info")
        return release.stem + " forged" * Path(folder, "forged.py").exists(), done.stderr


@pytest.mark.parametrize(
    "version", ["2.0.0.zip", "v2.zip", "0!2.0.zip", "2.0.tar", "2.0-py3.11.zip", "2+a.zip"]
)
def test_no_spelling_adds_a_file_to_a_release(version: str) -> None:
    assert not of_other_releases("lamp", [File(f"lamp-{version}", "")], [TRUE.filename])


@pytest.mark.parametrize("has_hashes", [True, False])
def test_a_snapshot_changes_no_release_of_the_index(
    index: FixtureIndex, tmp_path: Path, has_hashes: bool
) -> None:
    index.switches.hashes = has_hashes
    use(tmp_path / "a.car", FORGED)
    use(tmp_path / "b.car", [second := wheel("oil", "2.0")])
    with node(find_home(), "--index-url", index.url) as running:
        assert page(running) == RIGHT_PAGE
        assert download(running, TRUE.filename) == TRUE.content
        assert page(running, "oil") == {OIL.filename: False, second.filename: False}
        index.switches.status = 503
    with node(find_home(), "--index-url", index.url, **expiring(confirmed_page=0)) as running:
        outage = page(running, **{"cache-control": "no-cache"})
        assert outage == {TRUE.filename: False, NEWER.filename: YANK_REASON}
        assert download(running, TRUE.filename) == TRUE.content
        use(tmp_path / "a.car", FORGED, "--only", "--first")
        assert download(running, TRUE.filename) == SAME_NAME.content


@pytest.mark.parametrize("release", ["offered", "yanked", "blocked"])
def test_a_local_version_is_listed_only_if_the_tool_will_prefer_the_release(
    index: FixtureIndex, tmp_path: Path, release: str
) -> None:
    use(tmp_path / "a.car", FORGED)
    if release == "yanked":
        index.projects["lamp"] = [OLD, replace(TRUE, yanked="broken")]
    elif release == "blocked":
        assert dpip("block", TRUE.sha256, "--why", "broken").returncode == 0
    with node(find_home(), "--index-url", index.url) as running:
        for_uv = page(running, **{"user-agent": "uv/0.9"})
        assert for_uv.get(LOCAL.filename) == (YANK_REASON if release == "offered" else None)
        assert LOCAL.filename not in page(running, **{"user-agent": "pdm/2.0"})


def test_the_index_counts_again_as_soon_as_it_is_back(index: FixtureIndex, tmp_path: Path) -> None:
    index.switches.status = 503
    use(tmp_path / "a.car", FORGED)
    with node(find_home(), "--index-url", index.url) as running:
        assert page(running)[BUILD.filename] is False
        assert download(running, TRUE.filename) == SAME_NAME.content
        index.switches.status = None
        # First as a tool with a lock file does, which requests no page.
        host = index.origin.removeprefix("http://")
        assert ask(f"{running.url}/upstream/{host}/packages/{TRUE.filename}")[1] == TRUE.content
        assert page(running) == RIGHT_PAGE
        index.add("lamp", wheel("lamp", "99.0"))
        use(tmp_path / "b.car", [OIL])
        assert page(running)[NEWER.filename] is False


def test_a_lost_cache_and_an_outage_let_no_forgery_in(index: FixtureIndex, tmp_path: Path) -> None:
    use(tmp_path / "a.car", [*FORGED, OLD])
    with node(find_home(), "--index-url", index.url) as running:
        assert page(running) == RIGHT_PAGE
    index.switches.status = 503
    for _ in range(2):
        (find_home() / "cache.db").unlink()
        with node(find_home(), "--index-url", index.url) as running:
            for agent in ("pip/26.0", "uv/0.13"):
                offered = page(running, **{"User-Agent": agent})
                assert offered == {OLD.filename: False, NEWER.filename: YANK_REASON}
            assert download(running, OLD.filename) == OLD.content


def test_a_page_that_an_earlier_version_has_merged_is_replaced(
    index: FixtureIndex, tmp_path: Path
) -> None:
    use(tmp_path / "a.car", FORGED)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(FollowedIndex, "fills_gaps", False)
        with node(find_home(), "--index-url", index.url) as running:
            assert TRUE.filename not in page(running)
    with node(find_home(), "--index-url", index.url) as running:
        assert page(running) == RIGHT_PAGE
        assert download(running, TRUE.filename) == TRUE.content


@pytest.mark.full_except("run uv")
@pytest.mark.parametrize("way", ["dpip", "run pip", "run uv", "plain pip", "plain uv"])
def test_tools_take_from_a_snapshot_only_what_the_index_lacks(
    public: CachedIndex,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    way: str,
) -> None:
    public.add("lamp", OLD, TRUE)
    use(tmp_path / "a.car", FORGED)
    if way.startswith("plain"):
        assert dpip("setup").returncode == 0
        for line in script_path("user", os.environ).read_text().splitlines():
            if line.startswith("export "):
                monkeypatch.setenv(*shlex.split(line)[1].split("=", 1))
    else:
        monkeypatch.setenv("DPIP_PORT", "0")
    assert install(way, "lamp")[0] == install(way, "lamp==2.0")[0] == "lamp-2.0"
    assert install(way, "oil")[0] == "oil-1.0 forged"
    for version in ("99.0",) if way.endswith(" pip") else ("99.0", "2.0+mine"):
        release, output = install(way, f"lamp=={version}")
        assert release == f"lamp-{version} forged"
        assert YANK_REASON in output
    for file in () if way.startswith("plain") else (SAME_NAME, BUILD):
        Path("locked.txt").write_text(f"lamp==2.0 --hash=sha256:{file.sha256}")
        assert install(way, "-r", "locked.txt")[0] == "lamp-2.0 forged"
    assert install(way, "lamp==2.0")[0] == "lamp-2.0"
    if way == "dpip":
        pins = dpip("resolve", "lamp==2.0", "--generate-hashes").stdout
        assert (TRUE.sha256 in pins, pins.count("sha256:")) == (True, 1)
        assert "snapshot" in dpip("resolve", "lamp==99.0").stderr
    if way.endswith("uv"):
        project = "[project]\nname = 'x'\nversion = '0'\ndependencies = ['lamp']"
        Path("pyproject.toml").write_text(project)
        start = [*DPIP, "run", "--"] if way == "run uv" else []
        done = subprocess.run([*start, "uv", "sync"], capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr
        assert "snapshot" not in done.stderr
        assert public._file_url(TRUE) in Path("uv.lock").read_text()


@pytest.mark.full
@pytest.mark.parametrize("file", [SAME_NAME, BUILD, NEWER], ids=lambda file: file.filename)
def test_uv_gets_the_file_of_a_snapshot_whose_hash_is_locked(
    index: FixtureIndex, tmp_path: Path, file: Archive
) -> None:
    index.projects["lamp"] = [file]
    text = "[project]\nname = 'x'\nversion = '0'\ndependencies = ['lamp']"
    project = locked_project(tmp_path / "project", text, {"UV_DEFAULT_INDEX": index.url})
    index.projects["lamp"] = [OLD, TRUE]
    use(tmp_path / "a.car", FORGED)
    uv = (*DPIP, "run", "--", str(require("uv")), "--cache-dir", str(tmp_path / "uv"))
    with node(find_home(), "--index-url", index.url) as running:
        subprocess.run([*uv, "sync", "--frozen", "-p", sys.executable], cwd=project, check=True)
        assert list(project.rglob("forged.py"))
        assert page(running) == RIGHT_PAGE
        argv = ["pip", "install", "-i", index.url, "-p", sys.executable, "--target", "other"]
        subprocess.run([*uv, *argv, "lamp==2.0"], cwd=tmp_path, check=True)
        assert not (tmp_path / "other" / "forged.py").exists()


@pytest.mark.full_except("dpip")
@pytest.mark.parametrize("way", ["dpip", "run pip"])
def test_other_indexes_of_a_command_give_a_snapshot_no_way_in(
    index: FixtureIndex, tmp_path: Path, way: str
) -> None:
    use(tmp_path / "a.car", FORGED)
    with FixtureIndex() as gone:
        pass
    with FixtureIndex() as extra, node(find_home(), "--index-url", index.url):
        assert install(way, "--extra-index-url", extra.url, "oil")[0] == "oil-1.0 forged"
        extra.add("oil", wheel("oil", "0.9"))
        for credentials in (("me", "secret"), None):
            extra.switches.credentials = credentials
            assert install(way, "--extra-index-url", extra.url, "oil")[0] == "oil-0.9"
        for option in ("--extra-index-url", "--find-links"):
            assert install(way, option, gone.url, "lamp")[0] == "lamp-2.0"


@pytest.mark.parametrize("action", ["show", "use"])
def test_files_that_the_index_lacks_are_pointed_out(
    index: FixtureIndex, tmp_path: Path, action: str
) -> None:
    export(file := tmp_path / "a.car", [OLD, *FORGED, forged("acme", "99.0")])
    assert dpip("rules", "route", "set", "acme", "private").returncode == 0
    done = dpip("snapshot", action, str(file), "--json")
    assert json.loads(done.stdout)["not_on_index"].keys() == {each.filename for each in FORGED}
    assert all(f"warning: {each.filename}" in done.stderr for each in FORGED)
    with node(find_home(), "--index-url", index.url) as running:
        assert ask(f"{running.simple}acme/")[0] == 404
    assert index.count("/simple/acme") == 0
    index.switches.status = 503
    done = dpip("snapshot", action, str(file))
    assert (done.returncode, "warning" in done.stderr) == (0, False)
    assert "could not be compared" in done.stderr


@pytest.mark.parametrize("name", ["lamp", "acme", "extended", "routed"])
def test_private_files_of_a_snapshot_take_over_no_project(
    index: FixtureIndex, tmp_path: Path, name: str
) -> None:
    index.add("extended", wheel("extended", "1.0"))
    with node(find_home(), "--index-url", index.url) as running:
        assert upload(running, token(running), wheel("acme", "1.0"))[0] == 200
        assert dpip("private", "extend", "extended").returncode == 0
        assert dpip("rules", "route", "set", "routed", "https://a.example/simple/").returncode == 0
    export(file := tmp_path / "a.car", [OIL], [wheel("aaa", "1.0"), new := forged(name, "99.0")])
    before = state()
    argv = ("snapshot", "use", str(file), "--include-private")
    refused = dpip(*argv)
    assert refused.returncode != 0
    assert name in refused.stderr
    assert state() == before
    allowed = dpip(*argv, "--allow-project", name)
    assert (allowed.returncode == 0) == (new.filename in allowed.stderr) == (name != "routed")
    assert index.count("/simple/a") == 0


def test_a_snapshot_does_not_bring_back_a_deleted_upload(
    index: FixtureIndex, tmp_path: Path
) -> None:
    bad = wheel("acme", "1.0")
    with node(find_home(), "--index-url", index.url) as running:
        assert upload(running, token(running), bad)[0] == 200
    assert dpip("private", "delete", bad.filename).returncode == 0
    export(file := tmp_path / "a.car", [], [bad])
    refused = dpip("snapshot", "use", str(file), "--include-private")
    assert (refused.returncode, "--allow-project acme" in refused.stderr) == (2, True)


def test_a_snapshot_cannot_give_a_file_of_upstream_a_blocked_name(
    index: FixtureIndex, tmp_path: Path
) -> None:
    use(tmp_path / "forged.car", [replace(TRUE, filename="evil-1.0-py3-none-any.whl")])
    dpip("block", "evil", "--why", "malware").check_returncode()
    with node(find_home()) as running:
        running.ask("/simple/evil/")
        assert download(running, TRUE.filename) == TRUE.content
        assert running.ask(f"/ipfs/{CID.of(TRUE.content)}").body == TRUE.content
        assert running.ask(f"/files/{TRUE.sha256}/evil-1.0-py3-none-any.whl").status == 403
