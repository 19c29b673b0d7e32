"""The zip parser accepts valid archives and rejects ambiguous ones."""

from __future__ import annotations

import io

import pytest
from tests.archives import made
from tests.archives.crafted import HONEST, LYING

from dpip.archives import InvalidArchive, zips
from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.recipes.exporter import rebuild
from dpip.ipfs.recipes.importer import take_apart

FILES = {"a.py": b"a = 1\n" * 9, "b/c.py": b"c = 2\n"}


def contents(size: int) -> zips.Steps[dict[str, bytes]]:
    """Read all members, checking every header."""
    directory = yield from zips.read_directory(size)
    yield from zips.read_members(directory)
    found = {}
    for entry in directory.entries:
        found[entry.name] = yield from zips.read_content(directory, entry, 10**6)
    return found


def read(data: bytes) -> dict[str, bytes]:
    return zips.run(contents(len(data)), lambda at, count: data[at : at + count])


@pytest.mark.parametrize("kind", HONEST)
def test_valid_archives_are_accepted(kind: str) -> None:
    found = read(HONEST[kind](FILES))
    assert {name: found[name] for name in FILES} == FILES


@pytest.mark.parametrize("kind", LYING)
def test_ambiguous_archives_are_rejected(kind: str) -> None:
    with pytest.raises(InvalidArchive):
        read(LYING[kind](FILES))


@pytest.mark.parametrize("kind", [*HONEST, *LYING])
def test_archive_is_rebuilt_or_rejected(kind: str) -> None:
    data = (HONEST | LYING)[kind](FILES)
    store, out = MemoryBlockstore(), io.BytesIO()
    try:
        recipe = take_apart(memoryview(data), lambda block: store.put([block]))
    except InvalidArchive:
        return
    rebuild(store.get, recipe, out.write)
    assert out.getvalue() == data


def test_a_directory_that_is_too_large_is_not_read() -> None:
    data = bytearray(made.wheel({"a": b""}))
    end = data.rindex(b"PK\5\6")
    data[end + 8 : end + 12] = b"\xff\xff" * 2
    asked = []

    def piece(at: int, count: int) -> bytes:
        asked.append(count)
        return bytes(data[at : at + count])

    with pytest.raises(InvalidArchive):
        zips.run(zips.read_directory(len(data)), piece)
    assert sum(asked) <= 2 * len(data)
