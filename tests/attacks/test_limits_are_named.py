"""A refusal of input past a limit names that limit, and says what to do."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path

import pytest
from tests.simple.small_wheel import write_wheel
from tests.simple.upload_forms import WHEEL, encode, parse

from dpip.base.errors import DpipError, UsageError
from dpip.base.files.text import MAX_SIZE
from dpip.base.units import format_limit
from dpip.projects.files import ProjectFiles
from dpip.simple.archive_metadata import MAX_METADATA, read_distribution

pytestmark = pytest.mark.promise(name="availability")

METADATA = b"Metadata-Version: 2.1\nName: small-thing\nVersion: 1.0\n\n"


@pytest.mark.parametrize(
    ("count", "text"), [(2**24, "16 MiB"), (2 * 10**9, "2 GB"), (2**20 + 1, "1,048,577 bytes")]
)
def test_a_limit_is_never_rounded(count: int, text: str) -> None:
    assert format_limit(count) == text


@pytest.mark.parametrize("reads_pipes", [False, True])
def test_one_large_requirements_file_is_not_called_many(tmp_path: Path, reads_pipes: bool) -> None:
    (path := tmp_path / "requirements.txt").write_bytes(b"#" * (MAX_SIZE + 1))
    files = ProjectFiles(read_other=(lambda name: Path(name).read_bytes()) if reads_pipes else None)
    with pytest.raises(UsageError, match="txt: it is larger than the limit of 16 MiB; use"):
        files.includes()(str(path))


def test_endless_includes_name_their_limit(tmp_path: Path) -> None:
    (path := tmp_path / "requirements.txt").write_text("lamp")
    text = ProjectFiles().includes()
    with pytest.raises(UsageError, match="the limit is 16 MiB together, and 1,024 files"):
        list(map(text, [str(path)] * 1025))


@pytest.mark.parametrize("place", ["form", "wheel", "sdist"])
def test_an_upload_far_past_the_limit_for_metadata_names_that_limit(
    tmp_path: Path, place: str
) -> None:
    metadata, path = METADATA + b"a" * MAX_METADATA, tmp_path / "upload"

    def upload() -> object:
        if place == "form":
            return parse(encode([("description", metadata.decode())]), path, size=2**20)
        if place == "wheel":
            return read_distribution(write_wheel(path, metadata), WHEEL)
        member = tarfile.TarInfo("small_thing-1.0/PKG-INFO")
        member.size = len(metadata)
        with tarfile.open(path, "w:gz", compresslevel=1) as archive:
            archive.addfile(member, io.BytesIO(metadata))
        return read_distribution(path, "small_thing-1.0.tar.gz")

    with pytest.raises(DpipError, match="has over 2 MiB of metadata") as refusal:
        upload()
    assert "shorten the project's description" in refusal.value.hint
