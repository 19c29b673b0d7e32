from __future__ import annotations

import asyncio
import contextlib
import io
import sys
import zipfile
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.lib.systems import needs_limits

from dpip.archives.store import local_archive
from dpip.archives.zips import TAIL
from dpip.cache.files.archive_metadata import NotAWheel, read_remote_metadata, read_wheel_metadata
from dpip.simple.repository import FileUnreadable

if sys.platform != "win32":
    import resource

METADATA = b"Metadata-Version: 2.1\nName: thing\nVersion: 1.0\n\nLong.\n"


def wheel(
    *,
    before: int = 0,
    after: int = 0,
    method: int = zipfile.ZIP_DEFLATED,
    metadata: bytes = METADATA,
    folder: str = "thing-1.0.dist-info",
    comment: bytes = b"",
) -> bytes:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", method) as archive:
        if before:
            archive.writestr(zipfile.ZipInfo("thing/data.bin"), b"x" * before)
        archive.writestr(f"{folder}/METADATA", metadata)
        if after:
            archive.writestr(zipfile.ZipInfo("thing/more.bin"), b"y" * after)
        archive.comment = comment
    return buffer.getvalue()


def read_metadata(data: bytes, name: str = "thing-1.0-py3-none-any.whl") -> tuple[bytes, int]:
    """Return the METADATA, and the number of bytes read from the wheel."""
    count = 0

    async def read(start: int, length: int) -> bytes:
        nonlocal count
        count += length
        return data[start : start + length]

    return asyncio.run(read_remote_metadata(name, len(data), read)), count


@pytest.mark.parametrize("method", [zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED])
def test_metadata_is_returned_unchanged(method: int) -> None:
    assert read_metadata(wheel(method=method))[0] == METADATA


def test_large_wheel_needs_one_range_request() -> None:
    body, count = read_metadata(wheel(before=5_000_000))
    assert (body, count) == (METADATA, TAIL)


def test_metadata_at_the_start_needs_two_more_requests() -> None:
    body, count = read_metadata(wheel(after=5_000_000))
    assert body == METADATA
    assert count < TAIL + 2000


def zip64_wheel(monkeypatch: pytest.MonkeyPatch, *, before: int = 0, after: int = 0) -> bytes:
    """Return a wheel with ZIP64 fields, as if it were very large."""
    monkeypatch.setattr(zipfile, "ZIP64_LIMIT", 0)
    monkeypatch.setattr(zipfile, "ZIP_FILECOUNT_LIMIT", 0)
    data = bytearray(wheel(before=before, after=after))
    end = data.rfind(b"PK\x05\x06")
    data[end + 8 : end + 20] = b"\xff" * 12
    return bytes(data)


@pytest.mark.parametrize(("before", "after"), [(0, 0), (5_000_000, 0), (0, 5_000_000)])
def test_zip64(before: int, after: int, monkeypatch: pytest.MonkeyPatch) -> None:
    data = zip64_wheel(monkeypatch, before=before, after=after)
    with zipfile.ZipFile(io.BytesIO(data)) as archive:
        assert archive.read("thing-1.0.dist-info/METADATA") == METADATA
    assert b"PK\x06\x06" in data
    assert b"\xff\xff\xff\xff" in data
    assert read_metadata(data)[0] == METADATA


def test_missing_zip64_record(monkeypatch: pytest.MonkeyPatch) -> None:
    data = zip64_wheel(monkeypatch)
    for magic in (b"PK\x06\x06", b"PK\x06\x07"):
        with pytest.raises(NotAWheel):
            read_metadata(data.replace(magic, b"PK\x00\x00"))


def test_streamed_zip_has_its_sizes_in_the_directory() -> None:
    class Pipe(io.RawIOBase):
        def __init__(self) -> None:
            self.data = b""

        def writable(self) -> bool:
            return True

        def write(self, data: bytes) -> int:  # type: ignore[override]
            self.data += bytes(data)
            return len(data)

    pipe = Pipe()
    with zipfile.ZipFile(pipe, "w") as archive:  # cannot seek: data descriptors
        archive.writestr("thing-1.0.dist-info/METADATA", METADATA)
    assert b"PK\x07\x08" in pipe.data
    assert read_metadata(pipe.data)[0] == METADATA


def test_zip_comment() -> None:
    assert read_metadata(wheel(comment=b"signed by nobody" * 50))[0] == METADATA


def test_vendored_dist_info_is_ignored() -> None:
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w") as archive:
        archive.writestr("other-2.0.dist-info/METADATA", b"Name: other\n")
        archive.writestr("vendored/thing-1.0.dist-info/METADATA", b"Name: nested\n")
        archive.writestr("Thing-1.0.dist-info/METADATA", METADATA)
    assert read_metadata(buffer.getvalue())[0] == METADATA


@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"not a zip at all" * 1000,
        wheel(folder="other-1.0.dist-info"),
        wheel()[:-30],
        wheel(method=zipfile.ZIP_STORED).replace(b"Long.", b"Lung."),
        b"PK\x05\x06" + b"\xff" * 18,
        b"PK\x05\x06" + b"\0" * 8 + b"\xff\xff\xff\x0f" * 2 + b"\0\0",
    ],
    ids=["empty", "garbage", "no metadata", "cut", "bad crc", "zip64 marks", "far directory"],
)
def test_invalid_wheels(data: bytes) -> None:
    with pytest.raises(NotAWheel):
        read_metadata(data)


def test_decompression_bomb() -> None:
    packed = wheel(metadata=b"\0" * 3_000_000)
    lying = packed.replace((3_000_000).to_bytes(4, "little"), (100).to_bytes(4, "little"))
    with pytest.raises(NotAWheel):
        read_metadata(lying)


@given(st.binary(max_size=300), st.integers(0, 400), st.binary(max_size=8))
def test_damaged_wheel_raises_a_dpip_error(metadata: bytes, at: int, junk: bytes) -> None:
    data = bytearray(wheel(metadata=metadata))
    data[at : at + len(junk)] = junk
    with contextlib.suppress(NotAWheel):
        assert read_metadata(bytes(data))[0] == metadata


@needs_limits
def test_unreadable_file_is_not_an_invalid_wheel(tmp_path: Path) -> None:
    """Too many open files, say: installers ask again, and the page goes on offering metadata."""
    path = tmp_path / "thing-1.0-py3-none-any.whl"
    path.write_bytes(wheel())
    stored = local_archive(path, "0" * 64)
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (0, limits[1]))
    try:
        with pytest.raises(FileUnreadable, match="Too many open files"):
            read_wheel_metadata(path.name, stored)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, limits)
    assert read_wheel_metadata(path.name, stored) == METADATA
