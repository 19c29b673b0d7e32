"""The fuzzer's reader for uploaded wheels and sdists."""

from __future__ import annotations

import contextlib
import gzip
from pathlib import Path

from tests.ipfs import fuzz
from tests.lib.wheels import Archive

from dpip.simple.archive_metadata import DistributionInvalid, read_distribution


def reader(made: Archive, folder: Path) -> fuzz.Reader:
    """Return a function that uploads an archive. A tar is modified before it is compressed."""
    path, is_tar = folder / "content", made.filename.endswith(".gz")
    content = gzip.decompress(made.content) if is_tar else made.content

    def read(data: bytes) -> None:
        path.write_bytes(gzip.compress(data, 0) if is_tar else data)
        with contextlib.suppress(DistributionInvalid):
            read_distribution(path, made.filename)

    return fuzz.Reader(made.filename, [content], read)
