"""Generates small wheels and sdists as Python packaging tools do."""

from __future__ import annotations

import gzip
import hashlib
import io
import tarfile
import tracemalloc
import zipfile
from collections.abc import Callable, Mapping

from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.recipes import content
from dpip.ipfs.recipes.exporter import rebuild
from dpip.ipfs.recipes.importer import take_apart
from dpip.ipfs.recipes.parallel import threads

Files = Mapping[str, bytes]


def stop_tracing() -> None:
    """Stop tracemalloc once the threads that work on archives have ended.

    They finish their members after an archive was refused. Python 3.11 can crash if tracing
    stops while zlib allocates memory in another thread.
    """
    threads().shutdown()
    threads.cache_clear()
    tracemalloc.stop()


def text(seed: int, size: int = 20_000) -> bytes:
    """Return compressible bytes that differ by seed."""
    words = [hashlib.sha256(b"%d/%d" % (seed, n)).hexdigest()[:7] for n in range(40)]
    out, state = bytearray(), seed + 1
    while len(out) < size:
        state = (state * 1103515245 + 12345) % 2**31
        out += " ".join(words[(state >> shift) % 40] for shift in (3, 7, 11, 15)).encode() + b"\n"
    return bytes(out[:size])


PACKAGE: Files = {
    "demo/__init__.py": b'__version__ = "1.0"\n',
    "demo/data/table.txt": text(1),
    "demo/data/empty": b"",
    "demo/big.txt": text(2, 300_000),
    "demo-1.0.dist-info/METADATA": b"Metadata-Version: 2.4\nName: demo\nVersion: 1.0\n",
    "demo-1.0.dist-info/RECORD": text(3, 500),
}


def wheel(
    files: Files = PACKAGE,
    *,
    level: int = 6,
    year: int = 2025,
    change: Callable[[zipfile.ZipInfo], None] = lambda info: None,
) -> bytes:
    """Return a zip of `files`."""
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED, compresslevel=level) as archive:
        for name, data in files.items():
            info = zipfile.ZipInfo(name, (year, 6, 1, 12, 30, 2))
            info.compress_type = zipfile.ZIP_DEFLATED
            info.external_attr = 0o100644 << 16
            change(info)
            archive.writestr(info, data, compresslevel=level)
    return out.getvalue()


def sdist(
    files: Files = PACKAGE, *, level: int = 9, mtime: float = 1_750_000_000.25, form: int = 2
) -> bytes:
    """Return a tar.gz of `files` under one directory; `form` is tarfile's (2: pax)."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=form) as archive:
        top = tarfile.TarInfo("demo-1.0")
        top.type, top.mode = tarfile.DIRTYPE, 0o755
        archive.addfile(top)
        for name, data in files.items():
            info = tarfile.TarInfo(f"demo-1.0/{name}")
            info.size, info.mtime, info.uname = len(data), mtime, "builder"
            archive.addfile(info, io.BytesIO(data))
    packed = io.BytesIO()
    with gzip.GzipFile("demo-1.0.tar", "wb", level, packed, mtime=1_750_000_000) as wrapped:
        wrapped.write(out.getvalue())
    return packed.getvalue()


def import_into(store: MemoryBlockstore, archive: bytes) -> CID:
    """Import an archive into `store`."""
    return take_apart(memoryview(archive), lambda block: store.put([block]))


def rebuilt(store: MemoryBlockstore, imported: CID) -> bytes:
    """Return the archive rebuilt from `store`."""
    out = io.BytesIO()
    rebuild(store.get, imported, out.write)
    return out.getvalue()


def compressed_members(store: MemoryBlockstore, recipe: CID) -> list[str]:
    """Return the members of a recipe whose streams no encoder reproduces."""
    return [path for path, _ in content.walk(store.get, recipe) if path.endswith("!deflate")]


def round_trip(archive: bytes) -> tuple[MemoryBlockstore, CID]:
    """Import an archive and check that it is rebuilt byte for byte."""
    store = MemoryBlockstore()
    imported = import_into(store, archive)
    assert rebuilt(store, imported) == archive
    return store, imported
