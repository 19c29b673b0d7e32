from __future__ import annotations

import contextlib
import io
import zipfile
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import pytest
from tests.lib.wheels import noise
from tests.resolver.range_server import MANNERS, serving

from dpip.archives import zips
from dpip.archives.zips import TAIL
from dpip.base.http.errors import BadAnswer, HttpFailure
from dpip.base.http.transport import Transport
from dpip.ipfs.errors import InvalidArchive
from dpip.resolver.fetch.downloads import Downloads
from dpip.resolver.metadata.remote_zip import RangeMode, RemoteFile
from dpip.resolver.search.facts import CandidateFile
from dpip.simple.archive_metadata import wheel_metadata

Remote = Callable[..., RemoteFile]
NAME = "demo-1.0.dist-info/METADATA"
TEXT = b"Metadata-Version: 2.1\nName: demo\nVersion: 1.0\n" + b"word " * 800


def wheel(*, before: int = 0, after: int = 0, entries: int = 0) -> bytes:
    """Make a wheel with `before` bytes ahead of METADATA, `after` behind, and empty entries."""
    buffer = io.BytesIO()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        for number in range(entries):
            archive.writestr(f"demo/{number:06}-with-a-long-name.py", b"")
        archive.writestr("demo/data", noise(before))
        archive.writestr(NAME, TEXT)
        archive.writestr("demo/more", noise(after, b"more"))
    return buffer.getvalue()


@pytest.fixture
def remote(tmp_path: Path) -> Iterator[Remote]:
    with contextlib.closing(Transport(attempts=1)) as transport:

        def opened(
            url: str, modes: dict[str, RangeMode] | None = None, size: int | None = None
        ) -> RemoteFile:
            file = CandidateFile("demo.whl", url, "wheel")
            download = partial(Downloads(tmp_path, transport).path_of, file)
            return RemoteFile(url, transport, {} if modes is None else modes, download, size)

        yield opened


def metadata(file: RemoteFile) -> bytes:
    """Read METADATA of a wheel behind a URL, and let go of it."""
    with contextlib.closing(file):
        steps = wheel_metadata("demo-1.0-py3-none-any.whl", file.size, whole=file.is_whole)
        return zips.run(steps, file.read)


@pytest.mark.parametrize("manner", MANNERS)
@pytest.mark.parametrize("shape", ["small", "large"])
def test_reads_a_member_in_every_range_mode(remote: Remote, manner: str, shape: str) -> None:
    content = wheel(before=100) if shape == "small" else wheel(before=400_000, after=50_000)
    with serving(content, manner) as server:
        assert metadata(remote(server.url)) == TEXT


def test_typical_wheel_takes_one_request(remote: Remote) -> None:
    with serving(wheel(before=900_000)) as server:
        assert metadata(remote(server.url)) == TEXT
        assert server.asked == [f"bytes=-{TAIL}"]


def test_metadata_at_the_front_takes_one_more_range(remote: Remote) -> None:
    content = wheel(before=10, after=900_000)
    with serving(content) as server:
        assert metadata(remote(server.url)) == TEXT
        assert len(server.asked) == 2
        assert server.sent < TAIL + 3000


def test_large_central_directory_takes_one_more_range(remote: Remote) -> None:
    content = wheel(before=300_000, entries=5000)
    with serving(content) as server:
        assert metadata(remote(server.url)) == TEXT
        assert len(server.asked) == 2, "the rest of the directory, METADATA with it"


@pytest.mark.full
def test_zip64_and_data_descriptors(remote: Remote) -> None:
    class NoSeek(io.BytesIO):
        def seekable(self) -> bool:
            return False

        def seek(self, *_: object) -> int:
            raise io.UnsupportedOperation

    buffer = NoSeek()
    with zipfile.ZipFile(buffer, "w", zipfile.ZIP_DEFLATED) as archive:
        with archive.open("demo/data", "w", force_zip64=True) as member:
            member.write(noise(100_000))
        with archive.open(NAME, "w", force_zip64=True) as member:
            member.write(TEXT)
        with archive.open("demo/more", "w", force_zip64=True) as member:
            member.write(noise(100_000))
        for number in range(66_000):
            archive.writestr(str(number), b"")
    with serving(buffer.getvalue()) as server:
        assert metadata(remote(server.url)) == TEXT


def test_range_mode_of_a_host_is_remembered(remote: Remote) -> None:
    modes: dict[str, RangeMode] = {}
    with serving(wheel(before=500_000), "no-suffix") as server:
        remote(server.url, modes, size=len(server.content)).close()
        assert server.asked[0] == f"bytes=-{TAIL}"
        before = len(server.asked)
        remote(server.url, modes, size=len(server.content)).close()
        assert len(server.asked) == before + 1, "with the size known, one absolute range is all"
        host = server.url.split("/")[2]
        assert modes[host] is RangeMode.ABSOLUTE


def test_host_without_ranges_is_asked_for_one_only_once(remote: Remote) -> None:
    modes: dict[str, RangeMode] = {}
    with serving(wheel(before=900_000), "no-range") as server:
        for _ in range(2):
            assert metadata(remote(server.url, modes)) == TEXT
        assert server.asked == [f"bytes=-{TAIL}", None, None]


def test_whole_file_is_kept(remote: Remote, tmp_path: Path) -> None:
    content = wheel(before=100_000)
    with serving(content, "no-range") as server:
        assert metadata(remote(server.url)) == TEXT
    assert [path.read_bytes() for path in tmp_path.glob("*/demo.whl")] == [content]


def test_file_replaced_between_reads_is_an_error(remote: Remote) -> None:
    with serving(wheel(before=10, after=400_000)) as server:
        file = remote(server.url)
        server.manner = "no-range"
        file._validator = '"another"'
        with pytest.raises(BadAnswer, match="changed"):
            metadata(file)


def test_missing_file_does_not_change_the_range_mode(remote: Remote) -> None:
    modes: dict[str, RangeMode] = {}
    with serving(b"") as server:
        with pytest.raises(InvalidArchive):
            metadata(remote(server.url, modes))
        assert not modes


def test_forbidden_file(remote: Remote) -> None:
    from tests.lib.fixture_index import FixtureIndex

    with FixtureIndex() as index:
        with pytest.raises(HttpFailure) as caught:
            remote(f"{index.origin}/packages/none-1-py3-none-any.whl")
        assert caught.value.status == 404
