"""The parsers in `ipfs/` with valid samples, for the fuzzer in `tests/attacks/fuzzing/`."""

from __future__ import annotations

import bz2
import contextlib
import io
import lzma
from functools import partial

from tests.archives import crafted, made
from tests.ipfs.stores import multihashes
from tests.lib.fuzzing import Reader

from dpip.archives import gzips, tars, zips
from dpip.archives.inflate import Budget, DecompressedStream
from dpip.ipfs import car, ipns, multibase, varint
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID, DAG_PB
from dpip.ipfs.codecs import dagcbor, dagpb
from dpip.ipfs.disk import frames
from dpip.ipfs.errors import IpfsError
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.recipes import exporter, importer, plan
from dpip.ipfs.unixfs import nodes as unixfs
from dpip.ipfs.unixfs.directory import Directory
from dpip.ipfs.unixfs.importer import FileHasher, Profile

_reader = partial(Reader, errors=(IpfsError,))


def readers() -> list[Reader]:
    """Return all parsers with valid samples."""
    store = MemoryBlockstore()
    hasher = FileHasher(Profile(chunker="size-100", max_links=3), lambda block: store.put([block]))
    hasher.update(bytes(range(256)) * 8)
    hasher.finish()
    directory = Directory(store)
    for number in range(40):
        directory.set(f"entry-{number}", CID.of(b"%d" % number), 5)
    directory.write()
    blocks = [store.get(CID.v1(DAG_PB, one)) for one in multihashes(store)]
    nodes = [block for block in blocks if _is_node(block)]
    value = {"a": [1, -2, None, True], "b": {"c": b"bytes", "d": CID.of(b"x")}, "e": "text"}
    cbor = dagcbor.encode(value)
    some = [Block(CID.of(data), data) for data in (b"one", b"two" * 500, b"")]
    cars = b"".join(car.write([some[0].cid], some))
    key = PrivateKey.from_seed(bytes(32))
    record = ipns.create(key, "/ipfs/bafkqaaa", sequence=3, expires=2**62).raw
    small = {"demo/a.py": b"a = 1\n" * 60, "demo/b.txt": made.text(3, 3000)}
    wheel, sdist = made.wheel(small), made.sdist(small)
    tar = bytes(gzips.read(memoryview(sdist), Budget.of_archive(len(sdist))).content)
    zipped = [make(small) for make in {**crafted.HONEST, **crafted.LYING}.values()]
    return [
        _reader(
            "varint", [varint.encode(n) for n in (0, 300, 2**63)], lambda b: varint.decode(b, 0)
        ),
        _reader("cid", [some[0].cid.raw, CID.parse("bafkqaaa").raw], CID.from_bytes),
        _reader("multibase", [b"bafkqaaa", b"zabc", b"k51q", b"f0102"], _multibase),
        _reader("dag-pb", nodes, dagpb.decode),
        _reader("unixfs", nodes, lambda b: unixfs.read(CID.of(b, DAG_PB), b)),
        _reader("dag-cbor", [cbor], dagcbor.decode),
        _reader("car", [cars], lambda b: list(car.read(io.BytesIO(b)))),
        _reader("ipns", [record], lambda b: ipns.verify(b, key.name, 0)),
        _reader("key", [key.to_protobuf()], PrivateKey.from_protobuf),
        _reader("frame", [frames.encode(some)], frames.blocks),
        _reader("pack", [frames.encode(some) * 3], lambda b: list(frames.scan(memoryview(b)))),
        _reader(
            "plan",
            [plan.encode(plan.Row(b"head" * 9, 1, 0, b"", 1)) * 3],
            lambda b: list(plan.decode(b)),
        ),
        _reader("zip layout", [wheel], lambda b: zips.read(memoryview(b))),
        _reader("tar layout", [tar], lambda b: tars.read(memoryview(b))),
        _reader("gzip", [sdist], lambda b: gzips.read(memoryview(b), Budget.of_archive(len(b)))),
        _reader("wheel", [wheel], _there_and_back),
        _reader("sdist", [sdist], _there_and_back),
        _reader("zip members", zipped, _zip_members),
        _reader("tar members", [tar, sdist, bz2.compress(tar), lzma.compress(tar)], _tar_members),
        _recipe("recipe", wheel),
        _recipe("recipe of a tar", sdist),
    ]


def _is_node(block: bytes) -> bool:
    try:
        dagpb.decode(block)
    except IpfsError:
        return False
    return True


def _multibase(data: bytes) -> bytes:
    return multibase.decode(data.decode("latin-1"))


def _there_and_back(data: bytes) -> None:
    """Import an archive and check that it is rebuilt."""
    store = MemoryBlockstore()
    found = importer.take_apart(memoryview(data), lambda block: store.put([block]))
    out = bytearray()
    exporter.rebuild(store.get, found, out.extend)
    assert out == data


def _zip_members(data: bytes) -> None:
    """Read all members of an untrusted zip file."""

    def steps() -> zips.Steps[None]:
        directory = yield from zips.read_directory(len(data))
        yield from zips.read_members(directory)
        for entry in directory.entries:
            yield from zips.read_content(directory, entry, 2**24)

    zips.run(steps(), lambda at, count: data[at : at + count])


def _tar_members(data: bytes) -> None:
    """Read every member of a tar, compressed or not, from front to back."""
    plain = DecompressedStream(io.BytesIO(data).read, Budget(2**28))
    while head := tars.read_head(plain.read):
        tars.head_name(head)
        plain.skip(tars.content_size(head))


def _recipe(name: str, archive: bytes) -> Reader:
    """Return a function that rebuilds an archive after replacing a block of its recipe."""
    apart: list[Block] = []
    root = importer.take_apart(memoryview(archive), apart.append)

    def read(data: bytes) -> None:
        for victim in apart[-6:]:
            store = MemoryBlockstore([*apart, Block(victim.cid, data)])
            with contextlib.suppress(IpfsError):
                exporter.rebuild(store.get, root, len)

    return _reader(name, [block.data for block in apart[-6:]], read)
