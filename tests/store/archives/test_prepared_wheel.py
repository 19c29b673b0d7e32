"""A file that has changed since its wheel was prepared is never installed."""

from __future__ import annotations

import os
import shutil
import tempfile
from pathlib import Path

import pytest
from tests.lib.systems import not_on_windows
from tests.lib.wheels import noise
from tests.store.archives.cache_entries import write_entry

from dpip.installer.wheel_install import FLAT, PIECE, InstallPlan, PlannedFile
from dpip.store.archives.prepared_wheel import (
    LARGE,
    EntryManifest,
    EntryWriter,
    FilesChanged,
    PreparedWheel,
)


def entry(parent: Path, link_mode: str, name: str = "lamp", content: bytes = b"good") -> Path:
    (parent / name).mkdir()
    write_entry(parent / name, name, {"lamp.py": content, "empty.py": b""}, link_mode)
    return parent / name


def extracted(folder: Path) -> Path:
    """Install an entry into a new folder, and return its module there."""
    (tree := Path(tempfile.mkdtemp(dir=folder.parent), "tree")).mkdir()
    list(PreparedWheel(str(folder)).extract(str(tree)))
    return tree / "lamp.py"


def edit(path: Path, content: bytes, seconds_later: int = 0) -> None:
    modified = path.stat().st_mtime + seconds_later
    path.write_bytes(content)
    os.utime(path, (modified, modified))


def refuse_link(*_: object) -> None:
    raise OSError("too many links")


@pytest.mark.parametrize("can_link", [True, False])
@pytest.mark.parametrize("change", ["size", "time", "deleted"])
def test_a_change_of_a_single_file_is_noticed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, change: str, can_link: bool
) -> None:
    folder = entry(tmp_path, "hardlink")
    if not can_link:
        monkeypatch.setattr(os, "link", refuse_link)
    module = extracted(folder)
    assert (module.read_bytes(), module.samefile(folder / "0")) == (b"good", can_link)
    assert module.stat().st_mtime == (folder / "0").stat().st_mtime, "its bytecode has that time"
    if change == "size":
        edit(folder / "0", b"good and evil")
    elif change == "time":
        edit(folder / "0", b"evil", seconds_later=1)
    else:
        (folder / "0").unlink()
    with pytest.raises(FilesChanged):
        PreparedWheel(str(folder)).verify(with_hashes=False)
    with pytest.raises(FilesChanged):
        extracted(folder)


def test_hashes_show_an_edit_that_keeps_size_and_time(tmp_path: Path) -> None:
    prepared = PreparedWheel(str(folder := entry(tmp_path, "hardlink")))
    prepared.verify(with_hashes=True)
    edit(folder / "0", b"evil")
    prepared.verify(with_hashes=False)
    with pytest.raises(FilesChanged, match="another hash"):
        prepared.verify(with_hashes=True)


@not_on_windows("files have no modes there")
def test_a_file_that_others_can_write_is_not_linked(tmp_path: Path) -> None:
    (entry(tmp_path, "hardlink") / "0").chmod(0o666)
    with pytest.raises(FilesChanged, match="another owner or mode"):
        extracted(tmp_path / "lamp")


@pytest.mark.parametrize("size", [4, PIECE - len("lamp"), 2 * PIECE + 1, LARGE + 1])
@pytest.mark.parametrize("is_cut", [False, True])
def test_the_checksum_shows_any_edit_of_copies(tmp_path: Path, size: int, is_cut: bool) -> None:
    folder = entry(tmp_path, "copy", content=noise(size))
    assert extracted(folder).read_bytes() == noise(size)
    data = bytearray((folder / "data").read_bytes())
    data[-8] ^= 1
    edit(folder / "data", bytes(data[:-4] if is_cut else data))
    with pytest.raises(FilesChanged):
        extracted(folder)
    with pytest.raises(FilesChanged):
        PreparedWheel(str(folder)).verify(with_hashes=not is_cut)


@pytest.mark.parametrize("part", ["manifest", "data"])
def test_a_part_of_another_entry_is_not_used(tmp_path: Path, part: str) -> None:
    folder, other = entry(tmp_path, "copy"), entry(tmp_path, "copy", "wick", b"evil")
    shutil.copy(other / part, folder)
    with pytest.raises(FilesChanged, match="another wheel"):
        extracted(folder)


@pytest.mark.parametrize("length", [0, 10, -4])
def test_a_manifest_that_is_cut_off_is_not_used(tmp_path: Path, length: int) -> None:
    manifest = entry(tmp_path, "copy") / "manifest"
    manifest.write_bytes(manifest.read_bytes()[:length])
    with pytest.raises(FilesChanged):
        PreparedWheel(str(manifest.parent))


def test_a_file_with_another_size_than_its_archive_claims_is_installed_but_not_kept(
    tmp_path: Path,
) -> None:
    file = PlannedFile("lamp.py", "lamp.py", 5, 0)
    plan = InstallPlan(FLAT, "lamp-1.0.dist-info", [file], [], {}, [], [])
    writer = EntryWriter(str(tmp_path), EntryManifest("lamp", "copy", b"", plan))
    writer.write(file, str(tmp_path / "lamp.py"), [b"good"])
    assert (tmp_path / "lamp.py").read_bytes() == b"good"
    with pytest.raises(OSError, match="not all files"):
        writer.finish("lamp-1.0-py3-none-any.whl")
