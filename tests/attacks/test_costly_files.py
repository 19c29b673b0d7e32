"""Any client, also a member by accident, can ask for much work. That must not stall the others."""

from __future__ import annotations

import asyncio
import contextlib
import errno
import socket
import threading
import tracemalloc
from math import inf
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

import pytest
from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import LocalNode, node
from tests.lib.stand_ins import raising, recorded_calls
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import Archive, noise, wheel, wheel_bytes, zip_bytes

from dpip.base.http.async_transport import FILE_REQUESTS
from dpip.base.timeouts import Timeouts
from dpip.cache.files import archive_metadata
from dpip.cache.files.downloads import MAX_WITH_ABANDONED
from dpip.cache.files.metadata_files import MAX_DOWNLOADS
from dpip.features.private.packages import PrivatePackages
from dpip.home import Home
from dpip.node.maintenance import schedule
from dpip.settings import Settings
from dpip.simple.server.file_responses import READ_SIZE
from dpip.store.archives.partial_and_metadata import trim_absences
from dpip.store.catalog.absences import MAX_ABSENCES
from dpip.store.catalog.records import PageRecord
from dpip.store.databases import Databases
from dpip.store.state.prefetched import keep_prefetched

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = [pytest.mark.process, pytest.mark.promise(name="availability")]
LAMP = wheel("lamp", "1.0")


def path_of(archive: Archive) -> str:
    return f"/files/{archive.sha256}/{archive.filename}"


class StallingIndex(FixtureIndex):
    """Sends the first half of each large file, and the rest after `go_on`."""

    go_on: threading.Event

    def handler(self) -> type[IndexHandler]:
        self.go_on = go_on = threading.Event()

        class Handler(IndexHandler):
            def pieces(self, body: bytes, *, is_file: bool) -> Iterator[bytes]:
                if is_file and len(body) > 100_000:
                    yield body[:50_000]
                    go_on.wait()
                    body = body[50_000:]
                yield body

        return Handler


@contextlib.contextmanager
def requesting(running: LocalNode, path: str) -> Iterator[None]:
    """Send a request, and hang up at the end."""
    with socket.create_connection(("127.0.0.1", urlsplit(running.url).port or 0)) as client:
        client.sendall(f"GET {path} HTTP/1.1\r\nHost: localhost\r\n\r\n".encode())
        yield


def test_abandoned_downloads_give_way_and_are_resumed(tmp_path: Path) -> None:
    large = [wheel("big", str(number), size=200_000) for number in range(FILE_REQUESTS + 5)]
    with (
        StallingIndex() as index,
        node(tmp_path, "--index-url", index.url) as running,
        contextlib.ExitStack() as at_end,
    ):
        at_end.callback(index.go_on.set)
        index.add("big", *large)
        index.add("lamp", LAMP)
        assert running.ask("/simple/big/").status == running.ask("/simple/lamp/").status == 200
        with contextlib.ExitStack() as clients:
            for archive in large:
                clients.enter_context(requesting(running, path_of(archive)))
            until(lambda: index.count("/packages/") == FILE_REQUESTS)
        assert running.ask(path_of(LAMP)).body == LAMP.content

        index.go_on.set()
        for archive in large:
            assert running.ask(path_of(archive)).body == archive.content
        resumed = [seen for seen in index.requests if "bytes=50000-" in seen.headers.values()]
        assert len(resumed) >= MAX_WITH_ABANDONED


def test_downloads_for_metadata_leave_room_for_files(tmp_path: Path) -> None:
    large = [wheel("big", str(number), size=200_000) for number in range(FILE_REQUESTS + 5)]
    with (
        StallingIndex() as index,
        node(tmp_path, "--index-url", index.url) as running,
        contextlib.ExitStack() as clients,
    ):
        clients.callback(index.go_on.set)
        index.switches.metadata = index.switches.ranges = False
        index.add("big", *large)
        index.add("lamp", LAMP)
        assert running.ask("/simple/big/").status == running.ask("/simple/lamp/").status == 200
        for archive in large:
            clients.enter_context(requesting(running, f"{path_of(archive)}.metadata"))
        # Each first tries a range.
        until(lambda: index.count("/packages/") >= len(large) + MAX_DOWNLOADS)
        assert running.ask(path_of(LAMP)).body == LAMP.content
        assert index.count("/packages/") == len(large) + MAX_DOWNLOADS + 1


def test_an_abandoned_download_goes_on_while_it_is_in_nobodys_way(tmp_path: Path) -> None:
    large = wheel("big", "1.0", size=200_000)
    with StallingIndex() as index, node(tmp_path, "--index-url", index.url) as running:
        index.add("big", large)
        running.ask("/simple/big/")
        with requesting(running, path_of(large)):
            until(lambda: index.count("/packages/"))
        index.go_on.set()
        until(lambda: running.ask(path_of(large), cache_control="only-if-cached").status == 200)
        assert index.count("/packages/") == 1


def stored(running: LocalNode, index: FixtureIndex, *archives: Archive) -> None:
    index.switches.metadata = False
    index.add("lamp", *archives)
    running.ask("/simple/lamp/")
    for archive in archives:
        assert running.ask(path_of(archive)).status == 200
    running.wait_until_idle()


def test_a_faulty_archive_is_parsed_once_under_any_name(
    running_node: LocalNode, index: FixtureIndex, tmp_path: Path
) -> None:
    # Faults are remembered for the whole process, so no other test may have these bytes.
    faulty = Archive(LAMP.filename, zip_bytes({"no-metadata": bytes(tmp_path)}))
    stored(running_node, index, faulty)
    with recorded_calls(archive_metadata, "read_wheel") as parsed:
        for name in (faulty.filename, "x-1-py3-none-any.whl", "y-1-py3-none-any.whl") * 2:
            assert running_node.ask(f"/files/{faulty.sha256}/{name}.metadata").status == 404
        assert running_node.ask("/project/lamp/").status == 200
    assert len(parsed) == 1


@pytest.mark.parametrize("error", [OSError(errno.ENOSPC, "disk full"), TimeoutError()])
def test_a_failure_of_the_machine_is_not_remembered(
    running_node: LocalNode, index: FixtureIndex, error: OSError
) -> None:
    stored(running_node, index, LAMP)
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(archive_metadata, "read_wheel", raising(error))
        assert running_node.ask(f"{path_of(LAMP)}.metadata").status == 500
    assert running_node.ask(f"{path_of(LAMP)}.metadata").body == LAMP.metadata


def test_archives_are_parsed_in_one_queue(
    running_node: LocalNode, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    wheels = [wheel("lamp", str(number)) for number in range(6)]
    stored(running_node, index, *wheels)
    go_on, threads = threading.Event(), list[str]()

    def slowly(*_: object, **__: object) -> bytes:
        threads.append(threading.current_thread().name)
        go_on.wait()
        return b"Name: lamp\n"

    monkeypatch.setattr(archive_metadata, "read_wheel", slowly)
    with contextlib.ExitStack() as clients:
        clients.callback(go_on.set)
        for archive in wheels * 3:
            clients.enter_context(requesting(running_node, f"{path_of(archive)}.metadata"))
        until(lambda: len(threads) >= 2)
        assert running_node.ask("/simple/lamp/").status == 200
    for archive in wheels:
        assert running_node.ask(f"{path_of(archive)}.metadata").status == 200
    assert len(threads) == len(wheels)
    assert len(set(threads)) == 2


def test_a_large_range_is_passed_on_in_pieces(running_node: LocalNode, index: FixtureIndex) -> None:
    large = wheel("big", "1.0", size=4 * READ_SIZE)
    index.add("big", large)
    running_node.ask("/simple/big/")
    end = 3 * READ_SIZE + 100
    answer = running_node.ask(path_of(large), range=f"bytes=10-{end - 1}")
    assert (answer.status, answer.body) == (206, large.content[10:end])
    ranges = [value for seen in index.requests for value in seen.headers.values()]
    bounds = [value[6:].split("-") for value in ranges if value.startswith("bytes=")]
    assert max(int(last) - int(first) + 1 for first, last in bounds) == READ_SIZE


def test_a_private_page_does_not_hold_all_descriptions(running_node: LocalNode) -> None:
    secret, description = token(running_node), 2**20
    for number in range(8):
        metadata = f"Metadata-Version: 2.1\nName: acme\nVersion: {number}\n\n{'x' * description}"
        content = wheel_bytes(f"acme-{number}", metadata.encode(), {})
        archive = Archive(f"acme-{number}-py3-none-any.whl", content)
        assert upload(running_node, secret, archive)[0] == 200
    running_node.wait_until_idle()
    with Databases(running_node.home) as databases:
        private, peaks = PrivatePackages(databases.state), []
        for _ in range(2):
            tracemalloc.start()
            try:
                page = private.project("acme")
                peaks.append(tracemalloc.get_traced_memory()[1])
            finally:
                tracemalloc.stop()
            assert page is not None
            assert all(file.core_metadata for file in page.files)
    assert peaks[0] < 3 * description
    assert peaks[1] < description


def absent_names(home: Path) -> set[str]:
    with Databases(home) as databases:
        return {
            name for (name,) in databases.catalog.read("SELECT name FROM projects WHERE absent")
        }


def test_gc_frees_the_absences_that_nothing_needs(
    running_node: LocalNode, index: FixtureIndex
) -> None:
    home = running_node.home
    index.add("lamp", LAMP)
    index.add("desk", wheel("desk", "1.0"))
    for name in ("lamp", "desk", "made-up-1", "made-up-2", "made-up-3", "prefetched"):
        running_node.ask(f"/simple/{name}/")
    running_node.wait_until_idle()
    with Databases(home) as databases:
        keep_prefetched(databases.state, "install", home, ["prefetched-1.tar.gz"], replace=True)
        catalog = databases.catalog
        catalog.put_absence(PageRecord("desk", 1.0, absent=True)).result()  # deleted upstream
        made_up_index = catalog.for_index("https://wheels.example/made-up/")
        made_up_index.put_absence(PageRecord("lamp", 1.0, absent=True)).result()
        assert trim_absences(databases, keep=2) == 2
    assert absent_names(home) == {"desk", "prefetched", "made-up-2", "made-up-3"}
    assert "Would remove 2 cached 404 answers" in command(home, "store", "gc", "--dry-run")
    assert "Removed 2 cached 404 answers" in command(home, "store", "gc")
    assert absent_names(home) == {"desk", "prefetched"}


def test_a_node_limits_its_absences_by_itself(tmp_path: Path) -> None:
    with Databases(tmp_path) as databases:
        timeouts = Timeouts(quiet_store=inf, store_round=inf)
        catalog = databases.catalog
        maintenance = schedule.StoreMaintenance(Settings(tmp_path, timeouts=timeouts), catalog)
        for number in range(MAX_ABSENCES + 50):
            written = catalog.put_absence(PageRecord(f"made-up-{number}", number, absent=True))
        written.result()
        asyncio.run(maintenance.run_if_due())
    assert len(absent_names(tmp_path)) == MAX_ABSENCES


def test_gc_shrinks_the_log_of_a_running_node(running_node: LocalNode, index: FixtureIndex) -> None:
    metadata = b"Name: lamp\n\n" + noise(2**21)
    large = Archive(LAMP.filename, LAMP.content, metadata)
    index.add("lamp", large)
    running_node.ask("/simple/lamp/")
    assert running_node.ask(f"{path_of(large)}.metadata").body == metadata
    running_node.wait_until_idle()
    log = Home(running_node.home).catalog.with_suffix(".db-wal")
    assert log.stat().st_size > len(metadata)
    command(running_node.home, "store", "gc", "--cache", "--grace", "0")
    assert log.stat().st_size < len(metadata) / 10
