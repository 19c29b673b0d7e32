"""Homes with uploads, made without a node, and the accidents that happen to them."""

from __future__ import annotations

import sqlite3
import tempfile
from contextlib import closing
from pathlib import Path
from typing import BinaryIO

import pytest
from tests.lib.wheels import Archive, wheel

from dpip.base.system.files import open_shared
from dpip.features.private.changes import add_upload
from dpip.store.archives.content_store import open_archives
from dpip.store.databases import Databases

ACME = wheel("acme", "1.0")
LAMP = wheel("lamp", "1.0")


def add_uploads(home: Path, *archives: Archive) -> Path:
    with Databases(home) as databases, tempfile.TemporaryDirectory() as folder:
        for archive in archives:
            path = Path(folder, archive.filename)
            path.write_bytes(archive.content)
            project = archive.filename.partition("-")[0]
            add_upload(databases, str(path), project, archive.filename, archive.sha256)
    return home


def add_to_cache(home: Path, archive: Archive) -> None:
    store = open_archives(home)
    (store.scratch / "new").write_bytes(archive.content)
    store.put(store.scratch / "new", archive.sha256, archive.filename)


def file_of(home: Path, archive: Archive) -> Path:
    (path,) = home.rglob(archive.filename)
    return path


def flip_a_bit(path: Path, offset: int = 100) -> None:
    content = bytearray(path.read_bytes())
    content[offset] ^= 1
    path.write_bytes(content)


def make_unreadable(monkeypatch: pytest.MonkeyPatch, sha256: str, error: OSError) -> None:
    """Let a stored archive fail to open, which no mode of its file does for root."""

    def refusing(path: Path) -> BinaryIO:
        if sha256 in path.parts:
            raise error
        return open_shared(path)

    for module in ("dpip.archives.store", "dpip.ipfs.disk.archives"):
        monkeypatch.setattr(f"{module}.open_shared", refusing)


def erase_page_with(database: Path, text: bytes) -> None:
    """Overwrite the last page of an SQLite file that has this text with zeros."""
    with closing(sqlite3.connect(database)) as connection:
        connection.execute("VACUUM")  # Unused space may have an old copy of the text.
        (page_size,) = connection.execute("PRAGMA page_size").fetchone()
    with database.open("rb+") as file:
        file.seek(file.read().rindex(text) // page_size * page_size)
        file.write(bytes(page_size))
