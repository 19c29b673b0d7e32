"""The HTTP server on a socket, with valid, slow and hostile clients."""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
import ssl
import struct
import sys
from collections.abc import Awaitable
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response
from tests.lib.waiting import until_async
from tests.node.http.serving import (
    HELLO,
    HOST,
    Handler,
    body_of,
    connected,
    get,
    hello,
    loop_factory,
    running,
    self_signed,
    talk,
    whole,
)
from tests.simple.asking import monitored

from dpip.base.errors import PortTaken, UsageError
from dpip.base.handlers.requests import BadRequest, resources
from dpip.base.handlers.responses import StreamedResponse
from dpip.node.http.asgi_adapter import application_of
from dpip.node.http.certificate import ServerCertificate
from dpip.node.http.limits import Limits
from dpip.node.http.server import serve
from dpip.node.run import new_runner
from dpip.simple.server.file_responses import file_chunks


async def is_cut_off(reading: Awaitable[bytes]) -> bool:
    """Return whether the server closes without a word. With unread data, that is a reset."""
    with contextlib.suppress(ConnectionResetError):
        return await reading == b""
    return True


def exchange(application: Handler, request: bytes, limits: Limits | None = None) -> bytes:
    async def main() -> bytes:
        async with running(application, limits) as port:
            return await talk(port, request)

    return asyncio.run(main())


def test_answers_with_a_date_and_closes_when_asked() -> None:
    response = exchange(hello, get(b"/a%20b"))
    assert response.startswith(b"HTTP/1.1 200 OK\r\n")
    assert b"\r\nDate: " in response
    assert b"Connection: close" in response
    assert body_of(response) == b"hello/a b"


def test_pipelined_requests_are_answered_in_order() -> None:
    async def slow_first(scope: Any, receive: Any, send: Any) -> None:
        await asyncio.sleep(0.05 if scope["path"] == "/0" else 0)
        await whole(send, scope["path"].encode())

    requests = b"".join(get(b"/%d" % n, close=n == 19) for n in range(20))
    response = exchange(slow_first, requests)
    assert [part.partition(b"\r\n\r\n")[2] for part in response.split(b"HTTP/1.1")[1:]] == [
        b"/%d" % n for n in range(20)
    ]


def test_a_request_in_pieces() -> None:
    async def main() -> bytes:
        async with running(hello) as port, connected(port) as (reader, writer):
            for byte in get(b"/piece"):
                writer.write(bytes([byte]))
                await asyncio.sleep(0)
            return await reader.read()

    assert body_of(asyncio.run(main())) == b"hello/piece"


def test_a_body_without_length_is_chunked_or_ends_with_the_connection() -> None:
    async def chunks(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        for piece in (b"one", b"", b"two"):
            await send({"type": "http.response.body", "body": piece, "more_body": True})
        await send({"type": "http.response.body"})

    assert body_of(exchange(chunks, get())) == b"3\r\none\r\n3\r\ntwo\r\n0\r\n\r\n"
    old = exchange(chunks, get(b"/", b"connection: keep-alive", version=b"1.0", close=False))
    assert body_of(old) == b"onetwo"


def test_http_1_0_keeps_alive_only_when_asked() -> None:
    request = get(b"/", b"connection: keep-alive", close=False, version=b"1.0")
    response = exchange(hello, request + get(b"/2", close=False, version=b"1.0"))
    assert response.count(b"HTTP/1.0 200") == 2
    assert b"Connection: keep-alive" in response


def test_head_has_no_body() -> None:
    response = exchange(hello, get().replace(b"GET", b"HEAD"))
    assert b"content-length: 6" in response
    assert body_of(response) == b""


@pytest.mark.parametrize(
    "request_bytes",
    [get(b"/" + b"a" * 2000), get(b"/", b"x: " + b"y" * 5000), get(b"/", *[b"x: y"] * 100)],
    ids=["target", "header", "many headers"],
)
def test_a_request_that_is_too_large_is_refused(request_bytes: bytes) -> None:
    assert exchange(hello, request_bytes, Limits(line=1000, head=4000)).split()[1] == b"400"


LONG_HEADERS = [b"x%d: " % number + b"y" * 7000 for number in range(12)]


def test_a_head_is_refused_for_its_size_before_it_ends() -> None:
    unfinished = get(b"/", *LONG_HEADERS[:5]).removesuffix(b"\r\n")
    assert exchange(hello, unfinished).split()[1] == b"400"


def test_each_request_of_a_connection_may_have_long_tokens_and_cookies() -> None:
    async def main() -> None:
        async with running(hello) as port, connected(port) as (reader, writer):
            for _ in range(3):
                writer.write(get(b"/", *LONG_HEADERS[:4], close=False))
                assert (await reader.readuntil(b"hello/")).startswith(b"HTTP/1.1 200 ")

    asyncio.run(main())


def test_pipelined_requests_share_the_limit_of_a_head() -> None:
    requests = get(b"/", *LONG_HEADERS[:2], close=False) * 3 + get()
    assert exchange(hello, requests).count(b"HTTP/1.1 200 ") == 1


def test_trailers_have_the_limit_of_a_head() -> None:
    async def never_answers(scope: Any, receive: Any, send: Any) -> None:
        while (await receive())["type"] != "http.disconnect":
            pass

    async def main() -> None:
        chunks = get(b"/", b"transfer-encoding: chunked") + b"1\r\nx\r\n0\r\n"
        async with running(never_answers) as port:
            assert await is_cut_off(talk(port, chunks + b"\r\n".join(LONG_HEADERS)))

    asyncio.run(main())


def test_proxy_headers_do_not_change_the_client() -> None:
    async def who(scope: Any, receive: Any, send: Any) -> None:
        await whole(send, f"{scope['scheme']} {scope['client'][0]}".encode())

    claims = b"x-forwarded-for: 10.0.0.1", b"x-forwarded-proto: https", b"forwarded: for=10.0.0.1"
    assert body_of(exchange(who, get(b"https://x/", *claims))) == b"http 127.0.0.1"


def test_an_error_is_the_reason_phrase() -> None:
    async def refuse(request: Request) -> Response:
        raise BadRequest("lamp is blocked:\r\nmalware")

    response = exchange(monitored(refuse), get())
    assert response.startswith(b"HTTP/1.1 400 lamp is blocked: malware\r\n")


def test_slow_and_unresponsive_clients_are_cut_off() -> None:
    async def main() -> None:
        async with running(hello, Limits(head_time=0.1)) as port:
            assert await talk(port, b"") == b""
            assert await is_cut_off(talk(port, b"GET / HTTP/1.1\r\nhost:"))
        async with running(hello, Limits(idle_time=0.1)) as port:
            response = await talk(port, get(close=False))
            assert body_of(response) == b"hello/"

    asyncio.run(main())


def test_a_client_that_does_not_read_is_cut_off(tmp_path: Path) -> None:
    application, _ = file_application(tmp_path, 64 * 2**20)
    lost = asyncio.Event()

    async def noting(scope: Any, receive: Any, send: Any) -> None:
        try:
            await application(scope, receive, send)
        except ConnectionError:
            lost.set()
            raise

    async def main() -> None:
        async with (
            running(noting, Limits(write_time=0.1)) as port,
            connected(port) as (_, writer),
        ):
            writer.write(get())
            await asyncio.wait_for(lost.wait(), 10)

    asyncio.run(main())


def test_request_bodies_stream_with_back_pressure() -> None:
    most = 0

    async def count(scope: Any, receive: Any, send: Any) -> None:
        nonlocal most
        total = 0
        while True:
            message = await receive()
            total += len(message["body"])
            most = max(most, len(message["body"]))
            await asyncio.sleep(0)
            if not message["more_body"]:
                break
        await whole(send, b"%d" % total)

    size = 3_000_000
    head = b"POST / HTTP/1.1\r\nconnection: close\r\n%bcontent-length: %d\r\n\r\n" % (HOST, size)
    assert body_of(exchange(count, head + b"a" * size)) == b"%d" % size
    assert most < 1_000_000


def test_100_continue_is_sent_when_the_body_is_wanted() -> None:
    async def read(scope: Any, receive: Any, send: Any) -> None:
        await whole(send, (await receive())["body"])

    head = b"POST / HTTP/1.1\r\nconnection: close\r\nexpect: 100-continue\r\ncontent-length: 2\r\n"

    async def main() -> bytes:
        async with running(read) as port, connected(port) as (reader, writer):
            writer.write(head + HOST + b"\r\n")
            assert await reader.readuntil(b"\r\n\r\n") == b"HTTP/1.1 100 Continue\r\n\r\n"
            writer.write(b"ok")
            return await reader.read()

    assert body_of(asyncio.run(main())) == b"ok"


def test_a_body_that_nobody_asked_for_is_not_waited_for() -> None:
    """The client may or may not send it, so it could be confused with the next request."""
    head = b"POST / HTTP/1.1\r\nexpect: 100-continue\r\ncontent-length: 99\r\n" + HOST + b"\r\n"

    async def main() -> bytes:
        async with running(hello) as port, connected(port) as (reader, writer):
            writer.write(head)
            return await asyncio.wait_for(reader.readuntil(b"hello/"), 15)

    response = asyncio.run(main())
    assert response.startswith(b"HTTP/1.1 200 ")
    assert b"Connection: close" in response


def test_a_body_is_never_answered_as_a_request() -> None:
    """Even if its own request is refused."""
    inner = get(b"/inner", close=False)
    head = b"POST /outer HTTP/1.1\r\n%bcontent-length: %d\r\n\r\n" % (HOST, len(inner))

    async def main() -> None:
        async with running(hello) as port:
            for _ in range(3):
                async with connected(port) as (reader, writer), asyncio.timeout(10):
                    writer.write(inner)
                    assert (await reader.readuntil(b"hello/inner")).count(b"HTTP/1.1") == 1
                    writer.write(head)
                    assert (await reader.readuntil(b"hello/outer")).count(b"HTTP/1.1") == 1
                    writer.write(inner)
                    writer.write(get(b"/last"))
                    assert (await reader.read()).count(b"hello") == 1

    asyncio.run(main())


def test_an_early_response_arrives_while_the_client_still_sends() -> None:
    """Closing a socket with unread data resets the connection, and the response is lost."""
    size = 8_000_000
    head = b"POST / HTTP/1.1\r\nconnection: close\r\n%bcontent-length: %d\r\n\r\n" % (HOST, size)
    assert body_of(exchange(hello, head + b"a" * size)) == b"hello/"


def test_a_client_that_asks_without_reading_fills_no_memory() -> None:
    answered = 0

    async def small(scope: Any, receive: Any, send: Any) -> None:
        nonlocal answered
        await whole(send, b"a" * 30_000)
        answered += 1

    async def main() -> None:
        async with running(small, Limits(write_time=0.1)) as port, connected(port) as (_, writer):
            writer.write(get(close=False) * 2000)

            def is_reset() -> bool:
                # A client that reads nothing notices the end only when it writes.
                writer.write(b"\r\n")
                return writer.is_closing()

            await until_async(is_reset)

    asyncio.run(main())
    assert 0 < answered < 1000


@pytest.mark.parametrize(
    "request_bytes",
    [
        b"GET / HTTP/1.1\r\nhost: x",
        b"POST / HTTP/1.1\r\nhost: x\r\ncontent-length: 9\r\n\r\nabc",
        b"POST / HTTP/1.1\r\nhost: x\r\ntransfer-encoding: chunked\r\n\r\n3\r\nabc\r\n",
    ],
)
def test_an_incomplete_request_is_refused(
    request_bytes: bytes, caplog: pytest.LogCaptureFixture
) -> None:
    taken: list[bytes] = []

    async def take(scope: Any, receive: Any, send: Any) -> None:
        body = b""
        while True:
            message = await receive()
            body += message.get("body", b"")
            if not message.get("more_body"):
                break
        taken.append(body)

    async def main() -> bytes:
        async with running(take) as port:
            return await talk(port, request_bytes, eof=True)

    assert b" 200 " not in asyncio.run(main())
    assert not taken
    assert not caplog.records


def test_a_wrong_chunk_after_the_answer_has_begun_ends_the_connection(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def early(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        await send({"type": "http.response.body", "body": b"early", "more_body": True})
        while (await receive())["more_body"]:
            pass
        await send({"type": "http.response.body"})

    head = b"POST / HTTP/1.1\r\ntransfer-encoding: chunked\r\n" + HOST + b"\r\n"

    async def main() -> None:
        async with (
            running(early, Limits(body_time=0.2)) as port,
            connected(port) as (reader, writer),
        ):
            writer.write(head + b"1\r\na\r\n")
            await reader.readuntil(b"early\r\n")
            writer.write(b"nonsense")
            assert await is_cut_off(asyncio.wait_for(reader.read(), 10))

    asyncio.run(main())
    assert not caplog.records


@pytest.mark.parametrize("status", [204, 304])
def test_a_body_that_the_status_forbids_is_not_sent(status: int) -> None:
    async def wordy(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": status, "headers": []})
        await send({"type": "http.response.body", "body": b"words"})

    assert body_of(exchange(wordy, get())) == b""


def test_a_failing_application_answers_500_without_a_traceback() -> None:
    async def fail(scope: Any, receive: Any, send: Any) -> None:
        raise ZeroDivisionError("secret detail")

    response = exchange(fail, get(close=False))
    assert response.startswith(b"HTTP/1.1 500 ")
    assert b'"error": "internal-error"' in response
    assert b"secret" not in response


@pytest.mark.parametrize("length", [None, 10])
def test_a_failure_after_the_head_breaks_the_response_off(length: int | None) -> None:
    async def fail(scope: Any, receive: Any, send: Any) -> None:
        headers = [(b"content-length", b"%d" % length)] if length else []
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": b"part", "more_body": True})
        raise ZeroDivisionError

    body = body_of(exchange(fail, get(close=False)))
    assert body == (b"part" if length else b"4\r\npart\r\n")


@pytest.mark.parametrize("body", [b"short", b"much too long"])
def test_a_body_of_the_wrong_length_ends_the_connection(body: bytes) -> None:
    async def wrong(scope: Any, receive: Any, send: Any) -> None:
        headers = [(b"content-length", b"10")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await send({"type": "http.response.body", "body": body})

    assert body_of(exchange(wrong, get(close=False) * 2)) == b""


def test_headers_cannot_be_split() -> None:
    async def split(scope: Any, receive: Any, send: Any) -> None:
        headers = [(b"location", b"/x\r\nset-cookie: a=b")]
        await send({"type": "http.response.start", "status": 301, "headers": headers})

    response = exchange(split, get())
    assert response.startswith(b"HTTP/1.1 500 ")
    assert b"set-cookie" not in response


# Files


def file_application(folder: Path, size: int) -> tuple[Handler, bytes]:
    content = os.urandom(1024) * (size // 1024)
    path = folder / "file"
    path.write_bytes(content)

    async def handler(request: Request) -> Response:
        query = request["query_string"].decode()
        start, end = (int(n) for n in query.split("-")) if query else (0, size)
        file = resources(request).enter_context(path.open("rb"))
        chunks = file_chunks(file, start, end - start, is_local=True)
        return StreamedResponse(chunks, 200, {"content-length": str(end - start)})

    return application_of(handler), content


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_files_arrive_whole_and_by_range(tmp_path: Path, loop: str) -> None:
    application, content = file_application(tmp_path, 8 * 2**20)

    async def main() -> None:
        async with running(application) as port:
            requests = get(b"/?5-1000", close=False) + get()
            response = await talk(port, requests)
            bodies = [part.partition(b"\r\n\r\n")[2] for part in response.split(b"HTTP/1.1 200 OK")]
            assert bodies[1] == content[5:1000]
            assert b"".join(bodies[2:]) == content

    with asyncio.Runner(loop_factory=loop_factory(loop)) as runner:
        runner.run(main())


def test_a_slow_client_does_not_delay_others(tmp_path: Path) -> None:
    application, content = file_application(tmp_path, 32 * 2**20)

    async def main() -> None:
        async with (
            running(application) as port,
            connected(port) as (slow_reader, slow_writer),
        ):
            slow_writer.write(get())
            await slow_reader.readuntil(b"\r\n\r\n")
            async with asyncio.timeout(30):
                assert body_of(await talk(port, get(b"/?0-1000"))) == content[:1000]
            assert await slow_reader.read() == content

    asyncio.run(main())


def open_descriptors() -> int:
    folder = Path("/proc/self/fd")
    return sum(1 for _ in folder.iterdir()) if folder.is_dir() else 0


def test_closed_connections_free_their_descriptors(tmp_path: Path) -> None:
    application, _ = file_application(tmp_path, 32 * 2**20)

    async def main() -> None:
        async with running(application) as port:
            before = open_descriptors()
            for _ in range(10):
                async with connected(port) as (reader, writer):
                    writer.write(get())
                    await reader.readexactly(1000)
            await until_async(lambda: open_descriptors() <= before)

    asyncio.run(main())


def test_a_small_response_is_sent_whole_or_not_at_all() -> None:
    async def interrupted(scope: Any, receive: Any, send: Any) -> None:
        headers = [(b"content-length", b"5")]
        await send({"type": "http.response.start", "status": 200, "headers": headers})
        await asyncio.sleep(0.05)
        raise ConnectionResetError

    assert exchange(interrupted, get()) == b""


def test_the_application_learns_of_a_closed_connection() -> None:
    heard = asyncio.Event()

    async def endless(scope: Any, receive: Any, send: Any) -> None:
        await send({"type": "http.response.start", "status": 200, "headers": []})
        try:
            while True:
                await send({"type": "http.response.body", "body": b"a" * 65536, "more_body": True})
        except ConnectionError:
            heard.set()
            raise

    async def main() -> None:
        async with running(endless) as port, connected(port) as (reader, writer):
            writer.write(get())
            await reader.readexactly(1000)
            writer.transport.abort()
            await asyncio.wait_for(heard.wait(), 30)

    asyncio.run(main())


# Starting and stopping


def test_a_taken_port_is_an_error() -> None:
    async def main() -> None:
        with socket.create_server(("127.0.0.1", 0)) as taken:
            port = taken.getsockname()[1]
            with pytest.raises(PortTaken, match=str(port)):
                await serve(hello, host="127.0.0.1", port=port, ready=print, stop=asyncio.Event())
            with pytest.raises(UsageError, match="cannot listen"):
                await serve(hello, host="192.0.2.1", port=0, ready=print, stop=asyncio.Event())

    asyncio.run(main())


def test_stopping_lets_responses_finish_and_refuses_new_clients() -> None:
    async def main() -> None:
        begun, finish = asyncio.Event(), asyncio.Event()

        async def slow(scope: Any, receive: Any, send: Any) -> None:
            begun.set()
            await finish.wait()
            await whole(send, HELLO)

        manager = running(slow, grace=60)
        port = await manager.__aenter__()
        async with connected(port) as (idle_reader, _idle_writer):
            pending = asyncio.create_task(talk(port, get(close=False)))
            await begun.wait()
            stopping = asyncio.create_task(manager.__aexit__(None, None, None))
            assert await idle_reader.read() == b""
            with pytest.raises(OSError, match=r"refused|Connect call failed"):
                await asyncio.open_connection("127.0.0.1", port)
            finish.set()
            assert body_of(await pending) == HELLO
            await stopping

    asyncio.run(main())


@pytest.mark.parametrize("turns", range(6))
def test_a_client_that_arrives_as_the_server_stops_is_closed(turns: int) -> None:
    """A socket that is merely dropped causes a ResourceWarning, which fails the test."""

    async def hello(scope: Any, receive: Any, send: Any) -> None:
        await whole(send, HELLO)

    async def main() -> None:
        with socket.socket() as client:
            async with running(hello) as port:
                client.connect(("127.0.0.1", port))
                for _ in range(turns):
                    await asyncio.sleep(0)

    asyncio.run(main())


def test_stopping_does_not_wait_for_ever() -> None:
    begun = asyncio.Event()

    async def never(scope: Any, receive: Any, send: Any) -> None:
        begun.set()
        await asyncio.Event().wait()

    async def main() -> None:
        async with asyncio.timeout(30):
            async with (
                running(never, grace=0.1) as port,
                connected(port) as (_, writer),
            ):
                writer.write(get())
                await begun.wait()
            writer.close()

    asyncio.run(main())


# HTTPS


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_https_with_limits_on_the_handshake(tmp_path: Path, loop: str) -> None:
    certificate, key = self_signed(tmp_path)
    trusting = ssl.create_default_context(cafile=certificate)

    async def scheme(scope: Any, receive: Any, send: Any) -> None:
        await whole(send, scope["scheme"].encode())

    async def main() -> None:
        tls = ServerCertificate(certificate, key)
        async with running(scheme, tls=tls) as port, connected(port):
            reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=trusting)
            with contextlib.closing(writer):
                writer.write(get())
                assert body_of(await reader.read()) == b"https"
        async with running(scheme, Limits(head_time=0.1), tls=tls) as port:
            assert await is_cut_off(talk(port, b"\x16\x03"))

    with asyncio.Runner(loop_factory=loop_factory(loop)) as runner:
        runner.run(main())


def test_a_renewal_that_keeps_failing_is_a_problem(tmp_path: Path) -> None:
    chain, key = self_signed(tmp_path)
    certificate, intact = ServerCertificate(chain, key), Path(key).read_bytes()
    certificate.load()
    Path(key).write_text("half of a key")
    certificate.renew()
    assert certificate.problem(now=0) is None
    certificate.renew()
    assert (problem := certificate.problem(now=0)) is not None
    assert problem.is_degraded
    Path(key).write_bytes(intact)
    certificate.renew()
    assert certificate.problem(now=0) is None


def test_a_missing_certificate_is_an_error(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="cannot load the certificate"):
        ServerCertificate(str(tmp_path / "chain.pem")).load()


@pytest.mark.promise(name="closed-services")
@pytest.mark.skipif(sys.platform != "linux", reason="other systems drop what came before a reset")
def test_a_client_that_resets_its_connection_keeps_its_address() -> None:
    clients: list[tuple[str, int] | None] = []

    async def noting(scope: Any, receive: Any, send: Any) -> None:
        clients.append(scope["client"])

    async def main() -> None:
        async with running(noting) as port:
            # The loop does not run meanwhile, so the reset arrives before the server accepts.
            with socket.create_connection(("127.0.0.1", port)) as client:
                address = client.getsockname()
                client.sendall(get())
                client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            await until_async(lambda: clients)
            assert clients == [address]

    with new_runner() as runner:
        runner.run(main())
