"""Rebuilds archives from their recipes and verifies the SHA-256.

Streams are compressed in several threads, in advance of the member that is being written.
"""

from __future__ import annotations

import hashlib
import struct
import zlib
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from dpip.archives import gzips, tars, zips
from dpip.archives.inflate import Budget
from dpip.archives.spool import join_pieces

from ..budget import BLOCKS, SIZE, WalkBudget
from ..errors import ContentMismatch, InvalidArchive, Unavailable
from ..unixfs import nodes
from . import content, encoders, plan, recipe
from .parallel import in_order

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from ..cid import CID
    from .content import Get

MAX_ABOUT = 2**20
COST_OF_MEMBER = 128
"""Bytes that each member adds to its size in the budget, because empty ones take memory too."""


@dataclass(frozen=True, slots=True)
class _Item:
    """A row of the plan with its times."""

    row: plan.Row
    times: bytes
    gzip_header: bytes


def read_about(get: Get, cid: CID) -> recipe.RecipeInfo:
    """Return a recipe's description of its archive. Raises as `rebuild` does."""
    get = partial(WalkBudget().read, get)
    text = _limited(content.read(get, _parts(get, cid)[recipe.ABOUT]), Budget(MAX_ABOUT))
    return recipe.decode(b"".join(text))


def rebuild(
    get: Get, cid: CID, write: Callable[[bytes], object], *, size: int | None = None
) -> recipe.RecipeInfo:
    """Write the archive of a recipe and return its description.

    A recipe can come from an untrusted peer, so reading, memory and output are limited by the
    archive's size.

    Args:
        get: Returns the data of a block for its CID. It is called from several threads.
        write: Gets the archive piece by piece. That is valid only if this function returns.
        size: The archive's size in bytes, if it is known. Otherwise the recipe can claim any.

    Raises:
        NotFound: A block is missing.
        Unavailable: An encoder is missing.
        ContentMismatch: The result is wrong.
        InvalidArchive: The recipe is invalid.
        LimitExceeded: It has far more blocks than an archive of that size needs.
    """
    about = read_about(get, cid)
    if size not in {None, about.size}:
        raise ContentMismatch(f"the recipe is for an archive of {about.size} bytes, not {size}")
    digest, written = hashlib.sha256(), 0
    try:
        for piece in _Rebuild(get, about, _parts(get, cid)).pieces():
            written += len(piece)
            if written > about.size:
                raise ContentMismatch(f"rebuilt archive is longer than {about.size} bytes")
            digest.update(piece)
            write(piece)
    except (struct.error, ValueError, IndexError) as error:
        raise InvalidArchive(f"invalid recipe {cid}: {error}") from None
    if digest.hexdigest() != about.sha256:
        raise ContentMismatch(f"the rebuilt archive does not have the SHA-256 {about.sha256}")
    return about


def _parts(get: Get, cid: CID) -> dict[str, CID]:
    entry = nodes.read(cid, get(cid))
    parts = {link.name: link.cid for link in entry.links}
    if not {recipe.ABOUT, recipe.MEMBERS, recipe.PLAN, recipe.TIMES} <= parts.keys():
        raise InvalidArchive(f"{cid} is not a recipe")
    return parts


def _limited(pieces: Iterable[bytes], budget: Budget) -> Iterator[bytes]:
    for piece in pieces:
        budget.spend(len(piece))
        yield piece


class _Rebuild:
    def __init__(self, get: Get, about: recipe.RecipeInfo, parts: dict[str, CID]) -> None:
        self._about = about
        self._budget = Budget.of_recipe(about.size)
        # A tar.gz of empty files comes closest to these limits: each member takes about ten bytes
        # there, and a block and a link of sixty bytes here.
        walk = WalkBudget(BLOCKS + about.size // 4, SIZE + 16 * about.size)
        self._get = get = partial(walk.read, get)
        self._members: dict[str, CID] = {}
        for path, member in content.walk(get, parts[recipe.MEMBERS]):
            self._budget.spend(len(path) + COST_OF_MEMBER)
            self._members[path] = member
        self._rows = plan.decode(self._gather(content.read(get, parts[recipe.PLAN])))
        self._times, self._at = self._gather(content.read(get, parts[recipe.TIMES])), 0

    def _gather(self, pieces: Iterable[bytes]) -> memoryview:
        """Join pieces in one buffer, within the budget."""
        return join_pieces(_limited(pieces, self._budget))

    def pieces(self) -> Iterator[bytes]:
        if self._about.format == recipe.ZIP:
            return self._zip()
        if self._about.format == recipe.TAR_GZ:
            return self._tar_gz()
        raise InvalidArchive(f"recipe has the unknown format {self._about.format!r}")

    def _zip(self) -> Iterator[bytes]:
        position, records, directory = 0, 0, []
        items = self._items(lambda _: zips.TIME_SIZE)
        for item, stream, crc, size in in_order(self._zip_member, items):
            row, sums = item.row, (crc, len(stream), size)
            if row.verbatim:
                local, central = zips.place_head(row.head, position)
            else:
                local, central = zips.fill_head(row.head, item.times, sums, position)
            for piece in (local, stream, zips.descriptor(zips.DESCRIPTORS[row.after], *sums)):
                position += len(piece)
                yield bytes(piece)
            directory.append(central)
            records += len(central)
            if position + records > self._about.size:
                raise ContentMismatch(f"rebuilt archive is longer than {self._about.size} bytes")
        joined = b"".join(directory)
        yield joined
        end = bytes.fromhex(self._about.end)
        yield zips.fill_end(end, len(directory), len(joined), position)

    def _zip_member(self, item: _Item) -> tuple[_Item, memoryview, int, int]:
        """Return a member with its stream, and the checksum and size of its content."""
        name = zips.head_name(item.row.head)
        if name.endswith("/"):
            return item, memoryview(b""), 0, 0
        if item.row.is_compressed:
            return item, self._read(name + recipe.COMPRESSED), *zips.head_sums(item.row.head)
        data = stream = self._content(name, item)
        if item.row.encoder != plan.PLAIN:
            stream = self._gather(self._encoder(item.row.encoder).encode(data))
        return item, stream, zlib.crc32(data), len(data)

    def _tar_gz(self) -> Iterator[bytes]:
        tar = self._gather(self._tar())
        yield bytes.fromhex(self._about.gzip)
        yield from self._encoder(self._about.encoder).encode(tar)
        yield gzips.trailer(tar)

    def _tar(self) -> Iterator[bytes]:
        for item, data in in_order(self._tar_member, self._items(tars.time_size)):
            row = item.row
            yield row.head if row.verbatim else tars.fill_head(row.head, item.times, len(data))
            yield bytes(data)
            yield bytes(-len(data) % tars.BLOCK)
        yield bytes(self._about.zeros)

    def _tar_member(self, item: _Item) -> tuple[_Item, memoryview]:
        if not tars.is_file(item.row.head):
            return item, memoryview(b"")
        return item, self._content(tars.head_name(item.row.head), item)

    def _items(self, time_size: Callable[[bytes], int]) -> Iterator[_Item]:
        for row in self._rows:
            self._budget.spend(len(row.head) + len(row.gzip_header) + COST_OF_MEMBER)
            times = b"" if row.verbatim else self._take(time_size(row.head))
            header = bytearray(row.gzip_header)
            if row.inner:
                header[gzips.TIME] = self._take(4)
            yield _Item(row, times, bytes(header))

    def _take(self, count: int) -> bytes:
        self._at += count
        return bytes(self._times[self._at - count : self._at])

    def _content(self, name: str, item: _Item) -> memoryview:
        """Return a member's content. A gzip file is compressed again."""
        if not item.row.inner:
            return self._read(name)
        data = self._read(name + recipe.GUNZIPPED)
        encoder = self._encoder(item.row.inner)
        return self._gather((item.gzip_header, *encoder.encode(data), gzips.trailer(data)))

    def _read(self, path: str) -> memoryview:
        if path not in self._members:
            raise InvalidArchive(f"recipe has no member {path!r}")
        return self._gather(content.read(self._get, self._members[path]))

    def _encoder(self, number: int) -> encoders.Encoder:
        names = self._about.encoders
        if not 1 <= number <= len(names):
            raise InvalidArchive("recipe refers to an unknown encoder number")
        encoder = encoders.ALL.get(names[number - 1])
        if encoder is None:
            raise Unavailable(f"encoder {names[number - 1]!r} is not available")
        return encoder
