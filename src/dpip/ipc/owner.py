"""The owner's key, and the credentials for reading private packages that are derived from it.

Whoever can read `owner.key` in the home is the owner. The key itself is never sent; its HMACs are:

- the owner's token, which dpip's commands send to a node that has proved to be theirs
  (`base/http/node_proof.py`);
- the reader's token, which `dpip setup` gives to plain pip and uv;
- a ticket, which `dpip node open` puts into a link to the node's page, and which works once;
- a session, the cookie that a client gets for a ticket.

The last three only allow reading private packages, because they leak easily: tools trust whoever
listens on a port, browsers send a cookie to every port of a host, and other users can see a link in
the browser's command line. The owner's token also lets the node use the owner's credentials.

`dpip team open` gets a ticket for a member. It has the hash of the member's token, and its session
counts only for as long as that token is valid.

The admin API, which changes things, takes a fifth one, valid for one process of the node.
"""

from __future__ import annotations

import hmac
import os
import threading
import time
from typing import TYPE_CHECKING

from dpip.base.http.node_proof import OWNER_PREFIX
from dpip.base.system.files import create, rename_new, sync
from dpip.home import Home

if TYPE_CHECKING:
    from collections.abc import Callable
    from pathlib import Path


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
            import logging  # noqa: PLC0415 - slow, and each install imports this module

            log = logging.getLogger(__name__)
            # On a full or read-only disk the node works, but other processes do not have this key.
            log.warning("cannot create the owner's key in %s: %s", home, error.strerror or error)
            self._key = os.urandom(_KEY_SIZE)
        # The node compares each request of a proxy with these, several times.
        self._token = OWNER_PREFIX + self._sign("owner")
        self._reader_token = "dpip-read-" + self._sign("token")
        self._clock = clock
        self._started = clock()
        self._used: dict[str, float] = {}
        self._redeeming = threading.Lock()

    def token(self) -> str:
        """Return the owner's token, which is always the same."""
        return self._token

    def reader_token(self) -> str:
        """Return the reader's token, which is always the same."""
        return self._reader_token

    def is_token(self, secret: str) -> bool:
        """Return whether a secret is the owner's token."""
        return hmac.compare_digest(secret.encode(), self.token().encode())

    def may_read(self, secret: str) -> bool:
        """Return whether a secret is one of the two tokens."""
        is_reader = hmac.compare_digest(secret.encode(), self.reader_token().encode())
        return is_reader or self.is_token(secret)

    def admin_token(self, pid: int, started: str) -> str:
        """Return the token for the admin API of the node with this process ID and start time."""
        return "dpip-admin-" + self._sign(f"admin.{pid}.{started}")

    def ticket(self, member: str = "") -> str:
        """Return a new ticket: for the owner, or for the `member` whose token has this hash."""
        return self._issue("link", LINK_TIME, member)

    def redeem(self, ticket: str) -> str | None:
        """Return a new session for a ticket; None if that is invalid, expired or was used."""
        expiry = self._expiry("link", ticket)
        is_valid = expiry > 0 and self._is_first_use(ticket, issued=expiry - LINK_TIME)
        return self._issue("session", SESSION_TIME, member_in(ticket)) if is_valid else None

    def cookie_name(self, port: int) -> str:
        """Return the name of a session's cookie. Browsers share cookies between ports."""
        return f"dpip-{port}"

    def is_session(self, cookie: str) -> bool:
        """Return whether a cookie is a session, of the owner or a member, that has not expired."""
        return self._expiry("session", cookie) > 0

    def _is_first_use(self, ticket: str, issued: float) -> bool:
        # Which tickets were used is forgotten at a restart, so older ones are refused.
        with self._redeeming:
            is_new = issued >= self._started - 1 and ticket not in self._used
            # Any member can have tickets made, so the expired ones must not pile up.
            oldest = self._clock() - 2 * LINK_TIME
            self._used = {used: at for used, at in self._used.items() if at > oldest}
            self._used[ticket] = issued
        return is_new

    def _issue(self, purpose: str, seconds: float, member: str) -> str:
        """Return `EXPIRY.NONCE.SIGNATURE`, or `EXPIRY.NONCE.MEMBER.SIGNATURE`."""
        stem = f"{self._clock() + seconds:.0f}.{os.urandom(8).hex()}"
        stem += f".{member}" if member else ""
        return f"{stem}.{self._signature(purpose, stem)}"

    def _signature(self, purpose: str, stem: str) -> str:
        # With another purpose, a server of an earlier release cannot take a member for the owner.
        whose = "member " if stem.count(".") > 1 else ""
        return self._sign_for_browser(f"{whose}{purpose}.{stem}")

    def _expiry(self, purpose: str, text: str) -> float:
        """Return when something issued expires, in seconds since 1970; 0 if it is not valid."""
        stem, _, signature = text.rpartition(".")
        expected = self._signature(purpose, stem)
        if not hmac.compare_digest(signature.encode(), expected.encode()):
            return 0.0
        expiry = float(stem.partition(".")[0])
        return expiry if expiry > self._clock() else 0.0

    def _sign_for_browser(self, text: str) -> str:
        return self._sign(text)

    def _sign(self, text: str) -> str:
        return hmac.digest(self._key, text.encode(), "sha256").hex()


def member_in(ticket_or_session: str) -> str:
    """Return the hash of the token for which either was made; "" if it is the owner's."""
    return "".join(ticket_or_session.split(".")[2:-1])


def _read_or_make(path: Path) -> bytes:
    """Read or create a key file. If several processes create it at once, the first wins."""
    for _ in range(3):
        try:
            secret = path.read_bytes()
            if len(secret) == _KEY_SIZE:
                return secret
            # Incomplete after a crash. A new key only ends sessions.
            path.unlink(missing_ok=True)
        except FileNotFoundError:
            pass
        made, temporary = os.urandom(_KEY_SIZE), path.with_suffix(f".{os.urandom(8).hex()}")
        file = create(temporary, 0o600)
        try:
            with file:
                file.write(made)
                file.flush()
                sync(file.fileno())
            rename_new(temporary, path)
        except FileExistsError:
            continue
        finally:
            temporary.unlink(missing_ok=True)
        return made
    raise FileExistsError(f"cannot read {path}")


def with_token(url: str, secret: str) -> str:
    """Return the URL of a node with a token as its credentials."""
    return url.replace("://", f"://__token__:{secret}@", 1)
