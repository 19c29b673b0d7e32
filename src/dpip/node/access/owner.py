"""The owner's key, and the credentials for reading private packages that are derived from it.

Whoever can read `owner.key` in the home is the owner. The key itself is never sent; its HMACs are:

- a token, with which dpip and the package tools that it starts read from the home's own node;
- a ticket, which `dpip open` puts into a link to the node's page, and which works once;
- a session, the cookie that a client gets for a ticket.

They allow reading only, because they leak more easily than a key: browsers send a cookie to every
port of a host, and other users can see a link in the browser's command line.

The admin API, which changes things, takes a fourth one. It goes from a command straight to the
node, never to a tool or a browser, and is valid for that one process of the node.
"""

from __future__ import annotations

import hmac
import logging
import os
import secrets
import sys
import time
from ipaddress import IPv6Address, ip_address
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from dpip.home import Home
from dpip.node.access.access_control import is_reader_address
from dpip.node.process import this_process
from dpip.simple.server.asgi import header, send_whole

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.settings import Settings
    from dpip.simple.server.asgi import Receive, Scope, Send


log = logging.getLogger(__name__)
LINK_TIME = 60.0
"""Seconds until a ticket expires."""
SESSION_TIME = 12 * 3600.0
"""Seconds until a session expires."""
_KEY_SIZE = 32


class Owner:
    """Makes and checks the credentials of the owner of a home."""

    def __init__(self, home: Path, clock: Callable[[], float] = time.time) -> None:
        """Read the home's key, or create one."""
        try:
            self._key = _read_or_make(Home(home).owner_key)
        except OSError as error:
            # On a full or read-only disk the node works, but other processes do not have this key.
            log.warning("cannot create the owner's key in %s: %s", home, error.strerror or error)
            self._key = secrets.token_bytes(_KEY_SIZE)
        self._clock = clock
        self._started = clock()
        self._used: set[str] = set()

    def token(self) -> str:
        """Return the token, which is always the same."""
        return "dpip-read-" + self._sign("token")

    def is_token(self, secret: str) -> bool:
        """Return whether a secret is that token."""
        return hmac.compare_digest(secret.encode(), self.token().encode())

    def admin_token(self, pid: int, started: str) -> str:
        """Return the token for the admin API of the node with this process ID and start time."""
        return "dpip-admin-" + self._sign(f"admin.{pid}.{started}")

    def ticket(self) -> str:
        """Return a new ticket."""
        return self._issue("link", LINK_TIME)

    def redeem(self, ticket: str) -> str | None:
        """Return a new session for a ticket; None if that is invalid, expired or was used."""
        # Which tickets were used is forgotten at a restart, so older ones are refused.
        issued = self._expiry("link", ticket) - LINK_TIME
        if issued < self._started - 1 or ticket in self._used:
            return None
        self._used.add(ticket)
        return self._issue("session", SESSION_TIME)

    def is_session(self, cookie: str) -> bool:
        """Return whether a cookie is a session that has not expired."""
        return self._expiry("session", cookie) > 0

    def _issue(self, purpose: str, seconds: float) -> str:
        """Return `EXPIRY.NONCE.SIGNATURE`."""
        stem = f"{self._clock() + seconds:.0f}.{secrets.token_hex(8)}"
        return f"{stem}.{self._sign(f'{purpose}.{stem}')}"

    def _expiry(self, purpose: str, text: str) -> float:
        """Return when something issued expires, in seconds since 1970; 0 if it is not valid."""
        stem, _, signature = text.rpartition(".")
        expected = self._sign(f"{purpose}.{stem}")
        if not hmac.compare_digest(signature.encode(), expected.encode()):
            return 0.0
        expiry = float(stem.partition(".")[0])
        return expiry if expiry > self._clock() else 0.0

    def _sign(self, text: str) -> str:
        return hmac.digest(self._key, text.encode(), "sha256").hex()


def _read_or_make(path: Path) -> bytes:
    """Read or create a key file. If several processes create it at once, the first wins."""
    for _ in range(3):
        try:
            found = path.read_bytes()
            if len(found) == _KEY_SIZE:
                return found
            # Incomplete after a crash. A new key only ends sessions.
            path.unlink(missing_ok=True)
        except FileNotFoundError:
            pass
        made, temporary = (
            secrets.token_bytes(_KEY_SIZE),
            path.with_suffix("." + secrets.token_hex(8)),
        )
        descriptor = os.open(temporary, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
        try:
            with os.fdopen(descriptor, "wb") as file:
                file.write(made)
                file.flush()
                os.fsync(file.fileno())
            os.link(temporary, path)
        except FileExistsError:
            continue
        finally:
            temporary.unlink()
        return made
    raise FileExistsError(f"cannot read {path}")


def readable_url(settings: Settings, url: str) -> str:
    """Return the URL of the home's node, with a token if reading requires one."""
    parts = urlsplit(url)
    if is_reader_address(settings.private_readers, parts.hostname or ""):
        return url
    token = Owner(settings.home).token()
    return parts._replace(netloc=f"__token__:{token}@{parts.netloc}").geturl()


class OpenPage:
    """`GET /open?TICKET`: start a session and redirect to the node's web page."""

    def __init__(self, owner: Owner) -> None:
        self._owner = owner

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        # Package tools wait for the import of this module.
        import asyncio

        del receive
        # Another user may see the link in the browser's command line, and open it first.
        user = await asyncio.to_thread(user_of, scope)
        is_ours = user in {None, 0} or user == os.getuid()
        ticket = scope["query_string"].decode("latin-1")
        cookie = self._owner.redeem(ticket) if is_ours else None
        headers = [(b"content-length", b"0"), (b"cache-control", b"no-store")]
        headers.append((b"referrer-policy", b"no-referrer"))
        if cookie is None:
            text = b"This link has expired or was already used. Run `dpip open` again.\n"
            headers[0] = (b"content-length", b"%d" % len(text))
            headers.append((b"content-type", b"text/plain; charset=utf-8"))
            await send_whole(send, 403, headers, text)
            return
        name = cookie_name(scope)
        value = f"{name}={cookie}; Path=/; HttpOnly; SameSite=Strict; Max-Age={SESSION_TIME:.0f}"
        headers += [(b"set-cookie", value.encode()), (b"location", b"/")]
        await send_whole(send, 303, headers)


def cookie_name(scope: Scope) -> str:
    """Return the cookie's name, with the port: browsers share cookies between ports."""
    server = scope.get("server") or ("", 0)
    return f"dpip-{server[1]}"


def has_session(owner: Owner, scope: Scope) -> bool:
    """Return whether a request has the cookie of a session that has not expired."""
    name = cookie_name(scope).encode()
    for key, value in scope["headers"]:
        if key == b"cookie":
            for part in value.split(b";"):
                given, _, cookie = part.strip().partition(b"=")
                if given == name and owner.is_session(cookie.decode("latin-1")):
                    return True
    return False


def is_owner(owner: Owner, scope: Scope) -> bool:
    """Return whether a request has the owner's token or session."""
    return has_token(owner, scope) or has_session(owner, scope)


def has_token(owner: Owner, scope: Scope) -> bool:
    """Return whether a request has the owner's token. A browser's cookie reaches all ports."""
    from dpip.simple.server.upload import token_from_header

    secret = token_from_header(header(scope, b"authorization") or "")
    return secret is not None and owner.is_token(secret)


def is_admin(owner: Owner, scope: Scope) -> bool:
    """Return whether a request has the admin token for this process."""
    expected = f"Bearer {owner.admin_token(*this_process())}"
    return hmac.compare_digest((header(scope, b"authorization") or "").encode(), expected.encode())


_TABLES = (Path("/proc/net/tcp"), Path("/proc/net/tcp6"))


def user_of(scope: Scope) -> int | None:
    """Return the ID of the user who sent a request; None for other machines and systems."""
    # The tables have a row for each socket, with its own address in column 1, the remote address
    # in 2 and the user in 7. This looks for the client's socket.
    ends: list[Any] = [scope.get("client"), scope.get("server")]
    if None in ends:
        return None
    for table in _TABLES:
        try:
            wanted = [_format_address(*end[:2], wide=table.name == "tcp6") for end in ends]
            rows = table.read_text().splitlines()
        except (OSError, ValueError):
            continue
        for row in rows:
            fields = row.split()
            if fields[1:3] == wanted:
                return int(fields[7])
    return None


def _format_address(host: str, port: int, *, wide: bool) -> str:
    """Format an address as in the tables: hexadecimal, in 32-bit words of native byte order.

    The IPv6 table (`wide`) has IPv4 connections of IPv6 sockets too. Raises ValueError for an IPv6
    address in the IPv4 table.
    """
    address = ip_address(host.partition("%")[0])
    if isinstance(address, IPv6Address):
        address = address.ipv4_mapped or address
    if wide and address.version == 4:
        address = IPv6Address(f"::ffff:{address}")
    if not wide and address.version == 6:
        raise ValueError(host)
    packed = address.packed
    words = (packed[at : at + 4] for at in range(0, len(packed), 4))
    return "".join(f"{int.from_bytes(word, sys.byteorder):08X}" for word in words) + f":{port:04X}"
