"""Unpack tar files that nobody vouches for.

tarfile's own protection, its filters, is missing before Python 3.11.4, as in Debian 12, and was
bypassed several times since. So tarfile only reads here, and the order of writing gives the safety:

1. Directories and files are written while no symbolic link exists, so a name without `..` stays
   inside. The directories that will hold links are created now, too.
2. Symbolic links come last, and replace nothing. Their targets are normalized, so that `..` occurs
   only at the start, where it climbs real directories and can be counted.
"""

from __future__ import annotations

import os
import shutil
import tarfile
from contextlib import suppress
from pathlib import Path, PurePath
from typing import TYPE_CHECKING

from dpip.base.system.names import is_plain_name

if TYPE_CHECKING:
    from collections.abc import Iterable


def unpack_tar(
    archive: tarfile.TarFile, directory: Path, members: Iterable[tarfile.TarInfo] | None = None
) -> None:
    """Unpack `members`, by default all, into a new or empty directory. The size is not limited.

    Files keep their time, and their permissions up to 0755. Raises TarError for special files and
    for names and links that lead outside, and OSError.
    """
    links: dict[Path, str] = {}
    for member in archive if members is None else members:
        name = _inside(member.name.lstrip("/"), member)
        path = directory / name
        if member.isdir():
            path.mkdir(parents=True, exist_ok=True)
            continue
        if not name.parts:
            raise tarfile.ExtractError("a file has no name")
        path.parent.mkdir(parents=True, exist_ok=True)
        # Of several members with one name, the last one counts.
        path.unlink(missing_ok=True)
        links.pop(path, None)
        if member.isfile():
            _write(archive, member, path)
        elif member.islnk():
            os.link(directory / _inside(member.linkname, member), path)
        elif member.issym():
            links[path] = os.path.normpath(member.linkname)
            _inside(os.path.normpath(name.parent / links[path]), member)
        else:
            raise tarfile.ExtractError(f"{member.name!r} is a special file")
    for path, target in links.items():
        path.symlink_to(target)


def _inside(name: str, member: tarfile.TarInfo) -> PurePath:
    """Return a name as a relative path that does not go up. Raises ExtractError."""
    path = PurePath(name)
    if path.anchor or not all(map(is_plain_name, path.parts)):
        raise tarfile.ExtractError(f"{member.name!r} leads outside the archive")
    return path


def _write(archive: tarfile.TarFile, member: tarfile.TarInfo, path: Path) -> None:
    source = archive.extractfile(member)
    assert source is not None, "regular files have content"
    with source, path.open("xb") as file:
        shutil.copyfileobj(source, file)
    path.chmod(member.mode & 0o755 | 0o600)
    with suppress(OSError, OverflowError, ValueError):  # a time that this system cannot store
        os.utime(path, (member.mtime, member.mtime))
