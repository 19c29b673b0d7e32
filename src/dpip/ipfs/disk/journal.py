"""Journal of archives and pins (JSON lines), from which a lost index can be rebuilt.

Packs contain blocks but not archives and pins, so these are written here before they are committed
to the index. A rebuild also applies a line whose commit has failed, and so completes that change.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dpip.base.packages.hashes import is_sha256
from dpip.base.system.files import sync

from ..cid import CID
from ..errors import InvalidArgument, InvalidCid
from .index import store_errors

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path


class Added(msgspec.Struct, tag="archive", tag_field="is", omit_defaults=True):
    """An archive was added. CIDs are text."""

    sha256: str
    filename: str
    size: int
    root: str
    profile: str
    recipe: str | None = None


class Aliased(msgspec.Struct, tag="alias", tag_field="is"):
    """An archive got a further layout."""

    sha256: str
    cid: str


class Removed(msgspec.Struct, tag="removed", tag_field="is"):
    """An archive was removed."""

    sha256: str


class Pinned(msgspec.Struct, tag="pin", tag_field="is"):
    """A root was pinned."""

    cid: str
    name: str


class Unpinned(msgspec.Struct, tag="unpin", tag_field="is"):
    """A pin was removed; all pins of the root if there is no name."""

    cid: str | None
    name: str | None


Line = Added | Aliased | Removed | Pinned | Unpinned
_decoder = msgspec.json.Decoder(Line)


class Journal:
    """Journal of a store. Only written inside a write transaction of the index."""

    def __init__(self, path: Path) -> None:
        self._path = path

    def write(self, *lines: Line) -> None:
        """Append lines and sync the disk."""
        # The newline before each line terminates an incomplete line after a crash.
        text = b"".join(b"\n" + msgspec.json.encode(line) for line in lines) + b"\n"
        with store_errors(self._path), self._path.open("ab") as file:
            file.write(text)
            file.flush()
            sync(file.fileno())

    def size(self) -> int:
        """Return the size of the file in bytes."""
        with store_errors(self._path):
            return self._path.stat().st_size if self._path.exists() else 0

    def read(self) -> Iterator[Line]:
        """Yield all lines except incomplete and damaged ones."""
        if not self._path.exists():
            return
        with self._path.open("rb") as file:
            for line in file:
                try:
                    decoded = _decoder.decode(line)
                    _check(decoded)
                except (msgspec.MsgspecError, UnicodeError, InvalidCid, InvalidArgument):
                    continue
                yield decoded


def _check(line: Line) -> None:
    """Raise InvalidCid or InvalidArgument for valid JSON in which a value is damaged."""
    fields = msgspec.structs.asdict(line)
    for name in ("cid", "root", "profile", "recipe"):
        if fields.get(name) is not None:
            CID.parse(fields[name])
    if "sha256" in fields and not is_sha256(fields["sha256"]):
        raise InvalidArgument("not a SHA-256")
