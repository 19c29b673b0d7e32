"""What installed yesterday installs today, unless it is malware."""

from __future__ import annotations

import contextlib
import hashlib
import json
import time
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.features.guard.records import ask, command, path_of, record, wait_for_feeds
from tests.features.peers.processes import filenames, page
from tests.lib import installers
from tests.lib.fixture_index import FixtureIndex
from tests.lib.network import COMPANY, Certificates, Network, Response
from tests.lib.network_index import JSON, Index
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.stand_ins import recorded_calls
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel
from tests.node.index.deleted_release import (
    FORGED,
    GONE,
    OLD,
    download,
    home,
    index,
    uv_install,
    uv_sync,
    yanked,
)
from tests.node.relay.proxied_node import FILE, INDEX, LAMP, PAGE, Command, ProxiedNode

from dpip.base.timeouts import VARIABLE
from dpip.cache.pages.writes import PageWrites
from dpip.client.command.locked_hashes import LockedHashes
from dpip.client.node import queries
from dpip.features.guard.copies.tool_runs import WARNINGS
from dpip.store.catalog.deletions import put_never_listed
from dpip.store.catalog.file_records import FileRecord
from dpip.store.catalog.tombstones import CLAIMED, WHY_DELETED, YANK_REASON
from dpip.store.state.prefetched import keep_prefetched

__all__ = ["home", "index"]  # fixtures
pytestmark = pytest.mark.process
PROMPT_GUARD = {"file_decision": 1e-6, "quiet_guard": 0}
HASHED = f"demo==2.0 --hash=sha256:{GONE.sha256}\n"
LAMP_HASH = hashlib.sha256(LAMP.content).hexdigest()


@pytest.fixture(autouse=True)
def _fresh_decisions(monkeypatch: pytest.MonkeyPatch) -> None:
    """The guard reuses its decision about a file for a moment, and these tests are faster."""
    monkeypatch.setenv(VARIABLE, expiring(**PROMPT_GUARD)[VARIABLE])


def said(*argv: str, fails: bool = False) -> str:
    """Run a command, and return the one line that dpip adds to its output."""
    done = dpip(*argv)
    assert bool(done.returncode) == fails, done.stderr
    lines = [line for line in done.stderr.splitlines() if line.startswith("dpip: ")]
    assert len(lines) == 1, done.stderr
    return lines[0]


@contextlib.contextmanager
def peer_of(other: LocalNode, home: Path, **environ: str) -> Iterator[LocalNode]:
    with node(home, "--first-contact", other.url, port=0, **environ) as running:
        until(running.node.features.peers.network.table.usable)
        yield running


# With pip, uv and `dpip resolve`


@pytest.mark.full
def test_the_error_names_the_pin_after_which_an_exact_version_installs(
    index: FixtureIndex, home: Path
) -> None:
    with node(home) as running:
        download(running)
        index.projects["demo"].remove(GONE)
        commands = [("download", "demo==2.0"), uv_install("demo==2.0")]
        for argv in (*commands, ("resolve", "demo==2.0")):
            line = said(*argv, fails=True)
            assert f"has deleted {GONE.filename}, but the node has a copy" in line
            assert "`dpip store pin demo==2.0`" in line
        assert f"`dpip store pin {GONE.filename}`" in command(home, "status")

        command(home, "store", "pin", "demo==2.0")
        for argv in commands:
            line = said(*argv)
            assert GONE.filename in line
            assert WHY_DELETED in line
        assert Path(GONE.filename).read_bytes() == GONE.content
        resolved = dpip("resolve", "demo==2.0")
        assert "demo==2.0" in resolved.stdout
        assert WHY_DELETED in resolved.stderr
        assert "demo==1.0" in dpip("resolve", "demo>=1").stdout


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("installer", ["pip", "uv"])
def test_plain_tools_get_a_pinned_file_only_for_its_exact_version(
    index: FixtureIndex, home: Path, tmp_path: Path, installer: str
) -> None:
    with node(home) as running:
        download(running)
        command(home, "store", "pin", GONE.filename)
        index.projects["demo"].remove(GONE)
        url, folder = running.simple, tmp_path / "project"
        assert installers.install(installer, url, folder, "demo") == "1.0"
        del index.projects["demo"]
        installers.run(installers.command(installer, url, folder, "demo==2.0"), url, folder)
        assert installers.imported(folder, "demo") == "2.0"


@pytest.mark.promise(name="deleted-files")
def test_a_hash_is_enough_for_the_command_that_has_it(index: FixtureIndex, home: Path) -> None:
    Path("locked.txt").write_text(HASHED)
    with node(home) as running:
        download(running)
        del index.projects["demo"]
        assert WHY_DELETED in said(*uv_install("-r", "locked.txt"))
        assert "demo==2.0" in dpip("resolve", "-r", "locked.txt").stdout
        assert page(running.url, "demo") is None


def test_a_pylock_file_and_the_pins_of_an_output_file_stay_usable(
    index: FixtureIndex, home: Path
) -> None:
    with node(home) as running:
        download(running)
        resolve = ("resolve", "demo", "-o", "pylock.toml")
        assert dpip(*resolve).returncode == 0
        index.projects["demo"].remove(GONE)
        assert WHY_DELETED in dpip(*resolve, "--no-cache-dir").stderr
        assert GONE.sha256 in Path("pylock.toml").read_text()
        assert WHY_DELETED in said("download", "-r", "pylock.toml")


@pytest.mark.full_except("store")
@pytest.mark.parametrize("source", ["store", "peer"])
def test_the_warning_comes_in_the_command_that_gets_a_file_before_its_page(
    index: FixtureIndex, home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, source: str
) -> None:
    monkeypatch.setenv("DPIP_PUBLIC_HOSTS", index.origin)
    argv = uv_sync(index, tmp_path)
    with node(tmp_path / "peer") as peer, peer_of(peer, home) as running:
        download(running if source == "store" else peer)
        index.projects["demo"].remove(GONE)
        # The page arrives when uv has long ended.
        index.switches.delay = 0.5
        line = said(*argv)
        assert GONE.filename in line
        assert WHY_DELETED in line


def test_a_command_waits_for_no_page_if_its_files_are_known_to_be_there(
    index: FixtureIndex, home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_PUBLIC_HOSTS", index.origin)
    monkeypatch.delenv("DPIP_PAGE_MAX_AGE")
    argv = uv_sync(index, tmp_path)
    with node(home) as running, recorded_calls(PageWrites, "fetch_now") as awaited:
        for _ in ("the host sends the file", "a current page lists it"):
            assert dpip(*argv).returncode == 0
            until(lambda: running.node.stored.catalog.lists("demo", GONE.sha256))
        assert not awaited


@pytest.mark.full_except("pip")
@pytest.mark.parametrize("tool", ["pip", "uv"])
def test_a_new_node_gets_a_locked_file_from_a_peer(
    index: FixtureIndex, home: Path, tmp_path: Path, tool: str
) -> None:
    if tool == "pip":
        Path("locked.txt").write_text(HASHED)
        argv: tuple[str, ...] = ("download", "-r", "locked.txt")
    else:
        argv = uv_sync(index, tmp_path)
    with node(tmp_path / "peer") as peer, peer_of(peer, home) as running:
        download(peer)
        index.projects["demo"].remove(GONE)
        assert WHY_DELETED in said(*argv)
        catalog = running.node.stored.catalog
        assert catalog.is_stored(GONE.sha256)
        # Only a lock file says that upstream has had it, so others get it only after its own pin.
        keep_prefetched(
            running.node.stored.state, "install", tmp_path, [GONE.filename], replace=True
        )
        assert filenames(running.url, "demo") == [OLD.filename]
        command(home, "store", "pin", GONE.filename)
        assert yanked(running) == [GONE.filename]


def claim(running: LocalNode, archive: Archive) -> FileRecord:
    """Store a stranger's file, and have a lock file say that upstream has had it."""
    with FixtureIndex() as stranger:
        stranger.add("demo", archive)
        url = f"{stranger.origin}/packages/{archive.filename}#sha256={archive.sha256}"
        assert dpip(*uv_install("--reinstall", url)).returncode == 0
    page(running.url, "demo")
    url = f"{running.node.index.upstream.root}demo{CLAIMED}{archive.sha256}/{archive.filename}"
    file = FileRecord(archive.sha256, archive.filename, "demo", url, archive.sha256)
    put_never_listed(running.node.stored.catalog, file, time.time()).result()
    return file


@pytest.mark.promise(name="separate-projects")
def test_the_first_claim_does_not_take_a_name(index: FixtureIndex, home: Path) -> None:
    index.projects["demo"].remove(GONE)
    Path("locked.txt").write_text(HASHED)
    with node(home) as running:
        files = [claim(running, FORGED), claim(running, GONE)]
        assert WHY_DELETED in said(*uv_install("--reinstall", "-r", "locked.txt"))
        index.status["demo"] = ("quarantined", "steals keys")
        assert not filenames(running.url, "demo")
        del index.projects["demo"]
        assert page(running.url, "demo") is None
        for file in files:
            assert "steals keys" in str(running.node.core.rules.refusal(file))


@pytest.mark.promise(name="separate-projects")
def test_pinning_a_project_adopts_no_file_that_only_a_lock_file_names(
    index: FixtureIndex, home: Path
) -> None:
    index.projects["demo"].remove(GONE)
    with node(home) as running:
        claim(running, FORGED)
        command(home, "store", "pin", "demo", "demo==2.0")
        assert not yanked(running)
        line = said(*uv_install("--reinstall", "demo==2.0"), fails=True)
        assert f"if you trust that lock file, run `dpip store pin {FORGED.filename}`" in line

        claim(running, GONE)
        command(home, "store", "pin", GONE.filename)
        assert not yanked(running), "two files have this name"
        command(home, "store", "pin", GONE.sha256)
        [file] = [each for each in (page(running.url, "demo") or {})["files"] if each.get("yanked")]
        assert file["hashes"] == {"sha256": GONE.sha256}


@pytest.mark.promise(name="blocks")
def test_the_next_command_reports_malware_that_was_served(index: FixtureIndex, home: Path) -> None:
    index.add("other", wheel("other", "1.0"))
    with node(home) as running:
        download(running)
        index.status["demo"] = ("quarantined", "steals keys")
        assert not filenames(running.url, "demo")
        running.run_tasks("guard: alarms")
        line = said(*uv_install("other"))
        assert line.startswith("dpip: alarm: demo==2.0 is blocked by upstream's quarantine")
        assert queries.admin(home).get(WARNINGS, since=0)["alarms"] == []


# Pages of upstream


@pytest.mark.parametrize("has_hashes", [True, False])
def test_a_prefetched_file_is_listed_as_it_was(
    index: FixtureIndex, home: Path, tmp_path: Path, has_hashes: bool
) -> None:
    index.switches.hashes = has_hashes
    with node(home) as running:
        link = (page(running.url, "demo") or {})["files"][1]["url"]
        assert ask(running.url + link.removeprefix("../..")) == (200, GONE.content)
        running.wait_until_idle()
        index.projects["demo"].remove(GONE)
        assert filenames(running.url, "demo") == [OLD.filename]
        keep_prefetched(
            running.node.stored.state, "install", tmp_path, [GONE.filename], replace=True
        )
        entry = (page(running.url, "demo") or {})["files"][0]
        assert (entry["yanked"], entry["hashes"]) == (YANK_REASON, {"sha256": GONE.sha256})
        assert (entry["requires-python"], entry["upload-time"]) == (">=3.8", GONE.upload_time)
    with node(home, "--offline") as running:
        assert yanked(running) == [GONE.filename]


def test_the_error_says_that_a_prefetched_copy_hides_a_pre_release(
    index: FixtureIndex, home: Path, tmp_path: Path
) -> None:
    with node(home) as running:
        download(running)
        index.projects["demo"][1:] = [wheel("demo", "2.0rc1")]
        state = running.node.stored.state
        keep_prefetched(state, "install", tmp_path, [GONE.filename], replace=True)
        line = said("download", "demo>1.0", fails=True)
        assert "only `demo==2.0` chooses it; a pre-release in its place needs `--pre`" in line
        assert dpip("download", "--pre", "demo>1.0").returncode == 0


@pytest.mark.promise(name="deleted-files")
@pytest.mark.parametrize("rule", ["name", "hash", "feed", "quarantine"])
def test_malware_never_comes_back(
    index: FixtureIndex, home: Path, tmp_path: Path, rule: str
) -> None:
    with node(home) as running:
        download(running)
        command(home, "store", "pin", "demo==2.0")
        index.projects["demo"].remove(GONE)
        assert yanked(running) == [GONE.filename]
    feeds = {}
    if rule == "feed":
        (tmp_path / "feed").write_text(json.dumps(record("MAL-2026-1", "demo", "2.0")))
        feeds = {"DPIP_OSV_FEEDS": str(tmp_path / "feed")}
    with node(home, port=0, **feeds) as running:
        if rule == "feed":
            wait_for_feeds(running)
        elif rule == "quarantine":
            index.status["demo"] = ("quarantined", "steals keys")
        else:
            command(home, "block", "demo==2.0" if rule == "name" else GONE.sha256, "--why", "bad")
        assert not yanked(running)
        del index.projects["demo"]
        assert page(running.url, "demo") is None
        assert ask(running.url + path_of(GONE))[0] == 403


def test_a_quarantine_outlasts_its_page_for_files_that_the_node_never_saw(
    index: FixtureIndex, home: Path
) -> None:
    index.status["demo"] = ("quarantined", "steals keys")
    with node(home) as running:
        assert not filenames(running.url, "demo")
        del index.projects["demo"]
        assert page(running.url, "demo") is None
        status, body = ask(running.url + path_of(GONE))
        assert (status, b"quarantine: steals keys" in body) == (403, True)


# A second index, and files that are served by their hash before any page


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    with Network(Certificates(tmp_path)).running() as running:
        running.hosts[COMPANY] = Index([LAMP], page="json")
        yield running


def company(network: Network) -> Index:
    found = network.hosts[COMPANY]
    assert isinstance(found, Index)
    return found


def quarantine(network: Network) -> None:
    body = json.dumps({"name": "lamp", "project-status": {"status": "quarantined"}, "files": []})
    company(network).replaced["lamp"] = Response(200, body.encode(), {"Content-Type": JSON})


PUBLIC = {"DPIP_INDEX_URL": "http://127.0.0.1:9/simple/", "DPIP_PUBLIC_HOSTS": COMPANY}


@contextlib.contextmanager
def locked(
    network: Network, running: LocalNode, *, has_url: bool = False, are_public: bool = True
) -> Iterator[Command]:
    """Yield a command whose lock file has the hash of LAMP, and with `has_url` its URL too."""
    folder = running.home.parent / f"certificates-{running.home.name}"
    folder.mkdir(exist_ok=True)
    names = {f"https://{COMPANY}{FILE}": LAMP_HASH} if has_url else {}
    with ProxiedNode(network, running, folder, company(network)).command(
        INDEX, names=names
    ) as found:
        # More hashes than fit into one header.
        pins = [("lamp", [*(f"{number:064x}" for number in range(150)), LAMP_HASH])]
        found.proxy.routing.locked = LockedHashes(lambda: pins, are_public=are_public)
        yield found


def listed(tool: Command) -> dict[str, str]:
    """Return the path of each file on the page of lamp, by its name."""
    status, body = tool.get(COMPANY, PAGE, Accept=JSON, **{"Cache-Control": "max-age=0"})
    files = json.loads(body)["files"] if status == 200 else []
    return {file["filename"]: file["url"].removeprefix(f"https://{COMPANY}") for file in files}


@pytest.mark.parametrize("kind", ["sha256", "none"])
def test_a_project_that_a_second_index_has_deleted(network: Network, home: Path, kind: str) -> None:
    company(network).hash = kind
    with node(home, DPIP_INDEX_URL=PUBLIC["DPIP_INDEX_URL"]) as running:
        with locked(network, running) as tool:
            assert tool.get(COMPANY, listed(tool)[LAMP.filename]) == (200, LAMP.content)
        running.wait_until_idle()
        company(network).wheels.clear()
        with locked(network, running) as tool:
            assert tool.get(COMPANY, listed(tool)[LAMP.filename]) == (200, LAMP.content)
            tool.proxy.routing.locked = LockedHashes()
            assert not listed(tool)


@pytest.mark.parametrize("is_listed", [True, False])
def test_a_403_is_a_deletion_only_on_a_public_host(
    network: Network, home: Path, is_listed: bool
) -> None:
    """Elsewhere it may be about the network, or about a token in the path."""
    settings = PUBLIC if is_listed else {"DPIP_INDEX_URL": PUBLIC["DPIP_INDEX_URL"]}
    with node(home, port=0, **settings) as running, locked(network, running) as tool:
        assert tool.get(COMPANY, listed(tool)[LAMP.filename]) == (200, LAMP.content)
        running.wait_until_idle()
        company(network).wheels.clear()
        company(network).replaced["lamp"] = Response(403)
        path = listed(tool).get(LAMP.filename)
        assert (path is not None) == is_listed
        assert path is None or tool.get(COMPANY, path) == (200, LAMP.content)
        tool.proxy.routing.locked = LockedHashes()
        assert tool.get(COMPANY, PAGE).status == 403


@pytest.mark.promise(name="deleted-files")
@pytest.mark.parametrize("case", ["public", "secret source", "quarantined at the peer"])
def test_a_peer_names_and_sends_a_file_of_a_public_index(
    network: Network, home: Path, tmp_path: Path, case: str
) -> None:
    with node(tmp_path / "peer", port=0, **PUBLIC) as peer, peer_of(peer, home, **PUBLIC) as new:
        with locked(network, peer) as tool:
            assert tool.get(COMPANY, listed(tool)[LAMP.filename]).status == 200
            peer.wait_until_idle()
            if case == "quarantined at the peer":
                quarantine(network)
                assert not listed(tool)
                company(network).replaced.clear()
        company(network).wheels[:] = [replace(LAMP, version="1.1")]
        with locked(network, new, are_public=case != "secret source") as tool:
            path = listed(tool).get(LAMP.filename)
            assert (path is not None) == (case == "public")
            assert path is None or tool.get(COMPANY, path) == (200, LAMP.content)


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize("was_listed", [True, False])
def test_a_quarantine_that_shows_after_the_install(
    network: Network, home: Path, was_listed: bool
) -> None:
    with node(home, port=0, **PUBLIC, **expiring(**PROMPT_GUARD, served_page=0)) as running:
        if was_listed:
            with locked(network, running) as tool:
                assert listed(tool)
        quarantine(network)
        with locked(network, running, has_url=True) as tool:
            assert tool.get(COMPANY, FILE) == (200, LAMP.content)
            running.run_tasks("guard: alarms")
            assert tool.get(COMPANY, FILE).status == 403
            company(network).replaced["lamp"] = Response(404)
            assert not listed(tool)
            assert tool.get(COMPANY, FILE).status == 403
        [alarm] = command(home, "status", "--json")["alarms"]
        assert (alarm["kind"], alarm["project"]) == ("malware-served", "lamp")
        assert "downloaded" in command(home, "rules", "who-has", "lamp==1.0")


def test_a_feed_that_names_a_file_after_it_was_served_by_its_hash(
    network: Network, home: Path, tmp_path: Path
) -> None:
    with node(home, port=0, **PUBLIC) as running, locked(network, running, has_url=True) as tool:
        # No page ever lists it.
        company(network).replaced["lamp"] = Response(500)
        assert tool.get(COMPANY, FILE) == (200, LAMP.content)
        running.run_tasks("guard: alarms")
    (tmp_path / "feed").write_text(json.dumps(record("MAL-2026-1", "lamp", "1.0")))
    with node(home, port=0, DPIP_OSV_FEEDS=str(tmp_path / "feed"), **PUBLIC) as running:
        wait_for_feeds(running)
        assert "malware-served: lamp==1.0 is blocked by MAL-2026-1" in command(home, "status")
        with locked(network, running, has_url=True) as tool:
            assert tool.get(COMPANY, FILE).status == 403


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize("subject", ["lamp", "lamp==1.0", LAMP_HASH])
def test_a_block_holds_without_a_page(network: Network, home: Path, subject: str) -> None:
    with node(home, port=0, **PUBLIC) as running, locked(network, running, has_url=True) as tool:
        command(home, "block", subject, "--why", "steals keys")
        assert tool.get(COMPANY, FILE).status == 403
        running.wait_until_idle()
        assert FILE not in {request.path for request, _ in network.requests}


def test_a_locked_file_in_cooldown_is_served_with_its_warning(network: Network, home: Path) -> None:
    company(network).wheels[:] = [replace(LAMP, uploaded="2999-01-01T00:00:00Z")]
    with node(home, port=0, DPIP_COOLDOWN="7d", **PUBLIC) as running:
        with locked(network, running, has_url=True) as tool:
            assert tool.get(COMPANY, FILE) == (200, LAMP.content)
        [warning] = queries.admin(home).get(WARNINGS, since=0)["warnings"]
        assert warning["kind"] == "cooldown"
