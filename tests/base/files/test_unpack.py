"""Tar files are unpacked safely, on every supported Python."""

from __future__ import annotations

import io
import tarfile
from pathlib import Path
from tarfile import CHRTYPE, DIRTYPE, FIFOTYPE, LNKTYPE, REGTYPE, SYMTYPE

import pytest
from tests.lib.systems import needs_symlinks

from dpip.base.files.unpack import unpack_tar

Member = tuple[str, bytes, str]
"""Name, type, and the content or the target of a link."""


def unpack(members: list[Member], directory: Path) -> None:
    stream = io.BytesIO()
    with tarfile.open(fileobj=stream, mode="w") as archive:
        for name, kind, text in members:
            member = tarfile.TarInfo(name)
            member.type, member.mode, member.mtime = kind, 0o6577, 1_000_000_000
            member.size, member.linkname = (len(text), "") if kind == REGTYPE else (0, text)
            archive.addfile(member, io.BytesIO(text.encode()))
    stream.seek(0)
    with tarfile.open(fileobj=stream) as archive:
        unpack_tar(archive, directory)


@needs_symlinks
def test_files_and_links_are_unpacked(tmp_path: Path) -> None:
    members = [
        ("./", DIRTYPE, ""),
        ("a/docs/README", SYMTYPE, "../README"),
        ("a/README", REGTYPE, "first"),
        ("/a/README", REGTYPE, "last"),
        ("a/copy", LNKTYPE, "a/README"),
        ("a/empty", DIRTYPE, ""),
    ]
    unpack(members, tmp_path)
    assert {(tmp_path / "a" / name).read_text() for name in ("docs/README", "copy")} == {"last"}
    assert (tmp_path / "a/empty").is_dir()
    found = (tmp_path / "a/README").stat()
    assert (found.st_mode & 0o7777, found.st_mtime) == (0o755, 1_000_000_000)


HOSTILE: dict[str, list[Member]] = {
    "name that goes up": [("a/../../secret", REGTYPE, "x")],
    "no name": [(".", SYMTYPE, "a")],
    "link that goes up": [("a/link", SYMTYPE, "../../secret")],
    "absolute link": [("link", SYMTYPE, "/etc")],
    "hard link that goes up": [("link", LNKTYPE, "../secret")],
    "absolute hard link": [("link", LNKTYPE, "/etc/passwd")],
    "file below a link": [("a", SYMTYPE, "."), ("a/b", REGTYPE, "x")],
    "link below a link": [("a", SYMTYPE, "."), ("a/b", SYMTYPE, "../secret")],
    "hard link that moves a link": [("a/b", SYMTYPE, "../secret"), ("c", LNKTYPE, "a/b")],
    "device": [("null", CHRTYPE, "")],
    "pipe": [("pipe", FIFOTYPE, "")],
}


@pytest.mark.promise(name="archives")
@pytest.mark.parametrize(
    "case", [pytest.param(case, marks=[needs_symlinks] * ("below" in case)) for case in HOSTILE]
)
def test_hostile_members_are_refused(case: str, tmp_path: Path) -> None:
    (tmp_path / "secret").write_text("secret")
    with pytest.raises((tarfile.TarError, OSError)):
        unpack(HOSTILE[case], tmp_path / "into")
    assert (tmp_path / "secret").read_text() == "secret"
    assert all(path.resolve().is_relative_to(tmp_path / "into") for path in tmp_path.glob("*/**/*"))


@needs_symlinks
def test_a_link_cannot_go_up_from_the_target_of_another(tmp_path: Path) -> None:
    unpack([("here", SYMTYPE, "."), ("link", SYMTYPE, "here/../secret")], tmp_path)
    assert (tmp_path / "link").resolve() == tmp_path / "secret"
