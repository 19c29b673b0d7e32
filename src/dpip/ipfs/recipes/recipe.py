"""Recipe: a UnixFS directory from which an archive can be rebuilt byte for byte.

    about.json   format, size and SHA-256 of the archive, names of the encoders
    members/     the files in the archive; see the suffixes below
    plan         one row for each member, in archive order (see `plan`)
    times        the times that are not in the rows, in the same order

Everything is plain UnixFS, so any IPFS client can list, download and pin it.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from dpip.archives import tars

from ..errors import InvalidArchive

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
