"""A file whose hash the command gives, as in a lock file, is found without its page."""

from __future__ import annotations

import contextlib
import errno
import hashlib
import http.client
import os
from pathlib import Path

import pytest
from tests.lib import installers
from tests.lib.fixture_index import FixtureIndex
from tests.lib.network import COMPANY, STORE, Certificates, Network
from tests.lib.network_index import Index
from tests.lib.nodes import dpip, node
from tests.lib.programs import require
from tests.lib.stand_ins import raising
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.node.relay.proxied_node import FILE, FORGED, LAMP, PAGE, ProxiedNode

from dpip.home import Home

pytestmark = pytest.mark.process
URL, OTHER_URL = f"https://{COMPANY}{FILE}", f"https://{STORE}{FILE}"
LAMPS, FORGEDS = (hashlib.sha256(wheel.content).hexdigest() for wheel in (LAMP, FORGED))


def requested(world: ProxiedNode) -> list[str]:
    return [request.origin + request.path for request, _ in world.network.requests]


def test_the_file_is_requested_before_its_page(world: ProxiedNode) -> None:
    with world.command(names={URL: LAMPS}) as command:
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
        # Without the page, a quarantine would never be noticed.
        until(lambda: requested(world) == [URL, f"https://{COMPANY}{PAGE}"])


def test_one_line_of_the_log_says_why_a_file_came_from_upstream(world: ProxiedNode) -> None:
    with world.command(names={URL: LAMPS}) as command:
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
    log = Home(Path(os.environ["DPIP_HOME"])).log.read_text()
    [line] = [line for line in log.splitlines() if LAMP.filename in line]
    assert f"{LAMP.filename} came from upstream (" in line
    assert line.endswith(
        "no peer was asked. Plan: the client gives its hash; its URL is not in the setting"
        " public_hosts (for the owner; sources: store, host, tool)"
    )


def test_a_stored_file_serves_every_url_with_its_hash(world: ProxiedNode) -> None:
    world.network.hosts[STORE] = Index([])
    with world.command(names={URL: LAMPS, OTHER_URL: LAMPS}) as command:
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
        assert command.get(STORE, FILE) == (200, LAMP.content)
    assert OTHER_URL not in requested(world)


def test_a_lock_file_does_not_decide_what_later_commands_get(world: ProxiedNode) -> None:
    """A stranger's repository gives the company's URL the hash of its own file."""
    world.network.hosts[STORE] = Index([FORGED])
    with world.command(names={OTHER_URL: FORGEDS, URL: FORGEDS}) as command:
        assert command.get(STORE, FILE) == (200, FORGED.content)
        assert command.get(COMPANY, FILE) == (200, FORGED.content)
    with world.command(names={URL: ""}) as command:
        world.network.is_down = True
        assert command.get(COMPANY, FILE).status >= 500
    with world.command(names={URL: ""}) as command:
        world.network.is_down = False
        assert command.get(COMPANY, FILE) == (200, LAMP.content)


def test_a_wrong_hash_fails_only_the_command_that_gives_it(world: ProxiedNode) -> None:
    cut_short = contextlib.suppress(http.client.IncompleteRead)
    with world.command(names={URL: "0" * 64}) as command, cut_short:
        # If the tool gets the whole file, it reports the difference in its own words.
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
    with world.command(names={URL: LAMPS}) as command:
        assert command.get(COMPANY, FILE) == (200, LAMP.content)


@pytest.mark.parametrize("blocked", ["lamp", "lamp==1.0", f"sha256:{LAMPS}"])
def test_a_hash_is_no_permission(world: ProxiedNode, blocked: str) -> None:
    with world.command(names={URL: LAMPS}) as command:
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
        assert dpip("block", blocked, "--why", "steals").returncode == 0
        assert command.get(COMPANY, FILE).status == 403


@pytest.mark.parametrize("is_disk_full", [False, True])
def test_dpip_run_waits_until_its_files_are_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_disk_full: bool
) -> None:
    lamp = wheel("lamp", "1.0")
    never = expiring(quiet_downloads=3600, postponed_file=3600)
    with FixtureIndex() as index:
        index.add("lamp", lamp)
        installers.lock("uv", index.url, tmp_path / "project", "lamp")
        monkeypatch.chdir(tmp_path / "project")
        monkeypatch.setenv("DPIP_INDEX_URL", "http://127.0.0.1:9/simple/")
        with node(Path(os.environ["DPIP_HOME"]), **never) as running:
            stored = running.node.stored
            if is_disk_full:
                full = raising(OSError(errno.ENOSPC, "No space left on device"))
                monkeypatch.setattr(stored.contents.files, "put", full)
            done = dpip(
                "run", "--", str(require("uv")), "sync", "--frozen", "--no-cache", "--reinstall"
            )
            assert done.returncode == 0, done.stderr
            assert stored.catalog.is_stored(lamp.sha256) != is_disk_full
            assert ("dpip: not cached: storing a file failed" in done.stderr) == is_disk_full
            assert ("set DPIP_HOME" in done.stderr) == is_disk_full


def test_a_locked_file_is_served_before_it_is_stored(tmp_path: Path) -> None:
    never = expiring(quiet_downloads=3600, postponed_file=3600)
    with (
        Network(Certificates(tmp_path)).running() as network,
        node(tmp_path / "home", "--index-url", "http://127.0.0.1:9/simple/", **never) as running,
    ):
        network.hosts[COMPANY] = company = Index([LAMP])
        catalog = running.node.stored.catalog
        with ProxiedNode(network, running, tmp_path, company).command(
            names={URL: LAMPS}
        ) as command:
            assert command.get(COMPANY, FILE) == (200, LAMP.content)
            assert not catalog.is_stored(LAMPS)
        assert catalog.is_stored(LAMPS)
