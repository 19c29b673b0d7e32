"""Malicious archives: bombs, overlapping members, unsafe paths, wrong headers, deep nesting."""

from __future__ import annotations

import gzip
import io
import struct
import tarfile
import tracemalloc
import zipfile
import zlib

import pytest
from tests.archives import made

from dpip.archives import InvalidArchive, zips
from dpip.archives.inflate import Budget, inflate
from dpip.archives.tar_reader import read_tar
from dpip.ipfs.recipes.importer import take_apart

pytestmark = pytest.mark.promise(name="archives")


def refused(archive: bytes, match: str | None = None) -> None:
    with pytest.raises(InvalidArchive, match=match):
        take_apart(memoryview(archive), lambda block: None)


@pytest.mark.promise(name="availability")
def test_zip_bomb_exceeds_the_budget() -> None:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive:
        for n in range(6):
            archive.writestr(f"bomb-{n}", bytes(15 * 2**20))
    tracemalloc.start()
    refused(out.getvalue(), "far more")
    peak = tracemalloc.get_traced_memory()[1]
    made.stop_tracing()
    assert peak < 80 * 2**20


@pytest.mark.promise(name="availability")
def test_gzip_bomb_exceeds_the_budget() -> None:
    refused(gzip.compress(bytes(66 * 2**20), 1), "far more")


@pytest.mark.promise(name="availability")
def test_nested_gzip_is_decompressed_once() -> None:
    data = made.text(1, 3000)
    for _ in range(30):
        data = gzip.compress(data, 6, mtime=0)
    made.round_trip(made.wheel({"nested.gz": data}))


@pytest.mark.process
@pytest.mark.promise(name="availability")
def test_nested_bombs_are_limited() -> None:
    inner = gzip.compress(bytes(24 * 2**20), 1)
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_STORED) as archive:
        for n in range(3):
            archive.writestr(f"{n}.gz", inner)
    refused(out.getvalue(), "far more")


@pytest.mark.parametrize(
    "name", ["../up.txt", "/absolute.txt", "a/../b.txt", "a//b.txt", "./a.txt", "a/./b.txt"]
)
def test_unsafe_paths_are_rejected(name: str) -> None:
    refused(made.wheel({name: b"x"}), "unsafe name")
    if name != "/absolute.txt":
        refused(made.sdist({name: b"x"}), "unsafe name")


def test_a_name_with_a_nul_is_refused() -> None:
    archive = made.wheel({"aXb.txt": b"x"}).replace(b"aXb.txt", b"a\0b.txt")
    refused(archive, "unsafe name")


@pytest.mark.promise(name="availability")
def test_very_deep_paths_are_refused() -> None:
    refused(made.wheel({"d/" * 40 + "x": b"x"}), "too many directories")


@pytest.mark.filterwarnings("ignore:Duplicate name")
def test_duplicate_names_are_rejected() -> None:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w") as archive:
        archive.writestr("same", b"one")
        archive.writestr("same", b"two")
    refused(out.getvalue(), "same name")


def test_a_file_that_is_also_a_directory_is_refused() -> None:
    refused(made.wheel({"a": b"x", "a/b": b"y"}), "below a file")
    refused(made.wheel({"a/b": b"y", "a": b"x"}), "same name")


def patched(archive: bytes, field: slice, value: bytes, *, central: bool = True) -> bytes:
    """Return a zip with a field of its first central record (or local header) replaced."""
    member = zips.read(memoryview(archive)).members[0]
    base = (member.central if central else member.local).start
    out = bytearray(archive)
    out[base + field.start : base + field.stop] = value
    return bytes(out)


@pytest.mark.parametrize(
    ("field", "value"),
    [
        (slice(16, 20), b"\0\0\0\0"),  # checksum
        (slice(24, 28), struct.pack("<I", 7)),  # size of the content
        (slice(20, 24), struct.pack("<I", 7)),  # size of the stream
        (slice(20, 24), struct.pack("<I", 2**31)),
        (slice(42, 46), struct.pack("<I", 40)),  # offset
        (slice(28, 30), struct.pack("<H", 60000)),  # length of the name
        (slice(8, 10), struct.pack("<H", 1)),  # encrypted
        (slice(24, 28), b"\xff" * 4),  # zip64
    ],
)
def test_inconsistent_zip_headers_are_rejected(field: slice, value: bytes) -> None:
    archive = made.wheel({"a.txt": made.text(1, 2000), "b.txt": made.text(2, 2000)})
    refused(patched(archive, field, value))


def test_overlapping_members_are_refused() -> None:
    archive = made.wheel({"a.txt": made.text(1, 2000), "b.txt": made.text(2, 2000)})
    first, second = zips.read(memoryview(archive)).members
    out = bytearray(archive)
    at = second.central.start + 42
    out[at : at + 4] = struct.pack("<I", first.local.start)
    refused(bytes(out), "unordered")


def test_bytes_between_members_are_refused() -> None:
    archive = made.wheel({"a.txt": b"a"})
    refused(b"PK\x03\x04stub" + archive)
    end = archive.rfind(b"PK\x05\x06")
    refused(archive[:end] + b"gap" + archive[end:], "does not match")


def test_different_local_header_is_rebuilt() -> None:
    archive = made.wheel({"a.txt": made.text(1, 2000)})
    made.round_trip(patched(archive, slice(10, 14), b"\1\2\3\4", central=False))
    made.round_trip(patched(archive, slice(30, 35), b"b.txt", central=False))


def test_unknown_compression_methods_are_kept_as_they_are() -> None:
    out = io.BytesIO()
    with zipfile.ZipFile(out, "w", zipfile.ZIP_LZMA) as archive:
        archive.writestr("a.txt", made.text(1))
    assert made.compressed_members(*made.round_trip(out.getvalue()))


@pytest.mark.parametrize("size", [b"77777777777", b"-0000000001", b"0x000000010", b"00000099999"])
def test_wrong_tar_sizes_are_rejected(size: bytes) -> None:
    tar = bytearray(gzip.decompress(made.sdist({"a": b"x" * 600}, form=tarfile.USTAR_FORMAT)))
    tar[512 + 124 : 512 + 135] = size
    tar[512 + 148 : 512 + 156] = b" " * 8
    tar[512 + 148 : 512 + 155] = b"%06o\0" % sum(tar[512:1024])
    refused(gzip.compress(bytes(tar), 9, mtime=0), "tar")


@pytest.mark.promise(name="availability")
def test_tar_with_only_headers_is_rejected() -> None:
    head = tarfile.TarInfo("x")
    head.type, head.size = b"x", 2**21
    tar = head.tobuf(tarfile.USTAR_FORMAT) + b"9 a=" + b"b" * (2**21 - 4) + bytes(1024)
    refused(gzip.compress(tar, 9, mtime=0), "header that is too long")


def test_devices_and_links_have_no_content() -> None:
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w") as archive:
        for kind in (tarfile.SYMTYPE, tarfile.LNKTYPE, tarfile.CHRTYPE, tarfile.FIFOTYPE):
            info = tarfile.TarInfo(f"special-{kind!r}")
            info.type, info.linkname = kind, "/etc/passwd"
            archive.addfile(info)
    made.round_trip(gzip.compress(out.getvalue(), 9, mtime=0))


def test_an_unknown_kind_of_member_is_refused() -> None:
    info = tarfile.TarInfo("sparse")
    info.type = b"S"
    refused(gzip.compress(info.tobuf() + bytes(1024), 9, mtime=0), "unknown type")


def tar_member(kind: bytes, content: bytes = b"", name: str = "a") -> bytes:
    info = tarfile.TarInfo(name)
    info.type, info.size = kind, len(content)
    return info.tobuf(tarfile.USTAR_FORMAT) + content + bytes(-len(content) % 512)


def with_gnu_magic(head: bytes) -> bytes:
    head = head[:148] + b" " * 8 + head[156:257] + b"ustar  \0" + head[265:]
    return head[:148] + b"%06o\0" % sum(head) + head[155:]


PAX_PATH = b"17 path=setup.py\n"


@pytest.mark.parametrize(
    "before",
    [
        pytest.param(tar_member(b"7", name="setup.py"), id="contiguous file"),
        pytest.param(tar_member(b"Z", name="setup.py"), id="unknown type"),
        pytest.param(tar_member(b"g", PAX_PATH), id="global path"),
        pytest.param(tar_member(b"x", PAX_PATH) + tar_member(b"L", b"other"), id="two names"),
        pytest.param(tar_member(b"L", b"setup.py\0other"), id="text after the name"),
        pytest.param(with_gnu_magic(tar_member(b"0", name="x" * 99 + "/setup.py")), id="prefix"),
    ],
)
def test_a_tar_in_which_python_sees_other_files_is_refused(before: bytes) -> None:
    tar = gzip.compress(before + tar_member(b"0") + bytes(1024))
    with tarfile.open(fileobj=io.BytesIO(tar)) as archive:
        assert archive.getnames()[0].endswith("setup.py")
    with pytest.raises(InvalidArchive, match=r"unknown type|ambiguous name"):
        list(read_tar(io.BytesIO(tar), 10**6))


def test_truncated_and_damaged_streams_are_rejected() -> None:
    stream = zlib.compress(made.text(1), 6)[2:-4]
    assert bytes(inflate(memoryview(stream), Budget(10**6))[0]) == made.text(1)
    for bad in (stream[:-5], b"\xff" + stream, b""):
        with pytest.raises(InvalidArchive):
            inflate(memoryview(bad), Budget(10**6))
    with pytest.raises(InvalidArchive, match="far more"):
        inflate(memoryview(stream), Budget(1000))


@pytest.mark.parametrize("flags", [0x20, 0x08, 0x04])
def test_invalid_gzip_headers_are_rejected(flags: int) -> None:
    packed = bytearray(made.sdist())
    packed[3] = flags
    refused(bytes(packed[:10]) + b"\xff" * 5000, "gzip|DEFLATE")
