"""A file over ranges streams them, and goes on where one has broken off."""

from __future__ import annotations

import io
import random
from collections.abc import Iterator

from dpip.archives import MIN_READ, RangeReader

CONTENT, PIECE = random.Random(1).randbytes(10 * MIN_READ), 4096


def test_a_download_takes_only_what_its_client_has_read() -> None:
    requests, sent = [], []

    def read(start: int, stop: int) -> Iterator[bytes]:
        requests.append(start)
        # The connection is cut after a while.
        for offset in range(start, min(stop, start + 6 * MIN_READ), PIECE):
            sent.append(offset)
            yield CONTENT[offset : offset + PIECE]

    with io.BufferedReader(RangeReader(read, len(CONTENT))) as file:
        beginning = b"".join(file.read(MIN_READ) for _ in range(3))
        assert max(sent) < 3 * MIN_READ
        assert beginning + file.read() == CONTENT
        assert requests == [0, MIN_READ, 7 * MIN_READ]
        file.seek(5)
        assert file.read(3) == CONTENT[5:8]
