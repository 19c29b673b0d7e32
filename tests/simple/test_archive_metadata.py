from __future__ import annotations

import io
import tarfile
import zipfile
from pathlib import Path

import pytest
from tests.simple.small_wheel import METADATA, write_wheel

from dpip.simple.archive_metadata import (
    DistributionInvalid,
    describe,
    parse_filename,
    read_distribution,
)


def write_sdist(path: Path, metadata: bytes = METADATA) -> Path:
    with tarfile.open(path, "w:gz") as archive:
        for name in ("small_thing-1.0/src/egg-info/PKG-INFO", "small_thing-1.0/PKG-INFO"):
            member = tarfile.TarInfo(name)
            member.size = len(metadata)
            archive.addfile(member, io.BytesIO(metadata))
    return path


def test_metadata_of_a_wheel(tmp_path: Path) -> None:
    path = write_wheel(tmp_path / "content")
    found = read_distribution(path, "small_thing-1.0-py3-none-any.whl")
    assert (found.name, found.version, found.is_wheel) == ("small-thing", "1.0", True)
    assert found.metadata == METADATA
    assert found.requires_python == ">=3.8"


def test_metadata_of_an_sdist(tmp_path: Path) -> None:
    found = read_distribution(write_sdist(tmp_path / "content"), "small_thing-1.0.tar.gz")
    assert (found.name, found.version, found.is_wheel) == ("small-thing", "1.0", False)
    assert found.metadata == METADATA


@pytest.mark.parametrize(
    "metadata",
    [b"Name: other\nVersion: 1.0\n", b"Name: small-thing\nVersion: 2\n", b"", b"\xff\xfe\x00"],
)
def test_metadata_of_another_project_is_rejected(metadata: bytes, tmp_path: Path) -> None:
    path = write_wheel(tmp_path / "content", metadata)
    with pytest.raises(DistributionInvalid):
        read_distribution(path, "small_thing-1.0-py3-none-any.whl")


@pytest.mark.parametrize("content", [b"", b"PK\x03\x04 no zip", b"\x1f\x8b no gzip", b"x" * 1000])
@pytest.mark.parametrize("filename", ["a-1-py3-none-any.whl", "a-1.tar.gz", "a-1.zip"])
def test_invalid_files_are_rejected(content: bytes, filename: str, tmp_path: Path) -> None:
    path = tmp_path / "content"
    path.write_bytes(content)
    with pytest.raises(DistributionInvalid):
        read_distribution(path, filename)


@pytest.mark.parametrize(
    "filename",
    [
        "../a-1-py3-none-any.whl",
        "a\\b-1.tar.gz",
        "a.whl",
        "a-1.exe",
        "a-one.tar.gz",
        "",
        "a\0-1.zip",
    ],
)
def test_invalid_distribution_names_are_rejected(filename: str) -> None:
    with pytest.raises(DistributionInvalid):
        parse_filename(filename)


def test_an_archive_that_is_a_tar_and_a_zip_is_refused(tmp_path: Path) -> None:
    path = write_sdist(tmp_path / "content")
    zipped = write_wheel(tmp_path / "zipped")
    path.write_bytes(path.read_bytes() + zipped.read_bytes())
    with pytest.raises(DistributionInvalid, match="both a tar and a zip"):
        read_distribution(path, "small_thing-1.0.tar.gz")


@pytest.mark.parametrize("filename", ["small_thing-1.0.tar.gz", "small_thing-1.0.zip"])
def test_an_archive_of_another_kind_than_its_name_is_refused(filename: str, tmp_path: Path) -> None:
    path = tmp_path / "content"
    if filename.endswith(".zip"):
        write_sdist(path)
    else:
        with zipfile.ZipFile(path, "w") as archive:
            archive.writestr("small_thing-1.0/PKG-INFO", METADATA)
    with pytest.raises(DistributionInvalid, match="cannot be accepted"):
        read_distribution(path, filename)


def test_a_wheel_whose_folder_has_another_version_is_refused(tmp_path: Path) -> None:
    path = write_wheel(tmp_path / "content", folder="small_thing-2.0.dist-info")
    with pytest.raises(DistributionInvalid, match="directory for version"):
        read_distribution(path, "small_thing-1.0-py3-none-any.whl")


def test_two_different_pkg_infos_are_refused(tmp_path: Path) -> None:
    path = tmp_path / "content"
    with tarfile.open(path, "w:gz") as archive:
        for metadata in (METADATA, METADATA + b"more\n"):
            member = tarfile.TarInfo("small_thing-1.0/PKG-INFO")
            member.size = len(metadata)
            archive.addfile(member, io.BytesIO(metadata))
    with pytest.raises(DistributionInvalid, match="duplicate"):
        read_distribution(path, "small_thing-1.0.tar.gz")


@pytest.mark.parametrize("field", ["Requires-Dist: desk>=1.*", "Requires-Python: 3.8+"])
def test_an_invalid_requirement_is_refused_except_in_an_import(tmp_path: Path, field: str) -> None:
    valid = "Name: small-thing\nVersion: 1.0\nRequires-Dist: lamp (>=1)\n ; extra == 'a'\n"
    metadata = f"{valid}{field}\n".encode()
    for path in (
        write_wheel(tmp_path / "small_thing-1.0-py3-none-any.whl", metadata),
        write_sdist(tmp_path / "small_thing-1.0.tar.gz", metadata),
    ):
        with pytest.raises(DistributionInvalid) as refusal:
            read_distribution(path, path.name)
        assert field in refusal.value.message.replace("'", "")
        assert describe(path, path.name, "small-thing").metadata == metadata


def test_a_wheel_needs_its_own_wheel_file(tmp_path: Path) -> None:
    path = tmp_path / "small_thing-1.0-py3-none-any.whl"
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("small_thing-1.0.dist-info/METADATA", METADATA)
        archive.writestr("vendored/other-1.dist-info/WHEEL", "Wheel-Version: 1.0\n")
    with pytest.raises(DistributionInvalid, match="no WHEEL file"):
        read_distribution(path, path.name)
    assert describe(path, path.name, "small-thing").metadata == METADATA
