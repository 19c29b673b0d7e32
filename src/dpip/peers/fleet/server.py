"""The application on the peer port: greetings, and pieces of content by hash.

    GET  /fleet/v1/hello            the node's ID; in a cluster also the members that it knows
    HEAD /fleet/v1/content/PREFIX   `dpip-holding: STAGE BYTES`
    GET  /fleet/v1/content/PREFIX   the same, with a piece from `dpip-offset` on
    GET  /fleet/v1/stored/PREFIX    the prefixes of the stored files of that file's project

Everything else, and everything that a caller may not have, is an empty 404. No request makes the
node ask upstream.
"""

from __future__ import annotations

import asyncio
import contextlib
import hmac
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, BinaryIO, Protocol

import msgspec

from dpip.errors import DpipError
from dpip.peers.fleet.client import CONTENT, HELLO, STORED, Hello
from dpip.peers.fleet.members import MAX_MEMBERS
from dpip.peers.fleet.rules import PREFIX_LENGTH, Stage, proof
from dpip.simple.server.asgi import header, send_file, send_whole

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable
    from pathlib import Path

    from dpip.ipfs.disk.archive_store import StoredArchive
    from dpip.peers.fleet.members import Membership
    from dpip.simple.server.asgi import Headers, Receive, Scope, Send

MIN_PIECE = 2**20
MAX_PIECE = 2**23
PAUSES = (0.01, 0.02, 0.04, 0.08, 0.1, 0.1, 0.15)
"""Seconds between checks while a request waits for a piece."""


@dataclass(slots=True)
class SharedContent:
    """A page or a growing file, which peers can read from `path` while `is_shared` allows it."""

    key: str
    path: Path
    is_shared: Callable[[], Awaitable[bool]]
    stage: Stage = Stage.FOLLOWING
    askers: set[str] = field(default_factory=set)
    """IDs of the nodes that asked for it during this node's last search for a source."""

    def available(self) -> int:
        """Return the bytes that peers can have: the last one only after the hash is verified."""
        try:
            size = self.path.stat().st_size
        except OSError:
            return 0
        return size if self.stage is Stage.COMPLETE else max(0, size - 1)


class SharedArchives(Protocol):
    """The stored archives that members of the fleet may have."""

    async def find(self, prefix: str, is_known: Callable[[str], bool]) -> tuple[str, int] | None:
        """Return hash and size of an archive whose hash has a prefix and satisfies `is_known`."""
        ...

    async def siblings(self, prefix: str, is_known: Callable[[str], bool]) -> list[str]:
        """Return the hashes of the archives of the project that lists such a file."""
        ...

    async def open(self, sha256: str) -> StoredArchive | None:
        """Return an archive that `find` has returned."""
        ...


class FleetApplication:
    """Answers the members of a fleet. `contents` is by the prefix of the key."""

    def __init__(
        self,
        members: Membership,
        contents: dict[str, SharedContent],
        archives: SharedArchives,
        *,
        admits: Callable[[Scope], bool],
        lists_members: bool,
    ) -> None:
        self._members = members
        self._contents = contents
        self._archives = archives
        self._admits = admits
        self._lists_members = lists_members
        self._listing = asyncio.Lock()

    async def __call__(self, scope: Scope, _receive: Receive, send: Send) -> None:
        """Answer one request."""
        path = scope["path"] if self._admits(scope) else ""
        if path == HELLO:
            await self._hello(scope, send)
        elif path[:-PREFIX_LENGTH] == STORED:
            await self._stored(scope, send)
        elif path[:-PREFIX_LENGTH] != CONTENT or not await self._content(scope, send):
            await send_whole(send, 404, [(b"content-length", b"0")])

    async def _hello(self, scope: Scope, send: Send) -> None:
        members = self._members
        members.add(scope["client"][0], _number(scope, b"dpip-port"), header(scope, b"dpip-id"))
        # Candidates too: otherwise two nodes that start together would miss each other.
        known = members.known.values() if self._lists_members else ()
        listed = [(one.address, one.port) for one in known if one.id or not one.failures]
        body = msgspec.json.encode(Hello(members.id, members.port, listed))
        await send_whole(send, 200, [(b"content-length", b"%d" % len(body))], body)

    async def _stored(self, scope: Scope, send: Send) -> None:
        prefix = scope["path"][-PREFIX_LENGTH:]
        # One at a time: with all threads busy, the node would take its own delay for an outage.
        async with self._listing:
            keys = await self._archives.siblings(prefix, partial(_is_known, scope))
        body = " ".join(key[:PREFIX_LENGTH] for key in keys).encode()
        await send_whole(send, 200 if body else 404, [(b"content-length", b"%d" % len(body))], body)

    async def _content(self, scope: Scope, send: Send) -> bool:
        prefix, is_known = scope["path"][-PREFIX_LENGTH:], partial(_is_known, scope)
        content = self._contents.get(prefix)
        if content is not None and is_known(content.key) and await content.is_shared():
            if scope["method"] == "GET":
                await self._wait_for_piece(content, _number(scope, b"dpip-offset"))
            elif len(content.askers) < MAX_MEMBERS:
                content.askers.add((header(scope, b"dpip-id") or "")[:PREFIX_LENGTH])
            if prefix in self._contents:
                await _send_content(scope, send, content)
                return True
        found = await self._archives.find(prefix, is_known)
        return found is not None and await self._send_archive(scope, send, *found)

    async def _wait_for_piece(self, content: SharedContent, offset: int) -> None:
        for pause in PAUSES:
            has_ended = content.key[:PREFIX_LENGTH] not in self._contents
            has_piece = content.available() >= offset + MIN_PIECE
            if has_ended or has_piece or content.stage is Stage.COMPLETE:
                return
            await asyncio.sleep(pause)

    async def _send_archive(self, scope: Scope, send: Send, sha256: str, size: int) -> bool:
        if scope["method"] == "HEAD":
            await send_whole(send, 200, _headers(Stage.COMPLETE, size, 0))
            return True
        file = None
        with contextlib.suppress(DpipError, OSError):
            archive = await self._archives.open(sha256)
            file = archive.open() if archive else None
        if file is None or archive is None:
            return False
        with file:
            is_local = archive.path is not None
            await _send_piece(scope, send, file, (Stage.COMPLETE, archive.size), is_local=is_local)
        return True


def _is_known(scope: Scope, key: str) -> bool:
    """Return whether a request proves that its sender knows a key."""
    given = header(scope, b"dpip-proof") or ""
    return hmac.compare_digest(given.encode(), proof(key, scope["server"][0]).encode())


async def _send_content(scope: Scope, send: Send, content: SharedContent) -> None:
    try:
        file = content.path.open("rb")
    except OSError:
        await send_whole(send, 200, _headers(content.stage, 0, 0))
        return
    with file:
        await _send_piece(scope, send, file, (content.stage, content.available()), is_local=True)


async def _send_piece(
    scope: Scope, send: Send, file: BinaryIO, holding: tuple[Stage, int], *, is_local: bool
) -> None:
    offset = _number(scope, b"dpip-offset")
    count = min(holding[1] - offset, MAX_PIECE) if scope["method"] == "GET" else 0
    if count <= 0:
        await send_whole(send, 200, _headers(*holding, 0))
        return
    await send({"type": "http.response.start", "status": 200, "headers": _headers(*holding, count)})
    await send_file(send, file, offset, count, is_local=is_local)


def _headers(stage: Stage, available: int, length: int) -> Headers:
    return [
        (b"dpip-holding", f"{stage} {available}".encode()),
        (b"content-length", b"%d" % length),
        (b"cache-control", b"no-store"),
    ]


def _number(scope: Scope, name: bytes) -> int:
    text = (header(scope, name) or "")[:18]
    return int(text) if text.isascii() and text.isdigit() else 0
