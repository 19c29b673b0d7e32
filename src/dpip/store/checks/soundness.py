"""Whether a file is a complete, undamaged archive: by its hashes, or else by its format."""

from __future__ import annotations

import bz2
import codecs
import gzip
import hashlib
import lzma
import tarfile
import zipfile
from typing import TYPE_CHECKING

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.files.digest import hash_of
from dpip.base.packages.hashes import ALL_DIGITS
from dpip.ipfs.unixfs import FileHasher

if TYPE_CHECKING:
    from collections.abc import Callable
    from io import BufferedIOBase
    from pathlib import Path
    from typing import IO

    from dpip.archives import StoredArchive
    from dpip.store.catalog.file_records import FileRecord

PIECE = 2**20
LARGEST = 2**30
"""Unpacked bytes that are checked: somebody waits."""
_ZIP = b"PK\x03\x04"
_COMPRESSIONS: dict[bytes, Callable[[Path], BufferedIOBase]] = {
    b"\x1f\x8b": gzip.GzipFile,
    b"BZh": bz2.BZ2File,
    b"\xfd7zXZ\x00": lzma.LZMAFile,
    b"\x5d\x00\x00": lzma.LZMAFile,
}
"""How a compressed file is opened, by what it begins with."""


def hash_archive(archive: StoredArchive) -> tuple[str, str]:
    """Return the SHA-256 and the CID that a stored file has now. Raises OSError."""
    sha256, content = hashlib.sha256(), FileHasher()
    with archive.open() as file:
        while data := file.read(PIECE):
            content.update(data)
            sha256.update(data)
    return sha256.hexdigest(), str(content.finish().cid)


def is_sound(path: Path, filename: str) -> bool:
    """Return whether a file is an undamaged archive of the kind that its name promises.

    An index behind a login sends its login page in place of a file, with the status 200.
    """
    with path.open("rb") as file:
        begin = file.read(8)
    opener = next((each for mark, each in _COMPRESSIONS.items() if begin.startswith(mark)), None)
    try:
        if filename.endswith(".whl") or begin.startswith(_ZIP):
            _read_zip(path)
        elif opener is not None:
            # pip also goes by the content, and takes a zip file that is called .tar.gz.
            with opener(path) as stream:
                _read(stream, LARGEST)
        elif filename.endswith(ARCHIVE_SUFFIXES):
            return tarfile.is_tarfile(path)
        else:
            # A format that dpip does not know, such as that of an old installer for Windows.
            text = begin.removeprefix(codecs.BOM_UTF8).strip()
            return bool(text) and not text.startswith((b"<", b"{"))
    except Exception:  # noqa: BLE001 - each decompressor has errors of its own, and new ones come
        return False
    return True


def wrong_hash(path: Path, record: FileRecord) -> str | None:
    """Return the name of a hash besides SHA-256 that a file should have, but has not."""
    for word in record.other_hashes.split():
        name, _, expected = word.partition("=")
        if name in ALL_DIGITS and hash_of(path, name) != expected:
            return name
    return None


def _read_zip(path: Path) -> None:
    left = LARGEST
    with zipfile.ZipFile(path) as archive:
        for member in archive.infolist():
            with archive.open(member) as stream:
                left = _read(stream, left)


def _read(stream: IO[bytes] | BufferedIOBase, budget: int) -> int:
    """Read to the end, which is where a checksum is compared; return what is left of `budget`."""
    while budget > 0 and (data := stream.read(PIECE)):
        budget -= len(data)
    return budget
