"""An index answers 429 with `Retry-After`. Long jobs wait for it, and installers do not."""

from __future__ import annotations

import asyncio
import json
from contextlib import aclosing
from typing import TYPE_CHECKING, Any

import pytest
from tests.faults.upstream import FaultyIndex
from tests.lib.nodes import node
from tests.lib.wheels import wheel

from dpip.base.http.async_transport import AsyncTransport
from dpip.base.http.errors import HostPaused
from dpip.base.http.pauses import Pauses
from dpip.features.mirror.sync.sync import SyncLimits
from dpip.features.private.importing import AT_ONCE

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.lib.machine import Machine

pytestmark = pytest.mark.process

SECONDS = 3
"""Longer than a node waits by itself, while an installer is waiting too."""
NAMES = [f"lamp{number}" for number in range(20)]
NOTE = "note: 127.0.0.1 asks for a pause; waiting for"


@pytest.fixture
def index() -> Iterator[FaultyIndex]:
    with FaultyIndex() as index:
        for name in NAMES:
            index.add(name, wheel(name, "1.0"))
        yield index


@pytest.mark.full_except("/packages/")
@pytest.mark.parametrize("at", ["/simple/lamp1/", "/packages/"])
def test_a_mirror_waits_and_is_complete(machine: Machine, index: FaultyIndex, at: str) -> None:
    machine.dpip("mirror", "init", "--index-url", index.url)
    index.close_for(SECONDS, at=at)
    done = machine.dpip("mirror", "sync", "--json")
    assert done.stderr.count(NOTE) == 1
    result = json.loads(done.stdout)["round"]
    assert (result["files"], result["failed"]) == (len(NAMES), 0)
    # Only the requests that were under way: a page or a file for each worker, and its metadata.
    assert 1 <= index.failed["429"] <= 2 * SyncLimits().workers


def test_a_mirror_waits_while_it_resolves_dependencies(
    machine: Machine, index: FaultyIndex
) -> None:
    options = ("--allow", "lamp1", "--with-dependencies", "--python", "3.12", "--platform", "linux")
    machine.dpip("mirror", "init", "--index-url", index.url, *options)
    index.close_for(1)
    assert NOTE in machine.dpip("mirror", "sync").stderr


def test_a_mirror_leaves_the_rest_to_the_next_sync_if_the_pause_is_too_long(
    machine: Machine, index: FaultyIndex
) -> None:
    machine.dpip("mirror", "init", "--index-url", index.url)
    index.close_for(3000, at="/simple/lamp")
    done = machine.dpip("mirror", "sync", "--json", code=1)
    assert "it takes requests again in 3000 s; the next sync continues" in done.stderr
    assert json.loads(done.stdout)["round"]["failed"] <= SyncLimits().workers
    assert index.failed["429"] <= SyncLimits().workers


@pytest.mark.full_except("/simple/")
@pytest.mark.parametrize("at", ["/simple/", "/packages/"])
def test_an_import_waits_and_is_complete(machine: Machine, at: str) -> None:
    with FaultyIndex() as old:
        for name in (f"acme{number}" for number in range(20)):
            old.add(name, wheel(name, "1.0"))
        old.close_for(SECONDS, at=at)
        done = machine.dpip("private", "import", old.url, "--json")
    assert done.stderr.count(NOTE) == 1
    assert [len(each["imported"]) for each in json.loads(done.stdout)["projects"]] == [1] * 20
    assert 1 <= old.failed["429"] <= AT_ONCE


@pytest.mark.parametrize(
    ("command", "at"),
    [
        (["prefetch"], "/simple/lamp1/"),
        (["prefetch"], "/packages/"),
        (["snapshot", "create", "-o", "lamps.car"], "/packages/"),
    ],
)
@pytest.mark.full_except("command1-/packages/")
def test_prefetch_and_snapshots_wait_and_download_each_file_once(
    machine: Machine, index: FaultyIndex, command: list[str], at: str
) -> None:
    [archive] = index.projects["lamp1"]
    machine.write({"requirements.txt": "lamp1"})
    machine.dpip("config", "set", "index_url", index.url)
    index.close_for(SECONDS, at=at)
    done = machine.dpip(*command)
    assert done.stderr.count(NOTE) == 1
    assert index.failed["429"] == 1
    assert sum(seen.path.endswith(archive.filename) for seen in index.requests) == 1


def test_an_installer_gets_what_is_stored_or_an_answer_at_once(
    tmp_path: Path, index: FaultyIndex
) -> None:
    with node(tmp_path / "home", "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running:
        assert running.ask("/simple/lamp0/").status == 200
        index.close_for(3000)
        for name in NAMES[1:]:
            answer = running.ask(f"/simple/{name}/")
            assert (answer.status, answer.headers["retry-after"]) == (503, "60")
            assert answer.json()["error"] == "host-busy"
        assert running.ask("/simple/lamp0/").status == 200
        assert index.failed["429"] == 1


@pytest.mark.parametrize(("is_stranger", "status"), [(True, 200), (False, 503)])
def test_the_request_of_a_stranger_begins_no_pause(
    tmp_path: Path, index: FaultyIndex, is_stranger: bool, status: int
) -> None:
    index.retry_after = 3000
    index.fail("429", under="/simple/lamp0/")
    flags = ("--index-url", index.url)
    with node(tmp_path / "home", *flags, DPIP_PUBLIC_SERVICES="public-packages") as running:
        # Whoever comes through a proxy is not taken for this machine.
        headers: dict[str, Any] = {"forwarded": "for=203.0.113.7"} if is_stranger else {}
        assert running.ask("/simple/lamp0/", **headers).status == 503
        assert running.ask("/simple/lamp1/").status == status


def test_each_set_of_credentials_has_a_pause_of_its_own(index: FaultyIndex) -> None:
    index.retry_after = 3000
    index.fail("429", under="/simple/lamp0/")
    pauses = Pauses()

    async def status(user: str, name: str) -> int:
        url = index.url.replace("://", f"://{user}:secret@")
        async with (
            aclosing(AsyncTransport(url, pauses=pauses)) as transport,
            await transport.request(f"{index.url}{name}/", {}) as response,
        ):
            return response.status

    assert asyncio.run(status("alice", "lamp0")) == 429
    assert asyncio.run(status("bob", "lamp1")) == 200
    with pytest.raises(HostPaused):
        asyncio.run(status("alice", "lamp1"))
