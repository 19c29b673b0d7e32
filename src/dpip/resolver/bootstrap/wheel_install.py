"""Installs wheels, for packed executables and isolated builds.

It follows the specifications "Binary distribution format", "Entry points" and "Recording installed
projects". A wheel is hostile until `destinations` and `entry_points` have accepted its names; they
do no I/O, so that `dpip pack` can ask them about other systems.
"""

from __future__ import annotations

import configparser
import csv
import functools
import io
import os
import re
import shlex
import shutil
import sys
import sysconfig
import zipfile
import zlib
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Iterable

SITE = "site-packages"
MAX_TEXT = 64 * 2**20
"""Maximum size in bytes of a member that is read into memory."""
ZIP_ERRORS = (zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, UnicodeDecodeError)
"""What `zipfile` raises for a damaged or encrypted archive, or an unknown compression."""
_MAX_SHEBANG = 127
_DOTTED_NAME = r"[^\W\d]\w*(?:\.[^\W\d]\w*)*"
REFERENCE = re.compile(rf"({_DOTTED_NAME})\s*(?::\s*({_DOTTED_NAME}))?")
"""`module:function`, or only `module`."""
_NOT_ON_WINDOWS = re.compile(
    r'.*[<>:"|?*\x00-\x1f].*|.*[. ]'
    r"|(?:CON|PRN|AUX|NUL|CONIN\$|CONOUT\$|(?:COM|LPT)[1-9¹²³]) *(?:\..*)?",
    re.IGNORECASE | re.DOTALL,
)
"""Names that mean a drive, a stream, a device or, like ".. ", another name."""
_INTERPRETER = re.compile(
    r"pyvenv\.cfg|(?:bin|scripts)/(?:pyvenv\.cfg|(?:python|pypy)w?[\d.]*t?(?:\.exe)?)",
    re.IGNORECASE,
)


class BadWheel(Exception):
    """The archive is not a wheel, or would write where it must not."""


class Layout(NamedTuple):
    """Directories below the target of an installation. Data files go to the target itself."""

    site: str = SITE
    scripts: str = "bin"
    headers: str = "include"


FLAT = Layout()
"""The layout of a directory that is not a virtual environment."""


def destinations(names: Iterable[str], layout: Layout, *, windows: bool) -> dict[str, str]:
    """Return the relative path for each file of a wheel, by its name. Raises BadWheel."""
    found = {}
    for name in names:
        if name.endswith("/"):
            continue
        top, *rest = parts = _components(name, windows=windows)
        if not top.endswith(".data") or not rest:
            path = [layout.site, *parts]
        else:
            kind, *rest = rest
            parents = {
                "purelib": [layout.site],
                "platlib": [layout.site],
                "scripts": [layout.scripts],
                "headers": [layout.headers, top.partition("-")[0]],
                "data": [],
            }
            if kind not in parents or not rest:
                raise BadWheel(f"{name!r} is in no known directory of {top}")
            path = [*parents[kind], *rest]
        found[name] = _not_the_interpreter("/".join(path))
    return found


def _components(name: str, *, windows: bool) -> list[str]:
    parts = [part for part in name.split("/") if part not in {"", "."}]
    if not parts or ".." in parts or re.search(r"^/|^[A-Za-z]:|[\\\0]", name):
        raise BadWheel(f"{name!r} points outside the environment")
    if windows and any(map(_NOT_ON_WINDOWS.fullmatch, parts)):
        raise BadWheel(f"{name!r} is not a file name on Windows")
    return parts


def _not_the_interpreter(path: str) -> str:
    if _INTERPRETER.fullmatch(path):
        raise BadWheel(f"{path!r} would replace the environment's Python")
    return path


def entry_points(text: str, *, windows: bool) -> dict[str, tuple[str, str, bool]]:
    """Return module, function and "has no console" of the scripts in an entry_points.txt, by name.

    Raises BadWheel.
    """
    parser = configparser.ConfigParser(delimiters=("=",), interpolation=None, strict=False)
    parser.optionxform = str  # type: ignore[assignment, method-assign]
    try:
        parser.read_string("\n".join(line.strip() for line in text.splitlines()))
    except configparser.Error as error:
        raise BadWheel(f"entry_points.txt: {error}") from None
    found = {}
    for group in filter(parser.has_section, ("gui_scripts", "console_scripts")):
        for name, value in parser[group].items():
            match = REFERENCE.fullmatch(value.partition("[")[0].strip())
            if _components(name, windows=windows) != [name] or not match or not match[2]:
                raise BadWheel(f"{name} = {value!r} is not an entry point")
            _not_the_interpreter(f"bin/{name}")
            found[name] = match[1], match[2], group == "gui_scripts"
    return found


def metadata_directory(names: Iterable[str]) -> str:
    """Return the name of a wheel's .dist-info directory. Raises BadWheel."""
    found = {name.partition("/")[0] for name in names if re.match(r"[^/]+\.dist-info/", name)}
    if len(found) != 1:
        raise BadWheel(f"it has {len(found)} .dist-info directories")
    return found.pop()


def read_text(archive: zipfile.ZipFile, name: str) -> str:
    """Return a member as text, or "" if it is missing. Raises BadWheel and ZIP_ERRORS."""
    try:
        size = archive.getinfo(name).file_size
    except KeyError:
        return ""
    if size > MAX_TEXT:
        raise BadWheel(f"{name} is too large")
    with archive.open(name) as member:
        return member.read(size).decode("utf-8", "replace")


def script_source(module: str, function: str) -> str:
    """Return the code of a script that calls a function, or without one, runs a module."""
    # The condition is for `multiprocessing`, whose processes import the script.
    if not function:
        run = f"runpy.run_module({module!r}, run_name='__main__', alter_sys=True)"
        return f"import runpy\nif __name__ == '__main__':\n    {run}\n"
    return (
        f"import sys\nfrom {module} import {function.partition('.')[0]}\n"
        "if __name__ == '__main__':\n"
        "    sys.argv[0] = sys.argv[0].removesuffix('.exe')\n"
        f"    sys.exit({function}())\n"
    )


def install(wheel: str, target: str, python: str, layout: Layout = FLAT) -> list[Path]:
    """Install a wheel into the directory `target`; return the scripts that `python` is to run.

    Raises BadWheel before anything is written if a name is not acceptable, and OSError.
    """
    try:
        with zipfile.ZipFile(wheel) as archive:
            return _Installation(archive, Path(target), python, layout).run()
    except (*ZIP_ERRORS, csv.Error) as error:
        raise BadWheel(str(error)) from None


class _Installation:
    def __init__(self, archive: zipfile.ZipFile, target: Path, python: str, layout: Layout) -> None:
        self._archive = archive
        self._target = target
        self._python = python
        self._layout = layout
        self._directories: set[Path] = set()
        self._python_scripts: list[Path] = []
        self._record: dict[str, list[str]] = {}
        """Hash and size of the installed files, by path; empty where the wheel does not tell."""

    def run(self) -> list[Path]:
        archive, layout, windows = self._archive, self._layout, os.name == "nt"
        # `zipfile` changes backslashes on Windows, and cuts names at a null byte.
        members = {member.orig_filename: member for member in archive.infolist()}
        paths = destinations(members, layout, windows=windows)
        info = metadata_directory(members)
        scripts = entry_points(read_text(archive, f"{info}/entry_points.txt"), windows=windows)
        needed = sum(member.file_size for member in members.values())
        if needed > shutil.disk_usage(self._target).free:
            raise BadWheel(f"it needs {needed:,} bytes, more than the disk has free")

        rows = csv.reader(read_text(archive, f"{info}/RECORD").splitlines())
        recorded = {row[0]: row[1:] for row in rows if len(row) == 3}
        for name, path in paths.items():
            self._extract(members[name], path, recorded.get(name, ["", ""]))
        for name, (module, function, is_gui) in scripts.items():
            path, source = f"{layout.scripts}/{name}", script_source(module, function).encode()
            if windows:
                self._write_script(f"{path}.exe", _windows_script(self._python, source, is_gui))
            else:
                self._write_script(path, _shebang(self._python) + source)
        self._write_record(f"{layout.site}/{info}")
        return self._python_scripts

    def _extract(self, member: zipfile.ZipInfo, path: str, recorded: list[str]) -> None:
        is_script = path.startswith(f"{self._layout.scripts}/")
        is_executable = is_script or bool(member.external_attr >> 16 & 0o111)
        with self._archive.open(member) as source:
            first = source.readline(1024) if is_script else b""
            if first.startswith(b"#!python") and member.file_size <= MAX_TEXT:
                self._write_script(path, _shebang(self._python) + source.read(member.file_size))
                return
            with self._create(path, is_executable=is_executable) as out:
                out.write(first)
                shutil.copyfileobj(source, out)
        self._record[path] = recorded

    def _write_script(self, path: str, content: bytes) -> None:
        with self._create(path, is_executable=True) as out:
            out.write(content)
        self._python_scripts.append(self._target / path)

    def _write_record(self, info: str) -> None:
        with self._create(f"{info}/INSTALLER") as out:
            out.write(b"dpip\n")
        site, text = self._layout.site + "/", io.StringIO()
        with self._create(f"{info}/RECORD") as out:
            for path, recorded in self._record.items():
                inside = path.startswith(site)
                relative = path[len(site) :] if inside else "../" * site.count("/") + path
                csv.writer(text, lineterminator="\n").writerow([relative, *recorded])
            out.write(text.getvalue().encode())

    def _create(self, path: str, *, is_executable: bool = False) -> io.BufferedWriter:
        """Open a new file. An old one is deleted, not opened: it may be a link to Python itself."""
        destination = self._target / path
        if destination.parent not in self._directories:
            destination.parent.mkdir(parents=True, exist_ok=True)
            self._directories.add(destination.parent)
        self._record[path] = ["", ""]
        opener = functools.partial(os.open, mode=0o777 if is_executable else 0o666)
        try:
            return open(destination, "xb", opener=opener)
        except FileExistsError:
            destination.unlink()
            return open(destination, "xb", opener=opener)


def _shebang(python: str) -> bytes:
    """Return the lines with which a script starts, so that `python` runs it."""
    line = b"#!" + os.fsencode(python) + b"\n"
    if os.name == "nt":
        return f'#!"{python}"\n'.encode()
    if len(line) <= _MAX_SHEBANG and not re.search(rb"\s", line[:-1]):
        return line
    # The kernel cannot read this path, so a shell does. To Python, the second line is a comment
    # after a form feed; to the shell it begins with a command that does not exist. pip's way, a
    # string, would break scripts with both a docstring and `from __future__`.
    return os.fsencode(f'#!/bin/sh\n\f# 2>/dev/null; exec {shlex.quote(python)} "$0" "$@"\n')


def _windows_script(python: str, source: bytes, is_gui: bool) -> bytes:
    """Return an .exe as pip makes it: a launcher, the path of Python, and the script as a zip."""
    script = io.BytesIO()
    with zipfile.ZipFile(script, "w") as archive:
        archive.writestr("__main__.py", source)
    if is_gui:
        python = str(Path(python).with_name("pythonw.exe"))
    return _windows_launcher("w" if is_gui else "t") + _shebang(python) + script.getvalue()


@functools.lru_cache(maxsize=2)
def _windows_launcher(kind: str) -> bytes:
    """Return pip's launcher from the copy of pip in the standard library.

    Without that copy it is empty, and only `python NAME.exe` runs a script.
    """
    bits = "64" if sys.maxsize > 2**32 else "32"
    arm = "-arm" if sysconfig.get_platform() == "win-arm64" else ""
    for wheel in Path(sysconfig.get_path("stdlib")).glob("ensurepip/_bundled/pip-*.whl"):
        with zipfile.ZipFile(wheel) as pip:
            name = f"pip/_vendor/distlib/{kind}{bits}{arm}.exe"
            if name in pip.namelist():
                return pip.read(name)
    return b""
