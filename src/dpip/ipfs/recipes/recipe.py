"""Recipe: a UnixFS directory from which an archive can be rebuilt byte for byte.

    about.json   format, size and SHA-256 of the archive, names of the encoders
    members/     the files in the archive; see the suffixes below
    plan         one row for each member, in archive order (see `plan`)
    times        the times that are not in the rows, in the same order

Everything is plain UnixFS, so any IPFS client can list, download and pin it.
"""

from __future__ import annotations

import itertools
from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec

from ..archive import tars, zips
from ..errors import InvalidArchive
from ..unixfs.importer import file_of

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..unixfs.importer import UnixfsFile


ABOUT, MEMBERS, PLAN, TIMES = "about.json", "members", "plan", "times"
GUNZIPPED = "!gunzip"
"""Suffix in `members`: decompressed content of a gzip file."""
COMPRESSED = "!deflate"
"""Suffix in `members`: compressed stream that no encoder reproduces."""
ZIP, TAR_GZ = "zip", "tar.gz"


@dataclass(frozen=True, slots=True)
class RecipeInfo:
    """Description of an archive in its recipe.

    `end` is a zip's end record and `gzip` the gzip header of a tar.gz, both in hexadecimal. `zeros`
    is the number of zero bytes at the end of the tar, and `encoder` the encoder of its stream,
    counted from 1 as in the rows.
    """

    format: str
    size: int
    sha256: str
    encoders: tuple[str, ...]
    end: str = ""
    gzip: str = ""
    zeros: int = 0
    encoder: int = 0


def encode(about: RecipeInfo) -> bytes:
    """Encode `about.json`."""
    return msgspec.json.format(msgspec.json.encode(about), indent=1) + b"\n"


def decode(text: bytes) -> RecipeInfo:
    """Decode `about.json`. Raises InvalidArchive."""
    try:
        about = msgspec.json.decode(text, type=RecipeInfo)
        for digits in (about.sha256, about.end, about.gzip):
            bytes.fromhex(digits)
    except ValueError as error:
        raise InvalidArchive(f"damaged recipe: {error}") from None
    if about.size < 0 or not 0 <= about.zeros <= tars.MAX_END:
        raise InvalidArchive("damaged recipe: sizes out of range")
    return about


# Published file: the complete archive as a UnixFS file, for clients that do not know recipes.
# Leaves of a wheel end where the streams of its members do, and after 1 MiB, so that releases share
# unchanged members. Streams below 1 KiB have no leaf of their own. Other archives are split as in
# the profile `unixfs-v1-2025`.


LEAF = 2**20
SMALL = 2**10


def publish(data: zips.Sliceable) -> tuple[UnixfsFile, UnixfsFile]:
    """Return the published file, and the one that `ipfs add` creates, which is often the same.

    Nothing is stored.
    """
    profile = file_of(_leaves(data, (0, len(data))))
    edges = _edges(data)
    return (file_of(_leaves(data, edges)) if len(edges) > 2 else profile), profile


def _edges(data: zips.Sliceable) -> tuple[int, ...]:
    """Return the offsets at which leaves must start or end."""
    try:
        members = zips.read(data).members if bytes(data[:4]) == zips.LOCAL_MAGIC else ()
    except InvalidArchive:
        members = ()
    edges = {0, len(data)}
    for member in members:
        if member.stream.stop - member.stream.start >= SMALL:
            edges |= {member.stream.start, member.stream.stop}
    if members:
        edges.add(members[0].central.start)
    return tuple(sorted(edges))


def _leaves(data: zips.Sliceable, edges: tuple[int, ...]) -> Iterator[bytes | memoryview]:
    if edges[-1] == 0:
        yield b""
    for start, end in itertools.pairwise(edges):
        for at in range(start, end, LEAF):
            yield data[at : min(at + LEAF, end)]
