"""DEFLATE encoders that reproduce the compressed streams of archives.

The DEFLATE standard defines how to read a stream, not how to write one, so the output depends on
the program and level. A recipe names the encoder of each stream. Nearly all archives made by Python
can be reproduced with zlib at level 6 (wheels) or 9 (sdists). GNU gzip finds the same matches as
zlib but splits blocks differently, so large `.gz` files need that program. Some Python builds
(Fedora, Windows) use zlib-ng. Streams of other encoders, such as Rust's, are stored compressed.

An encoder is used only if it reproduced the stream when the archive was imported, and a rebuilt
archive is valid only if its SHA-256 is right. `probe` detects that an encoder on this machine has
changed.
"""

from __future__ import annotations

import functools
import hashlib
import subprocess
import zlib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from dpip.base.system.programs import find_program

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator


PIECE = 2**18
GZIP_HEADER, GZIP_TRAILER = 10, 8
GZIP_MAX = 256 * 2**20
"""Maximum size of data for the gzip program, in bytes."""


@dataclass(frozen=True, slots=True)
class Encoder:
    """Writes raw DEFLATE streams. The output must always be the same for the same data.

    `family` is "zlib", the library that Python uses; "zlib-ng", which finds other matches; or
    "gnu-gzip", the program on this machine.
    """

    family: str
    level: int
    memory: int = 8
    strategy: int = zlib.Z_DEFAULT_STRATEGY

    @property
    def name(self) -> str:
        """Name in recipes, such as "zlib:9"; with memory level and strategy if they are unusual."""
        extra = f":{self.memory}:{self.strategy}" if (self.memory, self.strategy) != (8, 0) else ""
        return f"{self.family}:{self.level}{extra}"

    def encode(self, content: memoryview) -> Iterator[bytes]:
        """Yield the stream in pieces, so that a comparison can stop at the first difference."""
        if self.family == "gnu-gzip":
            yield from _run_gzip(self.level, content)
            return
        new: Callable[..., Any] = zlib.compressobj
        if self.family == "zlib-ng":
            from zlib_ng import zlib_ng  # noqa: PLC0415 - slow, rarely needed

            new = zlib_ng.compressobj
        deflater = new(self.level, zlib.DEFLATED, -zlib.MAX_WBITS, self.memory, self.strategy)
        for at in range(0, len(content), PIECE):
            if piece := deflater.compress(content[at : at + PIECE]):
                yield piece
        yield deflater.flush()


def _run_gzip(level: int, content: memoryview) -> Iterator[bytes]:
    """Yield the compressed stream of `content`, or nothing if GNU gzip is not installed."""
    program = _gnu_gzip()
    if program is None or len(content) > GZIP_MAX:
        return
    command = [program, f"-{level}", "--no-name", "--stdout"]
    done = subprocess.run(command, input=content, capture_output=True, check=False)
    if done.returncode == 0:
        yield done.stdout[GZIP_HEADER:-GZIP_TRAILER]


@functools.cache
def _gnu_gzip() -> str | None:
    program = find_program("gzip")
    if program is None:
        return None
    version = subprocess.run([program, "--version"], capture_output=True, text=True, check=False)
    # The gzip of macOS and busybox are other programs with other output.
    return program if "Free Software Foundation" in version.stdout else None


LEVELS = (6, 9, 1, 2, 3, 4, 5, 7, 8)
ZLIB = tuple(Encoder("zlib", level) for level in LEVELS)
ZLIB_NG = tuple(Encoder("zlib-ng", level) for level in (9, 6))
UNUSUAL = tuple(Encoder("zlib", *how) for how in ((6, 9), (9, 9), (9, 8, zlib.Z_FILTERED), (0,)))
GNU_GZIP = tuple(Encoder("gnu-gzip", level) for level in (6, 9, 1))
ALL = {one.name: one for one in (*ZLIB, *ZLIB_NG, *UNUSUAL, *GNU_GZIP)}
"""All encoders by name."""


@functools.cache
def probe(name: str) -> bytes:
    """Return 16 bytes that change if the output of an encoder on this machine changes."""
    encoder = ALL.get(name)
    if encoder is None:
        return b""
    return hashlib.sha256(b"".join(encoder.encode(memoryview(_sample())))).digest()[:16]


@functools.cache
def _sample() -> bytes:
    """Return 500 kB of test data: text with noise, then three letters in random order."""
    words = [hashlib.sha256(bytes([n])).hexdigest()[: 3 + n % 9].encode() for n in range(200)]
    state, out = 1, bytearray()
    while len(out) < 400_000:
        state = (state * 1103515245 + 12345) & 0x7FFFFFFF
        out += words[(state >> 8) % 200 if state & 0x70 else (state >> 8) % 20] + b" "
        if state % 61 == 0:
            out += state.to_bytes(4, "big")
    for _ in range(100_000):
        state = (state * 1103515245 + 12345) & 0x7FFFFFFF
        out.append(97 + (state >> 12) % 3)
    return bytes(out)


# Search for the encoder that reproduces a stream. Output is compared piece by piece, so most wrong
# encoders are rejected after 256 KiB. The encoder of the previous stream is tried first, so a
# search usually takes one compression.


GNU_BLOCK = 64 * 1024
"""Size in bytes below which GNU gzip and zlib split blocks in the same way."""


PROBE, ENOUGH = 2**20, 4096
"""Data to compress for a quick check, and bytes of the stream that must be equal."""


class Search:
    """Finds encoders. Remembers the last match for each kind of stream.

    Use one object for one archive, or for archives from the same producer. Thread-safe.
    """

    def __init__(self) -> None:
        self._last: dict[tuple[str, bool], Encoder] = {}

    def find(self, content: memoryview, stream: memoryview, kind: str) -> Encoder | None:
        """Return the encoder that compresses `content` to exactly `stream`, or None.

        `kind` is the container of the stream, "zip" or "gzip".
        """
        large = len(content) >= GNU_BLOCK
        for encoder in self._candidates(kind, large=large):
            if reproduces(encoder, content, stream):
                self._last[kind, large] = encoder
                return encoder
        return None

    def is_promising(self, content: memoryview, stream: memoryview, kind: str) -> bool:
        """Return whether an encoder reproduces the start of the deflate `stream` from `content`.

        Fast and nearly always right. The `kind` of archive decides which encoders are tried.
        """
        return any(
            _begins(encoder, content, stream)
            for encoder in self._candidates(kind, large=len(content) >= GNU_BLOCK)
        )

    def _candidates(self, kind: str, *, large: bool) -> Iterator[Encoder]:
        last = self._last.get((kind, large))
        if last is not None:
            yield last
        usual: Iterable[Encoder] = ZLIB
        if kind == "gzip" and large:
            usual = (*ZLIB[:2], *GNU_GZIP, *ZLIB[2:])
        for encoder in (*usual, *ZLIB_NG, *UNUSUAL):
            if encoder is not last:
                yield encoder


def reproduces(encoder: Encoder, content: memoryview, stream: memoryview) -> bool:
    """Return whether the encoder compresses `content` to exactly `stream`."""
    at = 0
    for piece in encoder.encode(content):
        if bytes(stream[at : at + len(piece)]) != piece:
            return False
        at += len(piece)
    return at == len(stream)


def _begins(encoder: Encoder, content: memoryview, stream: memoryview) -> bool:
    """Return whether the encoder reproduces the start of `stream`."""
    # External programs write nothing before they have read all data, so they only get a part.
    sample = content[:PROBE] if encoder in GNU_GZIP else content
    written = bytearray()
    for piece in encoder.encode(sample):
        written += piece
        if len(written) >= ENOUGH:
            break
    return bool(written) and written[:ENOUGH] == bytes(stream[:ENOUGH])
