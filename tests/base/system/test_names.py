"""Names from outside stay inside, on every system."""

from __future__ import annotations

import sys
import tarfile
from pathlib import Path

import pytest

from dpip.archives.store import LocalArchives
from dpip.base.files.unpack import unpack_tar
from dpip.base.http.transport import Transport
from dpip.base.system.names import UnsafePath, is_plain_name
from dpip.ipfs.errors import InvalidArgument
from dpip.resolver.fetch.downloads import Downloads

NOWHERE = ["", ".", "..", "a/b", "/", "a\0"]
NOT_ON_WINDOWS = ["..\\outside", "C:a", "a:stream", ".. ", "a.", "NUL", "com1.tar.gz", "a?"]
only_on_windows = pytest.mark.skipif(sys.platform != "win32", reason="plain names elsewhere")


@pytest.mark.parametrize("name", [*NOWHERE, *NOT_ON_WINDOWS, "a-1!2+b.whl", ".a", "null", "Ł ø"])
def test_plain_names(name: str) -> None:
    assert is_plain_name(name, windows=False) == (name not in NOWHERE)
    assert is_plain_name(name, windows=True) == (name not in NOWHERE + NOT_ON_WINDOWS)


@only_on_windows
@pytest.mark.parametrize("name", NOT_ON_WINDOWS)
def test_nothing_writes_a_name_that_means_something_else(name: str, tmp_path: Path) -> None:
    with tarfile.open(tmp_path / "a.tar", "w") as archive:
        archive.addfile(tarfile.TarInfo(name))
    with tarfile.open(tmp_path / "a.tar") as archive, pytest.raises(tarfile.ExtractError):
        unpack_tar(archive, tmp_path / "got")
    with pytest.raises(InvalidArgument):
        LocalArchives(tmp_path / "archives").put(tmp_path / "a.tar", "0" * 64, name)
    assert [path.name for path in tmp_path.rglob("*") if path.is_file()] == ["a.tar"]


def test_a_download_is_not_stored_under_a_path(tmp_path: Path) -> None:
    with pytest.raises(UnsafePath, match="not a file name"):
        Downloads(tmp_path, Transport()).get("http://127.0.0.1:9/", "../a-1.zip", "0" * 64)
