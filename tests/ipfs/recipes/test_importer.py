from __future__ import annotations

import gzip
import io
import random
import tarfile
import zipfile
import zlib

import pytest
from tests.archives import made
from tests.ipfs.stores import delete, multihashes
from zlib_ng import zlib_ng

from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import ContentMismatch, InvalidArchive, NotFound, Unavailable
from dpip.ipfs.recipes import content, recipe
from dpip.ipfs.recipes.exporter import read_about, rebuild
from dpip.ipfs.recipes.importer import take_apart


def members(store: MemoryBlockstore, cid: CID) -> dict[str, bytes]:
    found = content.walk(store.get, cid)
    return {path: b"".join(content.read(store.get, one)) for path, one in found}


def tree(store: MemoryBlockstore, cid: CID) -> dict[str, bytes]:
    everything = members(store, cid)
    prefix = recipe.MEMBERS + "/"
    return {path.removeprefix(prefix): data for path, data in everything.items() if "/" in path}


@pytest.mark.parametrize("level", range(1, 10))
def test_wheels_of_every_level_are_rebuilt(level: int) -> None:
    assert not made.compressed_members(*made.round_trip(made.wheel(level=level)))


@pytest.mark.process
@pytest.mark.parametrize("form", [tarfile.USTAR_FORMAT, tarfile.GNU_FORMAT, tarfile.PAX_FORMAT])
@pytest.mark.parametrize("level", [1, 6, 9])
def test_sdists_of_every_format_are_rebuilt(form: int, level: int) -> None:
    long = {**made.PACKAGE, "deep/" * 25 + "long-name.txt": b"long", "ünïcode.txt": b"u"}
    mtime = 1_750_000_000 if form != tarfile.PAX_FORMAT else 1_750_000_000.123456
    made.round_trip(made.sdist(long, form=form, level=level, mtime=mtime))


def test_members_are_an_ordinary_directory() -> None:
    store, imported = made.round_trip(made.wheel())
    assert tree(store, imported) == made.PACKAGE


def test_wheel_and_sdist_share_contents() -> None:
    store = MemoryBlockstore()
    made.import_into(store, made.wheel())
    before = sum(map(len, (store.get(CID(mh)) for mh in multihashes(store))))
    made.import_into(store, made.sdist())
    after = sum(map(len, (store.get(CID(mh)) for mh in multihashes(store))))
    assert after - before < 3000


def test_next_release_is_small_even_if_all_times_change() -> None:
    files = {f"demo/p{n % 20}/module_{n}.py": made.text(n, 3000) for n in range(400)}
    store = MemoryBlockstore()
    first = made.wheel(files, year=2024)
    made.import_into(store, first)
    before = set(multihashes(store))
    second = made.wheel({**files, "demo/p7/module_7.py": b"changed\n"}, year=2025)
    imported = made.import_into(store, second)
    assert made.rebuilt(store, imported) == second
    added = sum(store.size(CID(mh)) for mh in set(multihashes(store)) - before)
    assert added < len(second) * 0.06


def test_gzip_members_are_decompressed() -> None:
    inner = gzip.compress(made.text(5), 6, mtime=77)
    store, imported = made.round_trip(made.wheel({"data/model.json.gz": inner}))
    assert tree(store, imported) == {"data/model.json.gz!gunzip": made.text(5)}


def test_gzip_file_with_several_members_stays_compressed() -> None:
    double = gzip.compress(b"one") + gzip.compress(b"two")
    odd = {"two.gz": double, "cut.gz": gzip.compress(made.text(1))[:-3], "not.gz": b"\x1f\x8b\x08"}
    store, imported = made.round_trip(made.wheel(odd))
    assert tree(store, imported) == odd


def test_stream_of_unknown_encoder_is_stored_compressed() -> None:
    odd = _deflate_in_two_flushes(made.text(9))
    archive = _replace_stream(made.wheel({"a.txt": made.text(9)}), odd)
    store, imported = made.round_trip(archive)
    assert tree(store, imported) == {"a.txt!deflate": odd}


@pytest.mark.process
def test_tar_of_unknown_encoder_is_rejected() -> None:
    tar = gzip.decompress(made.sdist())
    odd = gzip.compress(b"", 9, mtime=0)[:10] + _deflate_in_two_flushes(tar)
    odd += gzip.compress(tar)[-8:]
    assert gzip.decompress(odd) == tar
    with pytest.raises(InvalidArchive, match="no encoder"):
        take_apart(memoryview(odd), lambda block: None)


def test_directories_stored_members_and_comments() -> None:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        archive.writestr("pkg/", b"")
        archive.writestr("pkg/stored.txt", made.text(4))
        archive.writestr("pkg/empty", b"")
        archive.comment = b"a comment"
    made.round_trip(out.getvalue())


def test_streamed_zips_with_descriptors() -> None:
    class Unseekable(io.BytesIO):
        def seekable(self) -> bool:
            return False

        def tell(self) -> int:
            raise OSError

    out = Unseekable()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED) as archive:
        for name, data in made.PACKAGE.items():
            archive.writestr(name, data)
    made.round_trip(out.getvalue())


def test_rebuild_reports_a_missing_block() -> None:
    store, imported = made.round_trip(made.wheel())
    for multihash in list(multihashes(store)):
        data = store.get(CID(multihash))
        delete(store, [CID(multihash)])
        with pytest.raises(NotFound):
            made.rebuilt(store, imported)
        store.put([Block(CID(multihash), data)])


def test_rebuild_detects_a_changed_encoder(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    from dpip.ipfs.recipes import encoders

    store, imported = made.round_trip(made.wheel(level=6))
    monkeypatch.setitem(encoders.ALL, "zlib:6", encoders.ALL["zlib:1"])
    with pytest.raises(ContentMismatch):
        rebuild(store.get, imported, lambda piece: None)
    monkeypatch.delitem(encoders.ALL, "zlib:6")
    with pytest.raises(Unavailable, match="zlib:6"):
        rebuild(store.get, imported, lambda piece: None)


@pytest.mark.process
def test_archives_written_by_zlib_ng_are_split(monkeypatch: pytest.MonkeyPatch) -> None:
    package = {**made.PACKAGE, "long.txt": made.text(1, 600_000)}
    with monkeypatch.context() as patched:
        patched.setattr(zlib, "compressobj", zlib_ng.compressobj)
        patched.setattr(zlib, "compress", zlib_ng.compress)
        archives = {"zlib-ng:9": made.sdist(package), "zlib-ng:6": made.wheel(package, level=6)}
    for encoder, archive in archives.items():
        store, imported = made.round_trip(archive)
        assert encoder in read_about(store.get, imported).encoders
        assert not made.compressed_members(store, imported)


def test_recipe_has_size_and_hash() -> None:
    archive = made.sdist()
    store, imported = made.round_trip(archive)
    about = read_about(store.get, imported)
    assert (about.format, about.size, about.encoders) == ("tar.gz", len(archive), ("zlib:9",))


def test_import_is_deterministic() -> None:
    archive = made.wheel({f"m{n}.py": made.text(n, 5000) for n in range(60)})
    assert len({made.round_trip(archive)[1] for _ in range(3)}) == 1


def test_known_streams_are_not_compressed_again(monkeypatch: pytest.MonkeyPatch) -> None:
    from dpip.ipfs.recipes.encoders import Search

    proved: dict[bytes, str] = {}
    archive = memoryview(made.wheel())
    first = take_apart(archive, lambda block: None, proved=proved)
    monkeypatch.setattr(Search, "find", lambda *args: pytest.fail("searched again"))
    assert take_apart(archive, lambda block: None, proved=proved) == first


def _deflate_in_two_flushes(data: bytes) -> bytes:
    deflater = zlib.compressobj(6, zlib.DEFLATED, -15)
    half = len(data) // 2
    return (
        deflater.compress(data[:half])
        + deflater.flush(zlib.Z_FULL_FLUSH)
        + deflater.compress(data[half:])
        + deflater.flush()
    )


def _replace_stream(archive: bytes, stream: bytes) -> bytes:
    """Put another stream of the same content into a zip of one member."""
    from dpip.archives import zips

    data = memoryview(archive)
    (member,) = zips.read(data).members
    head, time = zips.take_head(data, member)
    assert time is not None
    local, central = zips.fill_head(head, time, (member.crc, len(stream), member.content_size), 0)
    end = zips.fill_end(zips.read(data).end, 1, len(central), len(local) + len(stream))
    return local + stream + central + end


def test_random_data_is_rejected_or_rebuilt() -> None:
    noise = random.Random(1)
    for start in (b"", b"PK\x03\x04", b"\x1f\x8b\x08"):
        with pytest.raises(InvalidArchive):
            take_apart(memoryview(start + noise.randbytes(5000)), lambda block: None)
