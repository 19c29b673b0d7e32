"""Buffer for data of unknown length: in memory if small, otherwise in a temporary file.

Members of archives can have any size. Their data is collected and returned as one buffer,
with limited memory use.
"""

from __future__ import annotations

import mmap
import tempfile
from itertools import chain
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable

IN_MEMORY = 2 * 2**20
"""Maximum size of data in memory, in bytes."""


def join_pieces(pieces: Iterable[bytes]) -> memoryview:
    """Join all pieces in one read-only buffer."""
    rest, first, size = iter(pieces), [], 0
    for piece in rest:
        first.append(piece)
        size += len(piece)
        if size > IN_MEMORY:
            return _mapped(chain(first, rest))
    return memoryview(b"".join(first))


def _mapped(pieces: Iterable[bytes]) -> memoryview:
    # The mapping stays valid after the file is closed.
    with tempfile.TemporaryFile() as file:
        file.writelines(pieces)
        file.flush()
        return memoryview(mmap.mmap(file.fileno(), 0, access=mmap.ACCESS_READ))
