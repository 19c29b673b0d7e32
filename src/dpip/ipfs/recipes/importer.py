"""Imports archives: stores their contents, and a recipe to rebuild them.

Members are processed in several threads, and their blocks are stored in archive order. Most of the
time is spent on finding the encoder of each stream. The results are cached by content and stream,
so the next release only pays for what has changed.
"""

from __future__ import annotations

import hashlib
import zlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from dpip.archives import gzips, tars, zips
from dpip.archives.inflate import Budget, inflate
from dpip.archives.spool import IN_MEMORY

from ..codecs import dagpb
from ..errors import InvalidArchive
from ..unixfs import nodes
from . import content, plan, recipe
from .encoders import Search
from .parallel import in_order, threads

if TYPE_CHECKING:
    from collections.abc import Callable

    from ..blockstore import Block, Sink
    from ..cid import CID
    from ..unixfs.importer import UnixfsFile
    from .content import Tree


class KnownEncoders(Protocol):
    """The names of encoders, by a hash of content and stream. A dictionary will do."""

    def get(self, key: bytes, /) -> str | None:
        """Return the name, if it is known."""

    def __setitem__(self, key: bytes, encoder: str, /) -> None: ...


@dataclass(slots=True)
class _Stored:
    """A stored member, and how to reproduce its stream."""

    file: UnixfsFile
    blocks: list[Block]
    suffix: str = ""
    encoder: str = ""
    inner: str = ""
    gzip_header: bytes = b""


def take_apart(
    data: memoryview,
    sink: Sink,
    *,
    search: Search | None = None,
    proved: KnownEncoders | None = None,
) -> CID:
    """Store the contents of an archive in `sink` and return the CID of its recipe.

    `sink` is called from several threads. `proved` caches encoders between imports. Raises
    InvalidArchive if the archive cannot be stored as a recipe: it is neither zip nor tar.gz, its
    structure is unusual, or no encoder reproduces its stream. Some blocks may have been stored by
    then.
    """
    work = _Import(data, sink, search or Search(), {} if proved is None else proved)
    if bytes(data[:4]) == zips.LOCAL_MAGIC:
        return work.zip()
    if bytes(data[:3]) == gzips.MAGIC:
        return work.tar_gz()
    raise InvalidArchive("neither a zip nor a tar.gz")


class _Import:
    def __init__(self, data: memoryview, sink: Sink, search: Search, proved: KnownEncoders) -> None:
        self._data, self._sink, self._search, self._proved = data, sink, search, proved
        self._budget = Budget.of_archive(len(data))
        self._encoders: list[str] = []
        self._tree: Tree = {}
        self._rows: list[bytes] = []
        self._times: list[bytes] = []

    def zip(self) -> CID:
        layout = zips.read(self._data)
        files = [member for member in layout.members if not member.name.endswith("/")]
        stored = in_order(self._zip_member, files)
        for member in layout.members:
            is_file = not member.name.endswith("/")
            if not is_file and member.stream.start != member.stream.stop:
                raise InvalidArchive("zip directory has content")
            one = next(stored) if is_file else None
            if one is not None and one.suffix == recipe.COMPRESSED:
                # Its checksum and size cannot be calculated from what is stored.
                head, time = zips.whole_head(self._data, member), None
            else:
                head, time = zips.take_head(self._data, member)
            self._row(member.name, head, time, one, member.after)
        blank = zips.fill_end(layout.end, 0, 0, 0)
        return self._finish(recipe.ZIP, end=blank.hex())

    def tar_gz(self) -> CID:
        outer = gzips.read(self._data, self._budget)
        if not self._search.is_promising(outer.content, outer.stream, "gzip"):
            raise InvalidArchive("no encoder reproduces the compressed stream of this archive")
        proof = threads().submit(self._encoder_of, outer.content, outer.stream, "gzip")
        try:
            zeros = self._tar(outer.content)
        finally:
            encoder = proof.result()
        if not encoder:
            raise InvalidArchive("no encoder reproduces the compressed stream of this archive")
        number, header = self._number(encoder), outer.header.hex()
        return self._finish(recipe.TAR_GZ, gzip=header, zeros=zeros, encoder=number)

    def _tar(self, tar: memoryview) -> int:
        """Store the members of a tar; return the number of zero bytes at its end."""
        members, zeros = tars.read(tar)
        stored = in_order(self._store, (tar[one.content] for one in members if one.is_file))
        for member in members:
            size = member.content.stop - member.content.start
            head, times = tars.take_head(bytes(tar[member.head]), size)
            self._row(member.name, head, times, next(stored) if member.is_file else None)
        return zeros

    def _zip_member(self, member: zips.ZipMember) -> _Stored:
        stream = self._data[member.stream]
        if member.method == zips.STORED:
            self._budget.spend(len(stream))
            _check(stream, member)
            return self._store(stream)
        if member.method != zips.DEFLATED:
            return self._keep(stream, content.store_fixed, recipe.COMPRESSED)
        data, stream_size = inflate(stream, self._budget)
        if stream_size != len(stream):
            raise InvalidArchive("zip member has data after its stream")
        _check(data, member)
        encoder = self._encoder_of(data, stream, "zip")
        if not encoder:
            return self._keep(stream, content.store_fixed, recipe.COMPRESSED)
        stored = self._store(data)
        stored.encoder = encoder
        return stored

    def _store(self, data: memoryview) -> _Stored:
        """Store content. A gzip file is decompressed if its stream can be reproduced."""
        opened = self._open(data) if bytes(data[:3]) == gzips.MAGIC else None
        return opened or self._keep(data, content.store)

    def _open(self, data: memoryview) -> _Stored | None:
        try:
            inner = gzips.read(data, self._budget)
        except InvalidArchive:
            self._budget.spend(0)
            return None
        stored = self._keep(inner.content, content.store, recipe.GUNZIPPED)
        stored.inner = self._encoder_of(inner.content, inner.stream, "gzip")
        stored.gzip_header = inner.header
        return stored if stored.inner else None

    def _keep(
        self, data: memoryview, store: Callable[[memoryview, Sink], UnixfsFile], suffix: str = ""
    ) -> _Stored:
        """Store data. Small blocks wait for the member's turn, large ones go to the sink now."""
        blocks: list[Block] = []
        file = store(data, blocks.append if len(data) <= IN_MEMORY else self._sink)
        return _Stored(file, blocks, suffix)

    def _encoder_of(self, data: memoryview, stream: memoryview, kind: str) -> str:
        """Return the name of the encoder that reproduces `stream`, or an empty string."""
        digests = hashlib.sha256(data).digest() + hashlib.sha256(stream).digest()
        key = hashlib.sha256(digests).digest()[:16]
        if known := self._proved.get(key):
            return known
        encoder = self._search.find(data, stream, kind)
        if encoder is None:
            return ""
        self._proved[key] = encoder.name
        return encoder.name

    def _number(self, encoder: str) -> int:
        if not encoder:
            return plan.PLAIN
        if encoder not in self._encoders:
            self._encoders.append(encoder)
        return self._encoders.index(encoder) + 1

    def _row(
        self, name: str, head: bytes, times: bytes | None, one: _Stored | None, after: int = 0
    ) -> None:
        """Add a member: blocks, directory entry, row of the plan, times."""
        flags = (zips.DESCRIPTORS.index(after) << plan.AFTER_SHIFT) | (
            plan.VERBATIM if times is None else 0
        )
        if one is not None and one.suffix == recipe.COMPRESSED:
            flags |= plan.COMPRESSED
        self._times.append(times or b"")
        if one is None:
            self._rows.append(plan.encode(plan.Row(head, flags=flags)))
            return
        for block in one.blocks:
            self._sink(block)
        content.add_to_tree(self._tree, name + one.suffix, one.file)
        header = bytearray(one.gzip_header)
        if one.inner:
            self._times.append(bytes(header[gzips.TIME]))
            header[gzips.TIME] = bytes(4)
        row = plan.Row(
            head, self._number(one.encoder), self._number(one.inner), bytes(header), flags
        )
        self._rows.append(plan.encode(row))

    def _finish(self, kind: str, **rest: str | int) -> CID:
        about = recipe.RecipeInfo(
            kind, len(self._data), hashlib.sha256(self._data).hexdigest(),
            tuple(self._encoders), **rest,  # type: ignore[arg-type]
        )  # fmt: skip
        files = {
            recipe.ABOUT: content.store(memoryview(recipe.encode(about)), self._sink),
            recipe.PLAN: content.store(memoryview(b"".join(self._rows)), self._sink, content.FINE),
            recipe.TIMES: content.store(memoryview(b"".join(self._times)), self._sink),
        }
        members = content.store_tree(self._tree, self._sink)
        links = [dagpb.Link(file.cid, name, file.tsize) for name, file in files.items()]
        links.append(dagpb.Link(members.cid, recipe.MEMBERS, members.tsize))
        return nodes.write(nodes.DIRECTORY, links, self._sink).cid


def _check(data: memoryview, member: zips.ZipMember) -> None:
    if len(data) != member.content_size or zlib.crc32(data) != member.crc:
        raise InvalidArchive(f"zip member {member.name!r} does not match its header")
