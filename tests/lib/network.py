"""A network on loopback: hosts with names and certificates, behind the user's proxy.

One port is the HTTP proxy, the SOCKS proxy, and the host `127.0.0.1` with and without TLS; the
first byte of a connection tells which is meant. Nothing is forwarded to the real network.
"""

from __future__ import annotations

import base64
import contextlib
import datetime as dt
import ipaddress
import socket
import socketserver
import ssl
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from email.message import Message
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from pip._internal.models.index import PyPI

PUBLIC, PUBLIC_FILES = PyPI.netloc, PyPI.file_storage_domain
COMPANY, STORE, LOOPBACK = "packages.company.test", "store.cloud.test", "127.0.0.1"
TORCH = "download.pytorch.org"
TORCH_FILES = "download-r2.pytorch.org"
FORGE = "github.com"
PYTHONS = "releases.astral.sh"


@dataclass(frozen=True)
class Request:
    method: str
    origin: str
    target: str
    """The path and the query, exactly as they were sent."""
    headers: Message
    has_certificate: bool
    body: bytes = b""

    @property
    def path(self) -> str:
        return self.target.partition("?")[0]

    @property
    def credentials(self) -> str:
        """`user:password`, another kind of authorization as it was sent, or ""."""
        header = self.headers.get("Authorization", "")
        kind, _, value = header.partition(" ")
        return base64.b64decode(value).decode() if kind.lower() == "basic" else header


@dataclass
class Response:
    status: int
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


Host = Callable[[Request], Response]


class Certificates:
    """An authority (`bundle`), a client's certificate with its key, and the hosts' TLS contexts."""

    def __init__(self, folder: Path) -> None:
        self.bundle, self.client = folder / "authority.pem", folder / "client.pem"
        self._key = ec.generate_private_key(ec.SECP256R1())
        self.bundle.write_bytes(self._issue("authority", self._key))
        self._write(self.client, "client")
        self._write(folder / "hosts.pem", "hosts")
        self.trusted = self._context(folder / "hosts.pem")
        self.asking = self._context(folder / "hosts.pem")
        self.asking.load_verify_locations(self.bundle)
        self.asking.verify_mode = ssl.CERT_OPTIONAL
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._write(folder / "untrusted.pem", "hosts")
        self.untrusted = self._context(folder / "untrusted.pem")

    @staticmethod
    def _context(chain: Path) -> ssl.SSLContext:
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(chain)
        return context

    def _write(self, path: Path, name: str) -> None:
        key = ec.generate_private_key(ec.SECP256R1())
        form = serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8
        private = key.private_bytes(*form, serialization.NoEncryption())
        path.write_bytes(self._issue(name, key) + private)

    def _issue(self, name: str, key: ec.EllipticCurvePrivateKey) -> bytes:
        is_authority, now = key is self._key, dt.datetime.now(dt.UTC)
        names: list[x509.GeneralName] = [x509.IPAddress(ipaddress.ip_address(LOOPBACK))]
        names += map(
            x509.DNSName, (PUBLIC, PUBLIC_FILES, COMPANY, STORE, TORCH, TORCH_FILES, FORGE, PYTHONS)
        )
        builder = x509.CertificateBuilder(
            issuer_name=x509.Name.from_rfc4514_string("CN=authority"),
            subject_name=x509.Name.from_rfc4514_string(f"CN={name}"),
            public_key=key.public_key(),
            serial_number=x509.random_serial_number(),
            not_valid_before=now - dt.timedelta(1),
            not_valid_after=now + dt.timedelta(7),
        )
        # Python 3.13 and later want all of these.
        for extension in (
            x509.BasicConstraints(ca=is_authority, path_length=None),
            x509.KeyUsage(True, False, False, False, False, is_authority, False, False, False),
            x509.SubjectKeyIdentifier.from_public_key(key.public_key()),
            x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
            x509.SubjectAlternativeName(names),
        ):
            is_critical = isinstance(extension, x509.BasicConstraints)
            builder = builder.add_extension(extension, critical=is_critical)
        return builder.sign(self._key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


class Network(socketserver.ThreadingTCPServer):
    """`hosts` answer by name; `contexts` has those whose TLS is not the usual one."""

    daemon_threads = True
    request_queue_size = 128

    def __init__(self, certificates: Certificates) -> None:
        super().__init__((LOOPBACK, 0), _Connection)
        self.certificates = certificates
        self.address = f"{LOOPBACK}:{self.server_address[1]}"
        self.hosts: dict[str, Host] = {}
        self.contexts: dict[str, ssl.SSLContext] = {}
        self.is_down = False
        self.requests: list[tuple[Request, int]] = []
        """With the status of the response."""

    @contextlib.contextmanager
    def running(self) -> Iterator[Network]:
        with self:
            threading.Thread(target=self.serve_forever, args=(0.2,), daemon=True).start()
            try:
                yield self
            finally:
                self.shutdown()


class _Connection(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Network

    def handle(self) -> None:
        # Clients hang up when they like.
        with contextlib.suppress(OSError):
            first = self.connection.recv(1, socket.MSG_PEEK)
            if self.server.is_down:
                return
            if first == b"\x05":
                self._secure(self._socks())
            elif first == b"\x16":
                self._secure(LOOPBACK)
            else:
                super().handle()

    def _socks(self) -> str:
        """Accept a SOCKS5 request for a host name, and return that name."""
        read = self.rfile.read
        read(read(2)[1])
        self.wfile.write(b"\x05\x00")
        name = read(read(5)[4]).decode()
        read(2)
        self.wfile.write(b"\x05\x00\x00\x01" + bytes(6))
        return name

    def _secure(self, host: str) -> None:
        context = self.server.contexts.get(host, self.server.certificates.trusted)
        with context.wrap_socket(self.connection, server_side=True) as secure:
            self.finish()
            self.request = secure
            self.setup()
            super().handle()
        self.close_connection = True

    def do_CONNECT(self) -> None:
        host = self.path.rpartition(":")[0]
        if host not in self.server.hosts:
            self.send_error(502)
            return
        self.send_response(200)
        self.end_headers()
        self._secure(host)

    def do_GET(self) -> None:
        if self.server.is_down:
            self.close_connection = True
            return
        tls = self.connection if isinstance(self.connection, ssl.SSLSocket) else None
        origin = f"http{'s' if tls else ''}://{self.headers['Host']}".removesuffix(":443")
        target = self.path.removeprefix(origin)
        has_certificate = bool(tls and tls.getpeercert())
        request = Request(self.command, origin, target, self.headers, has_certificate, self._body())
        host = self.server.hosts.get(urlsplit(origin).hostname or "")
        response = host(request) if host else Response(502)
        self.server.requests.append((request, response.status))
        self._send(response)

    do_HEAD = do_POST = do_GET  # noqa: N815

    def _body(self) -> bytes:
        if "Transfer-Encoding" not in self.headers:
            return self.rfile.read(int(self.headers.get("Content-Length", 0)))
        body = b""
        while size := int(self.rfile.readline(), 16):
            body += self.rfile.read(size + 2)[:-2]
        self.rfile.readline()
        return body

    def _send(self, response: Response) -> None:
        body, headers = response.body, response.headers
        if "Transfer-Encoding" in headers:
            body = b"%x\r\n%b\r\n0\r\n\r\n" % (len(body), body)
        elif response.status != 304:
            headers = {"Content-Length": str(len(body)), **headers}
        self.send_response(response.status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, format: str, *args: Any) -> None:  # noqa: A002
        pass
