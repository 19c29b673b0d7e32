from __future__ import annotations

import asyncio
import errno
import logging
import os
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from pathlib import Path
from typing import TypeVar

import pytest
from msgspec import structs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.ports import free_port
from tests.lib.wheels import sdist, wheel

from dpip.base.http.async_transport import AsyncPool
from dpip.base.http.connection_settings import from_environment
from dpip.simple.client import IndexClient, is_retryable, metadata_url
from dpip.simple.page import Validators
from dpip.simple.repository import (
    FileNotFound,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)

T = TypeVar("T")
DEMO = wheel("demo", "1.0", requires=["other>=2"], requires_python=">=3.8", size=300_000)


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("demo", DEMO, sdist("demo", "1.0"))
        index.add("other", wheel("other", "2.0", yanked="bad"))
        yield index


async def _gather(chunks: AsyncIterator[bytes], into: bytearray) -> None:
    async for chunk in chunks:
        into += chunk


def ask(index: FixtureIndex, question: Callable[[IndexClient], Awaitable[T]]) -> T:
    async def main() -> T:
        upstream = IndexClient(index.url, timeout=60)
        try:
            return await question(upstream)
        finally:
            await upstream.aclose()

    return asyncio.run(main())


def test_json_page_has_every_field(index: FixtureIndex) -> None:
    project = ask(index, lambda upstream: upstream.project("demo"))
    file = project.files[0]
    assert project.last_serial == 1000
    assert project.versions == ("1.0",)
    assert file.filename == DEMO.filename
    assert file.sha256 == DEMO.sha256
    assert file.size == len(DEMO.content)
    assert file.url == f"{index.origin}/packages/{DEMO.filename}"
    assert file.upload_time == "2026-01-02T03:04:05.678901Z"
    assert file.requires_python == ">=3.8"
    assert file.core_metadata


def test_html_page_has_the_fields_of_json(index: FixtureIndex) -> None:
    from_json = ask(index, lambda upstream: upstream.project("demo"))
    index.switches.json = False
    from_html = ask(index, lambda upstream: upstream.project("demo"))
    poorer = [structs.replace(file, size=None, upload_time=None) for file in from_json.files]
    assert list(from_html.files) == poorer
    assert from_html.last_serial == 1000  # from the header
    assert from_html.versions == ("1.0",)


def test_accept_and_user_agent_headers(index: FixtureIndex) -> None:
    ask(index, lambda upstream: upstream.project("demo"))
    headers = index.requests[-1].headers
    assert headers["accept"].startswith("application/vnd.pypi.simple.v1+json")
    assert headers["user-agent"].startswith("dpip/")


def test_conditional_request_for_unchanged_page(index: FixtureIndex) -> None:
    async def question(upstream: IndexClient) -> None:
        first = await upstream.fetch("demo")
        assert first.validators.etag
        second = await upstream.fetch("demo", first.validators)
        assert second.project is None
        assert second.validators == first.validators
        index.add("demo", wheel("demo", "2.0"))
        third = await upstream.fetch("demo", second.validators)
        assert third.project is not None
        assert len(third.project.files) == 3

    ask(index, question)


@pytest.mark.parametrize(
    ("status", "error"),
    [
        (404, ProjectNotFound),
        (410, ProjectNotFound),
        (401, UpstreamUnavailable),
        (429, UpstreamUnavailable),
        (500, UpstreamUnavailable),
        (503, UpstreamUnavailable),
        (304, UpstreamUnavailable),
    ],
)
def test_statuses(index: FixtureIndex, status: int, error: type[Exception]) -> None:
    index.switches.status = status
    with pytest.raises(error):
        ask(index, lambda upstream: upstream.project("demo"))


def test_invalid_pages_are_rejected(index: FixtureIndex) -> None:
    index.switches.garbage_pages = True
    with pytest.raises(UpstreamUnavailable, match="something else than the project's page"):
        ask(index, lambda upstream: upstream.project("demo"))


def test_an_upstream_that_is_down_or_unresponsive_is_unavailable() -> None:
    async def question(port: int) -> None:
        upstream = IndexClient(f"http://127.0.0.1:{port}/simple/", timeout=0.1)
        try:
            await upstream.project("demo")
        finally:
            await upstream.aclose()

    with (
        socket.create_server(("127.0.0.1", 0)) as unresponsive,
        pytest.raises(UpstreamUnavailable, match="in time"),
    ):
        asyncio.run(question(unresponsive.getsockname()[1]))
    with pytest.raises(UpstreamUnavailable):
        asyncio.run(question(free_port()))


def test_page_size_is_limited(index: FixtureIndex) -> None:
    async def question() -> None:
        upstream = IndexClient(index.url, max_page_size=100)
        try:
            await upstream.project("demo")
        finally:
            await upstream.aclose()

    with pytest.raises(UpstreamInvalid, match="larger than 100 bytes"):
        asyncio.run(question())


@pytest.mark.parametrize("json", [True, False])
def test_root_list(index: FixtureIndex, json: bool) -> None:
    index.switches.json = json

    async def question(upstream: IndexClient) -> list[tuple[str, int | None]]:
        return [(entry.name, entry.last_serial) async for entry in upstream.projects()]

    serial = 1000 if json else None
    assert ask(index, question) == [("demo", serial), ("other", serial)]


def test_credentials_are_sent_but_not_shown(
    index: FixtureIndex, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level(logging.DEBUG)
    index.switches.credentials = ("user", "se:cret")
    index.switches.status = None

    async def question(upstream: IndexClient) -> None:
        project = await upstream.project("demo")
        assert await upstream.read(project.files[0].url, 10**6) == DEMO.content
        index.switches.status = 500
        with pytest.raises(UpstreamUnavailable) as caught:
            await upstream.project("demo")
        assert "se:cret" not in str(caught.value)

    index.switches.credentials = ("user", "secret")
    ask(index, question)
    assert "secret" not in caplog.text


def test_credentials_come_from_netrc(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    index.switches.credentials = ("user", "pass")
    plain = f"{index.origin}/simple/"
    netrc = tmp_path / "netrc"
    netrc.write_text("machine 127.0.0.1 login user password pass\n")

    async def question() -> str:
        upstream = IndexClient(plain)
        try:
            return (await upstream.project("demo")).name
        finally:
            await upstream.aclose()

    monkeypatch.setenv("NETRC", str(tmp_path / "absent"))
    with pytest.raises(UpstreamUnavailable, match="denied access"):
        asyncio.run(question())
    monkeypatch.setenv("NETRC", str(netrc))
    assert asyncio.run(question()) == "demo"


def test_proxies_come_from_the_environment(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("https_proxy", "http://proxy.example:3128")
    monkeypatch.setenv("no_proxy", "inside.example,127.0.0.1")
    proxy_for = from_environment().proxy_for
    assert proxy_for("https://outside.example/simple/")[0] == "http://proxy.example:3128"
    assert proxy_for("https://inside.example/simple/")[0] == ""
    assert proxy_for("http://127.0.0.1:4747/simple/")[0] == ""


def test_a_file_is_resumed_by_range(index: FixtureIndex) -> None:
    url = f"{index.origin}/packages/{DEMO.filename}"
    index.switches.truncate, index.switches.truncate_times = 100_000, 1

    async def question(upstream: IndexClient) -> bytes:
        received = bytearray()
        async with upstream.open_file(url) as stream:
            known = stream.validators
            assert stream.size == len(DEMO.content)
            with pytest.raises(UpstreamUnavailable):
                await _gather(stream.chunks, received)
        assert 0 < len(received) <= 100_000
        async with upstream.open_file(url, offset=len(received), known=known) as stream:
            assert stream.offset == len(received)
            assert stream.size == len(DEMO.content)
            await _gather(stream.chunks, received)
        return bytes(received)

    assert ask(index, question) == DEMO.content


@pytest.mark.parametrize("why", ["no ranges", "changed"])
def test_download_restarts_if_it_cannot_be_resumed(index: FixtureIndex, why: str) -> None:
    index.switches.ranges = why != "no ranges"
    known = Validators(etag='"another"') if why == "changed" else None

    async def question(upstream: IndexClient) -> int:
        url = f"{index.origin}/packages/{DEMO.filename}"
        async with upstream.open_file(url, offset=10, known=known) as stream:
            return stream.offset

    assert ask(index, question) == 0


def test_ranges(index: FixtureIndex) -> None:
    url = f"{index.origin}/packages/{DEMO.filename}"

    async def question(upstream: IndexClient) -> None:
        tail = await upstream.read_tail(url, 1000)
        assert tail.data == DEMO.content[-1000:]
        assert (tail.offset, tail.size) == (len(DEMO.content) - 1000, len(DEMO.content))
        middle = await upstream.read_range(url, 5, 10)
        assert (middle.data, middle.offset) == (DEMO.content[5:15], 5)
        whole = await upstream.read_tail(url, 10**7)
        assert (whole.data, whole.offset) == (DEMO.content, 0)
        index.switches.ranges = False
        with pytest.raises(UpstreamInvalid, match="does not support range requests"):
            await upstream.read_tail(url, 1000)

    ask(index, question)


def test_missing_file(index: FixtureIndex) -> None:
    with pytest.raises(FileNotFound):
        ask(index, lambda upstream: upstream.read(f"{index.origin}/packages/no.whl", 10))


@pytest.mark.parametrize("url", ["http://[::1/x", "http://", "private:x"])
def test_invalid_url_is_rejected(index: FixtureIndex, url: str) -> None:
    with pytest.raises(UpstreamInvalid):
        ask(index, lambda upstream: upstream.read(url, 10))


def test_errors_of_the_caller_are_not_converted(index: FixtureIndex) -> None:
    async def question(upstream: IndexClient) -> None:
        async with upstream.open_file(f"{index.origin}/packages/{DEMO.filename}"):
            raise OSError(28, "no space left on device")

    with pytest.raises(OSError, match="no space"):
        ask(index, question)


def test_metadata_url_keeps_the_query_and_drops_the_fragment() -> None:
    assert metadata_url("http://x/a.whl#sha256=1") == "http://x/a.whl.metadata"
    assert metadata_url("http://x/a.whl?token=1") == "http://x/a.whl.metadata?token=1"


@pytest.mark.parametrize(("number", "passes"), [(errno.EMFILE, True), (errno.ENOENT, False)])
def test_temporarily_unreadable_certificates(
    monkeypatch: pytest.MonkeyPatch, number: int, *, passes: bool
) -> None:
    def fails(_: object, cafile: Path | None, *__: object, **___: object) -> None:
        if cafile == Path("certificates.pem"):
            raise OSError(number, os.strerror(number))

    monkeypatch.setenv("PIP_CERT", "certificates.pem")
    monkeypatch.setattr("ssl.SSLContext.load_verify_locations", fails)

    async def question() -> None:
        upstream = IndexClient("https://127.0.0.1:9/simple/")
        try:
            await upstream.fetch("demo", insist=False)
        finally:
            await upstream.aclose()

    with pytest.raises(UpstreamUnavailable, match=r"certificates\.pem") as caught:
        asyncio.run(question())
    assert is_retryable(caught.value) is passes


def test_unchanged_page_is_recognized_without_validators(index: FixtureIndex) -> None:
    index.switches.etag = False
    known = ask(index, lambda upstream: upstream.fetch("demo")).validators
    assert ask(index, lambda upstream: upstream.fetch("demo", known)).project is None
    assert "if-none-match" not in index.requests[-1].headers
    index.add("demo", wheel("demo", "2.0"))
    assert ask(index, lambda upstream: upstream.fetch("demo", known)).project is not None


@pytest.mark.parametrize(("delay", "is_held_up"), [(3600, True), (0, False)])
def test_requests_for_files_take_turns_unless_the_host_is_slow(
    delay: float, is_held_up: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.base.http.async_transport.FILE_STARTS", 1)
    monkeypatch.setattr("dpip.base.http.async_transport.START_DELAY", delay)
    pool, url = AsyncPool(), "https://files.example/demo.whl"

    async def start() -> None:
        async with pool.starting_file(url):
            pass

    async def two_requests() -> None:
        async with pool.starting_file(url):
            second = asyncio.create_task(start())
            for _ in range(10):
                await asyncio.sleep(0)
            assert second.done() != is_held_up
        await second

    asyncio.run(two_requests())


def test_pages_do_not_wait_for_downloads(
    index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.base.http.async_transport.CONNECTIONS", 2)
    monkeypatch.setattr("dpip.base.http.async_transport.FILE_REQUESTS", 1)
    index.add("large", large := wheel("large", "1.0", size=4_000_000))

    async def question(upstream: IndexClient) -> str:
        started = asyncio.Event()

        async def download() -> None:
            async with upstream.open_file(f"{index.origin}/packages/{large.filename}"):
                started.set()
                await asyncio.Future()

        async with asyncio.timeout(30), asyncio.TaskGroup() as group:
            downloads = [group.create_task(download()) for _ in range(3)]
            await started.wait()
            project = await upstream.project("demo")
            for task in downloads:
                task.cancel()
        return project.name

    assert ask(index, question) == "demo"
