"""Finds the wheels that must not be handed to pip, nor accepted as uploads.

A packed executable does not need this: it never runs pip, and refuses any unusual wheel.
"""

from __future__ import annotations

import posixpath
import re
import struct
from typing import TYPE_CHECKING

from dpip.installer.wheel_install import HostileWheel, not_the_interpreter

if TYPE_CHECKING:
    from collections.abc import Iterator
    from zipfile import ZipInfo

    from dpip.installer.wheel_install import ZippedWheel

MAX_ENTRY_POINTS = 2**20
"""Bytes of all entry_points.txt in a wheel together. Real ones are far smaller."""
_LONGEST_ENTRY_POINT, _MOST_EQUALS_SIGNS = 4096, 8
_UNICODE_PATH = 0x7075
"""The extra field of a zip member that gives it a second name."""


def refuse_hostile(files: ZippedWheel, *, windows: bool) -> None:
    """Raise HostileWheel if pip could write outside the environment for a wheel, or over Python.

    Names and entry points are read as leniently as pip reads them. So no other defect of a wheel
    can hide such a name. `windows`: whether backslashes and drives count.
    """
    bytes_left = MAX_ENTRY_POINTS
    for member in files.members():
        for name in _names_of(member):
            top, _, rest = _staying_inside("", name, windows=windows).partition("/")
            # pip looks for `.data` before it normalizes a name, and then skips the first folder.
            if top.endswith(".data") or re.match(r"[^/]*\.data[/\\]", name):
                kind, _, rest = rest.partition("/")
                if kind in {"scripts", "data"}:
                    not_the_interpreter(f"bin/{rest}" if kind == "scripts" else rest)
            elif top.endswith(".dist-info") and rest == "entry_points.txt":
                bytes_left -= member.file_size
                if bytes_left < 0:
                    raise HostileWheel(
                        "its entry_points.txt is too large to be checked: the limit is"
                        f" {MAX_ENTRY_POINTS // 2**20} MiB"
                    )
                for script in _script_names(_read_entry_points(files, member)):
                    path = not_the_interpreter(_staying_inside("bin", script, windows=windows))
                    if windows:
                        # There, pip replaces a suffix such as `.py` with `.exe`.
                        not_the_interpreter(re.sub(r"\.py[^./]*$", "", path))


def _names_of(member: ZipInfo) -> Iterator[str]:
    """Yield the name of a member, and its Unicode path, which pip uses from Python 3.12 on."""
    yield member.orig_filename
    extra = member.extra
    while len(extra) >= 4:
        kind, size = struct.unpack_from("<HH", extra)
        # The name follows a version of one byte and a checksum of four.
        if kind == _UNICODE_PATH and (name := extra[9 : 4 + size]):
            yield name.decode("utf-8", "replace")
        extra = extra[4 + size :]


def _read_entry_points(files: ZippedWheel, member: ZipInfo) -> str:
    """Return the text of an entry_points.txt. Raises HostileWheel if it cannot be checked."""
    try:
        return files.read_member(member, MAX_ENTRY_POINTS).decode("utf-8", "replace")
    except Exception as error:  # noqa: BLE001 - each compression has errors of its own
        # This file may be a decoy that pip never reads, put in front of a hostile one.
        raise HostileWheel(f"its entry_points.txt cannot be checked: {error}") from None


def _staying_inside(folder: str, name: str, *, windows: bool) -> str:
    """Return the normalized path of a name in a folder of the environment. Raises HostileWheel."""
    # `zipfile` cuts a name at a null byte.
    relative = name.partition("\0")[0]
    if windows:
        relative = relative.replace("\\", "/")
    path = posixpath.normpath(posixpath.join(folder, relative))
    has_drive = windows and relative[1:2] == ":"
    if has_drive or path.partition("/")[0] in {"", ".."}:
        raise HostileWheel(f"{name[:200]!r} points outside the environment")
    return path


def _script_names(text: str) -> Iterator[str]:
    """Yield the names of the scripts in an entry_points.txt, as any pip may read them."""
    section = ""
    for line in map(str.strip, text.splitlines()):
        if line.startswith("[") and line.endswith("]"):
            section = line.strip("[]").strip()
        elif section in {"console_scripts", "gui_scripts"} and not line.startswith("#"):
            # Each equals sign makes the text before it be searched again. Real lines have one.
            if len(line) > _LONGEST_ENTRY_POINT or line.count("=") > _MOST_EQUALS_SIGNS:
                raise HostileWheel(
                    "a line of its entry_points.txt is too long to be checked: the limit is"
                    f" {_LONGEST_ENTRY_POINT:,} characters, and {_MOST_EQUALS_SIGNS} equals signs"
                )
            for equals in re.finditer("=", line):
                yield from _names_before_equals(line[: equals.start()].strip())


def _names_before_equals(text: str) -> list[str]:
    """Return what pip may take for the name of a script, given the text before an equals sign.

    It does not check that text, but searches it for something that looks like a name. So
    `x python = lamp:main` replaces Python. Old versions allow fewer characters in a name.
    """
    last_word = re.split(r"\s", text)[-1]
    names = [text, last_word, last_word.lstrip("["), re.split(r"[^\w.+-]", text)[-1]]
    if last_word != text:
        names.append(f" {last_word}")
    return names
