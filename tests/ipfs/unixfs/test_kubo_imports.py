"""Files and directories get the same CIDs as with `ipfs add`."""

from __future__ import annotations

import hashlib
import io
import json
from typing import TYPE_CHECKING

import pytest
from tests.ipfs.kubo import daemon as scratch
from tests.lib import programs

from dpip.ipfs import car
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.codecs.dagpb import Link
from dpip.ipfs.unixfs import files, nodes
from dpip.ipfs.unixfs.directory import Directory
from dpip.ipfs.unixfs.importer import UNIXFS_V1_2025, FileHasher, Profile, UnixfsFile

if TYPE_CHECKING:
    from pathlib import Path

    from tests.ipfs.kubo.daemon import Kubo

pytestmark = pytest.mark.full

KUBO_OPTIONS = {
    "cid_version": 1,
    "chunker": "size-1048576",
    "raw_leaves": True,
    "max_file_links": 1024,
}
CHUNKERS = ["size-1000", "size-65536", "rabin", "rabin-30000", "rabin-16-4096-16384"]
MiB = 1 << 20


def content(size: int) -> bytes:
    return hashlib.shake_128(b"content").digest(size)


def add(data: bytes, chosen: Profile, store: MemoryBlockstore | None = None) -> UnixfsFile:
    sink = None if store is None else lambda block: store.put([block])
    hasher = FileHasher(chosen, sink)
    for at in range(0, len(data), MiB):
        hasher.update(data[at : at + MiB])
    return hasher.finish()


SIZES = [0, 1, 262144, 262145, MiB, MiB + 1, 3 * MiB + 5]
SIZES += [174 * 262144, 174 * 262144 + 1, 100 * 10**6]


@pytest.mark.parametrize("size", SIZES)
def test_files(kubo: Kubo, size: int) -> None:
    data = content(size)
    expected = kubo.add(data, only_hash=True, **KUBO_OPTIONS)
    assert str(add(data, UNIXFS_V1_2025).cid) == expected


@pytest.mark.parametrize("text", CHUNKERS)
@pytest.mark.parametrize("zeros", [False, True])
def test_chunkers(kubo: Kubo, text: str, zeros: bool) -> None:
    data = content(2 * MiB) + bytes(MiB) if zeros else content(3 * MiB + 1)
    expected = kubo.add(data, only_hash=True, cid_version=1, raw_leaves=True, chunker=text)
    assert str(add(data, Profile(text, max_links=174)).cid) == expected


def test_trickle_layout(kubo: Kubo) -> None:
    """With 3 links, a node of depth 1, 2, 3 and 4 is full at 3, 15, 75 and 375 leaves."""
    ours = Profile("size-32", max_links=3, trickle=True)
    theirs = KUBO_OPTIONS | {"chunker": "size-32", "max_file_links": 3}
    for size in (0, 1, *(32 * count + more for count in (3, 15, 75, 375) for more in (0, 1))):
        store, data = MemoryBlockstore(), content(size)
        file = add(data, ours, store)
        assert str(file.cid) == kubo.add(data, only_hash=True, trickle=True, **theirs)
        assert b"".join(files.read(store, file.cid)) == data


@pytest.mark.parametrize("text", CHUNKERS)
def test_chunkers_over_100_megabytes(kubo: Kubo, text: str) -> None:
    data = content(100 * 10**6)
    expected = kubo.add(data, only_hash=True, cid_version=1, raw_leaves=True, chunker=text)
    assert str(add(data, Profile(chunker=text, max_links=174)).cid) == expected


def names(count: int, length: int = 12) -> list[str]:
    return [hashlib.sha256(str(n).encode()).hexdigest()[:length] for n in range(count)]


def test_directories_at_the_sharding_limit(tmp_path: Path) -> None:
    kubo = scratch.create(programs.require("kubo"), tmp_path / "repo")
    kubo.run("config", "profile", "apply", "unixfs-v1-2025")
    (tmp_path / "files").mkdir()
    limit = largest_plain_directory()
    for count in (limit, limit + 1):
        for entry in names(count):
            (tmp_path / "files" / entry).write_bytes(b"x")
        added = kubo.run("add", "-r", "-Q", "--pin=false", str(tmp_path / "files"))
        assert str(directory_of(count).cid) == added.decode().strip()


def largest_plain_directory() -> int:
    """Return how many entries fit before the directory is sharded, by its root's Data."""
    low, high = 1, 10_000
    while low + 1 < high:
        middle = (low + high) // 2
        store = MemoryBlockstore()
        root = directory_of(middle, store)
        plain = nodes.read(root.cid, store.get(root.cid)).kind is nodes.Kind.DIRECTORY
        low, high = (middle, high) if plain else (low, middle)
    return low


def directory_of(count: int, store: MemoryBlockstore | None = None) -> Link:
    directory = Directory(MemoryBlockstore() if store is None else store)
    file = add(b"x", UNIXFS_V1_2025)
    for entry in names(count):
        directory.set(entry, file.cid, file.tsize)
    return directory.write()


def test_our_cars_are_imported_and_theirs_are_read(kubo: Kubo) -> None:
    store = MemoryBlockstore()
    file = add(content(300_000), Profile(chunker="size-10000"), store)
    blocks = [Block(leaf.cid, store.get(leaf.cid)) for leaf in file.leaves]
    stream = b"".join(car.write([file.cid], [*blocks, *file.nodes]))
    answer = json.loads(kubo.rpc("dag/import", body=stream).splitlines()[0])
    assert answer["Root"]["Cid"]["/"] == str(file.cid)
    assert kubo.rpc("cat", str(file.cid)) == content(300_000)

    theirs = kubo.rpc("dag/export", str(file.cid))
    reader = car.read(io.BytesIO(theirs))
    assert reader.roots == (file.cid,)
    assert {block.cid for block in reader} == {leaf.cid for leaf in file.leaves} | {
        CID.parse(str(node.cid)) for node in file.nodes
    }
