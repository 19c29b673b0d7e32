"""The HTTP server on a socket, with raw clients and a certificate."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from datetime import UTC, datetime, timedelta
from ipaddress import IPv4Address
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from dpip.node.http.certificate import ServerCertificate
from dpip.node.http.limits import Limits
from dpip.node.http.server import serve

Handler = Callable[[Any, Any, Any], Awaitable[None]]
HOST = b"host: x\r\n"
HELLO = b"hello"


async def hello(scope: Any, receive: Any, send: Any) -> None:
    await whole(send, HELLO + scope["path"].encode())


async def whole(send: Any, body: bytes) -> None:
    headers = [(b"content-length", b"%d" % len(body))]
    await send({"type": "http.response.start", "status": 200, "headers": headers})
    await send({"type": "http.response.body", "body": body})


@contextlib.asynccontextmanager
async def running(
    application: Handler,
    limits: Limits | None = None,
    grace: float = 2.0,
    tls: ServerCertificate | None = None,
) -> AsyncIterator[int]:
    """Serve on a free port; stop gracefully at the end."""
    stop = asyncio.Event()
    ready: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    task = asyncio.create_task(
        serve(
            application,
            host="127.0.0.1",
            port=0,
            ready=ready.set_result,
            stop=stop,
            limits=limits,
            grace=grace,
            tls=tls,
        )
    )
    url = await asyncio.wait_for(ready, 60)
    try:
        yield int(url.rpartition(":")[2])
    finally:
        stop.set()
        await task


@contextlib.asynccontextmanager
async def connected(port: int) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    """Connect, and close the connection at the end."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        yield reader, writer
    finally:
        writer.transport.abort()
        with contextlib.suppress(OSError):
            await writer.wait_closed()


async def talk(port: int, request: bytes, *, eof: bool = False) -> bytes:
    """Send raw bytes; return everything until the server closes."""
    async with connected(port) as (reader, writer), asyncio.timeout(10):
        writer.write(request)
        if eof:
            writer.write_eof()
        return await reader.read()


def get(path: bytes = b"/", *headers: bytes, close: bool = True, version: bytes = b"1.1") -> bytes:
    lines = b"".join(line + b"\r\n" for line in headers)
    end = b"connection: close\r\n" if close else b""
    return b"GET %b HTTP/%b\r\n%b%b%b\r\n" % (path, version, HOST, lines, end)


def body_of(response: bytes) -> bytes:
    return response.partition(b"\r\n\r\n")[2]


def loop_factory(name: str) -> Callable[[], asyncio.AbstractEventLoop]:
    if name == "asyncio":
        return asyncio.new_event_loop
    uvloop = pytest.importorskip("uvloop")
    factory: Callable[[], asyncio.AbstractEventLoop] = uvloop.new_event_loop
    return factory


def self_signed(folder: Path, days: int = 1) -> tuple[str, str]:
    """Write a certificate for 127.0.0.1 and its key; return their paths."""
    key = ec.generate_private_key(ec.SECP256R1())
    name = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, "node")])
    now, day = datetime.now(UTC), timedelta(days=1)
    address = x509.SubjectAlternativeName([x509.IPAddress(IPv4Address("127.0.0.1"))])
    builder = x509.CertificateBuilder(name, name, key.public_key(), 1, now - day, now + days * day)
    certificate = builder.add_extension(address, critical=False).sign(key, hashes.SHA256())
    pem = serialization.Encoding.PEM
    (folder / "chain.pem").write_bytes(certificate.public_bytes(pem))
    (folder / "key.pem").write_bytes(
        key.private_bytes(pem, serialization.PrivateFormat.PKCS8, serialization.NoEncryption())
    )
    return str(folder / "chain.pem"), str(folder / "key.pem")


def with_tls(folder: Path, port: int) -> dict[str, str]:
    return {"DPIP_TLS_FILES": ",".join(self_signed(folder)), "DPIP_TLS_PORT": str(port)}
