"""Finds a file on a page by its name or its key, in a time that does not grow with the page.

A resolver asks for the metadata of one file on each of a hundred pages. Decoded, these pages would
take 1.5 kB for each file. An index takes a tenth of that: it keeps the entries in small compressed
chunks, and decodes only the chunk that has the file.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from typing import TYPE_CHECKING

import msgspec
import zstandard

from dpip.simple.codecs import file_key, file_keys
from dpip.simple.model import File
from dpip.store.catalog.file_records import key_prefix

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

CHUNK = 16
"""Files that are compressed together."""
_decoder = msgspec.json.Decoder(list[File])


class PageIndex:
    """The files of one page. `size` is about the bytes that it takes. Thread-safe."""

    def __init__(self, files: Sequence[File]) -> None:
        compress = zstandard.ZstdCompressor(level=1).compress
        chunks = (files[start : start + CHUNK] for start in range(0, len(files), CHUNK))
        # The copy frees the spare room that the compressor leaves in its result.
        self._chunks = [bytes(memoryview(compress(msgspec.json.encode(x)))) for x in chunks]
        self._by_name = _Positions([hash(file.filename) for file in files])
        self._by_key = _Positions(list(map(key_prefix, file_keys(files))))
        self.size = sum(map(len, self._chunks)) + self._by_name.size + self._by_key.size

    def named(self, filename: str) -> list[File]:
        """Return the files with a name, in the order of the page."""
        files = self._files_near(self._by_name.find(hash(filename)))
        return [file for file in files if file.filename == filename]

    def with_key(self, start: str) -> list[File]:
        """Return the files whose key begins with `start`, which has at least its `key_prefix`."""
        files = self._files_near(self._by_key.find(key_prefix(start)))
        return [file for file in files if file_key(file).startswith(start)]

    def _files_near(self, positions: Sequence[int]) -> Iterator[File]:
        for chunk in sorted({position // CHUNK for position in positions}):
            yield from _decoder.decode(zstandard.decompress(self._chunks[chunk]))


class _Positions:
    """Finds where a list has a number, with a tenth of the memory of a dictionary."""

    def __init__(self, numbers: list[int]) -> None:
        self._numbers = array("q", sorted(numbers))
        self._positions = array("q", sorted(range(len(numbers)), key=numbers.__getitem__))
        self.size = 2 * self._numbers.itemsize * len(numbers)

    def find(self, number: int) -> Sequence[int]:
        first, end = bisect_left(self._numbers, number), bisect_right(self._numbers, number)
        return self._positions[first:end]
