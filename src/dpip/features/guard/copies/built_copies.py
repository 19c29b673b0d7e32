"""Tells whether an installed package came from a blocked wheel, or was built from the sdist.

If the user blocks only the wheel of a release, by its hash, pip and uv build the sdist instead.
The installed package (a *copy*, see `copies.py`) then has the version and often the tags of that
wheel, and does not record its file. So `judge.py` takes it for the blocked wheel. `checked_run.py`
uses this module to look for evidence of the build before it reports the block.
"""

from __future__ import annotations

import re
import zipfile
import zlib
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.features.guard.copies.copies import first_bytes
from dpip.features.guard.copies.environments import installed
from dpip.simple.names import project_from_filename
from dpip.tools.pip_cache import built_wheels

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.client.command.command_files import ToolCommand
    from dpip.features.guard.copies.copies import Copy, Judge

MAX_RECORD = 2**24
"""Bytes that are read of a package's list of files."""
_ADDED_BY_INSTALLER = re.compile(
    rb"(?m)^(?:(?:\.\./)*(?:bin|Scripts)/[^/\n]+|[^/\n]+\.dist-info/[^/\n]+),sha.*$"
)
"""The lines of an installed RECORD for scripts, and for notes such as INSTALLER."""


def may_be_built(copy: Copy, judge: Judge) -> bool:
    """Return whether the rules would allow a blocked copy if it was built from the sdist."""
    if copy.url or copy.hashes or not copy.tags:
        # The copy records its file, or has already been judged as an sdist.
        return False
    # A copy without tags is judged as the sdist of its release.
    return not judge.forbidden([copy._replace(tags=())])


def is_among_sources(copy: Copy, filenames: Iterable[str]) -> bool:
    """Return whether the sdist of a copy's release is among some file names."""
    return any(_is_of_release(name, copy) for name in filenames if not name.endswith(".whl"))


def was_built_by_pip(copy: Copy, command: ToolCommand, cache_dir: str | None) -> bool:
    """Return whether a copy has the files of a wheel that pip has built, and keeps in its cache.

    `cache_dir` is pip's setting of that name.
    """
    dist_infos = [info for name, _, info in installed(Path(copy.place)) if name == copy.project]
    if len(dist_infos) != 1:
        return False
    record = first_bytes(dist_infos[0] / "RECORD", MAX_RECORD)
    installed_hashes = _hashes_in(record)
    unpacked_hashes = _hashes_in(_ADDED_BY_INSTALLER.sub(b"", record))
    for path in built_wheels(command, cache_dir):
        if not _is_of_release(path.name, copy):
            continue
        wheel_hashes = _hashes_of_wheel(path)
        # One more file, such as a `.pth` file, is enough to make a harmless wheel a harmful one.
        if wheel_hashes and unpacked_hashes <= wheel_hashes <= installed_hashes:
            return True
    return False


def _is_of_release(filename: str, copy: Copy) -> bool:
    return project_from_filename(filename) == copy.project and copy.is_from_release_of(filename)


def _hashes_of_wheel(path: Path) -> set[bytes]:
    """Return the hashes in the RECORD of a wheel; none if it cannot be read."""
    with suppress(OSError, zipfile.BadZipFile, zlib.error), zipfile.ZipFile(path) as wheel:
        for name in wheel.namelist():
            if re.fullmatch(r"[^/]+\.dist-info/RECORD", name):
                with wheel.open(name) as record:
                    return _hashes_in(record.read(MAX_RECORD))
    return set()


def _hashes_in(record: bytes) -> set[bytes]:
    """Return the hashes in a RECORD file, except those of scripts."""
    # An installer changes the first line of scripts, and so their hashes.
    lines = (line for line in record.splitlines() if b".data/scripts/" not in line)
    return {digest for line in lines for digest in re.findall(rb",(sha\d+=[\w-]+)", line)}
