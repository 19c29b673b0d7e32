"""Installs wheels, for `dpip install`, packed executables and isolated builds.

It follows the specifications "Binary distribution format", "Entry points" and "Recording installed
projects". Where they leave a choice, the files, their modes and RECORD are those of pip.

A wheel is not trusted until `destinations` and `entry_points` have accepted its names; they do no
I/O, so that `dpip pack` can ask them about other systems. They also refuse names that are only odd,
and which pip may be able to install. `hostile_wheels.py` finds those that nobody may install.
"""

from __future__ import annotations

import base64
import configparser
import contextlib
import csv
import errno
import hashlib
import io
import os
import posixpath
import re
import shlex
import shutil
import stat
import sys
import sysconfig
import time
import zipfile
import zlib
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

SITE = "site-packages"
MAX_TEXT = 64 * 2**20
"""Maximum size in bytes of a member that is read into memory."""
_DECOMPRESSORS = {"lzma": "LZMAError", "compression.zstd": "ZstdError"}
"""`zipfile` has imported those of them that this Python has."""
ZIP_ERRORS: tuple[type[Exception], ...] = (
    *(zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, UnicodeDecodeError),
    *(getattr(sys.modules[x], name) for x, name in _DECOMPRESSORS.items() if x in sys.modules),
)
"""What `zipfile` raises for a damaged or encrypted archive, or an unknown compression."""
_MAX_SHEBANG = 127
_ANY_PYTHON = b"#!python"
PIECE = 2**20
"""Bytes that are read and written at once."""
CREATE = os.O_WRONLY | os.O_CREAT | os.O_EXCL | getattr(os, "O_BINARY", 0)
_SHIPPED_SCRIPT = re.compile(
    r"[^/]*\.data/scripts/(?:.*/)?(?P<entry_point>.*?)(?i:\.exe|-script\.py|\.pya)?", re.DOTALL
)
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
    r"pyvenv\.cfg|pythonw?\.exe|(?:bin|scripts)/(?:pyvenv\.cfg|(?:python|pypy)w?[\d.]*t?(?:\.exe)?)"
    # Beside the program, these replace the path from which Python imports its standard library.
    r"|(?:bin/|scripts/)?(?:[^/]*\._pth|pybuilddir\.txt)",
    re.IGNORECASE,
)


class BadWheel(Exception):
    """The archive is not a wheel, or would write where it must not."""


class HostileWheel(BadWheel):
    """A file or a script of a wheel would land outside the environment, or replace its Python."""


class WheelTooLarge(BadWheel):
    """The files of a wheel do not fit on the disk."""


class Layout(NamedTuple):
    """Directories below the target of an installation. Data files go to the target itself."""

    site: str = SITE
    scripts: str = "bin"
    headers: str = "include/{name}"
    """`{name}` stands for the project, as the wheel spells it."""
    purelib: str = ""
    platlib: str = ""
    """These two are for the folders of that name in `.data`, if they do not go to `site`."""


FLAT = Layout()
"""The layout of a directory that is not a virtual environment."""


def destinations(names: Iterable[str], layout: Layout, *, windows: bool) -> dict[str, str]:
    """Return the relative path for each file of a wheel, by its name. Raises BadWheel."""
    destinations = {}
    for name in names:
        if name.endswith("/"):
            continue
        top, *rest = parts = _components(name, windows=windows)
        if not top.endswith(".data") or not rest:
            path = [layout.site, *parts]
        else:
            kind, *rest = rest
            parents = {
                "purelib": [layout.purelib or layout.site],
                "platlib": [layout.platlib or layout.site],
                "scripts": [layout.scripts],
                "headers": [layout.headers.format(name=top.partition("-")[0])],
                "data": [],
            }
            if kind not in parents or not rest:
                raise BadWheel(f"{name!r} is in no known directory of {top}")
            path = [*parents[kind], *rest]
        destinations[name] = not_the_interpreter("/".join(path))
    return destinations


def _components(name: str, *, windows: bool) -> list[str]:
    parts = [part for part in name.split("/") if part not in {"", "."}]
    if not parts or ".." in parts or re.search(r"^/|^[A-Za-z]:|[\\\0]", name):
        raise BadWheel(f"{name!r} points outside the environment")
    if windows and any(map(_NOT_ON_WINDOWS.fullmatch, parts)):
        raise BadWheel(f"{name!r} is not a file name on Windows")
    return parts


def not_the_interpreter(path: str) -> str:
    """Return a path in an environment. Raises HostileWheel if it is a part of its Python."""
    if _INTERPRETER.fullmatch(posixpath.normpath(path)):
        raise HostileWheel(f"{path!r} would replace the environment's Python")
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
    entry_points = {}
    for group in filter(parser.has_section, ("gui_scripts", "console_scripts")):
        for name, value in parser[group].items():
            match = REFERENCE.fullmatch(value.partition("[")[0].strip())
            if _components(name, windows=windows) != [name] or not match or not match[2]:
                raise BadWheel(f"{name} = {value!r} is not an entry point")
            not_the_interpreter(f"bin/{name}")
            entry_points[name] = match[1], match[2], group == "gui_scripts"
    return entry_points


def metadata_directory(names: Iterable[str]) -> str:
    """Return the name of a wheel's .dist-info directory. Raises BadWheel."""
    directories = {name.partition("/")[0] for name in names if re.match(r"[^/]+\.dist-info/", name)}
    if len(directories) != 1:
        raise BadWheel(f"it has {len(directories)} .dist-info directories")
    return directories.pop()


class ZippedWheel:
    """The files in the archive of a wheel."""

    def __init__(self, archive: zipfile.ZipFile) -> None:
        self._archive = archive
        # `zipfile` changes backslashes on Windows, and cuts names at a null byte.
        self.names = [member.orig_filename for member in archive.infolist()]
        """Unlike `sizes`, this shows if the archive has a name twice."""
        self._members = {member.orig_filename: member for member in archive.infolist()}
        self.sizes = {name: member.file_size for name, member in self._members.items()}
        """In bytes, by the names in the wheel. Those of folders end with a slash."""
        self.compressions = {member.compress_type for member in archive.infolist()}

    def members(self) -> list[zipfile.ZipInfo]:
        """Return all entries of the archive, also those that a later one of their name hides."""
        return self._archive.infolist()

    def read_member(self, member: zipfile.ZipInfo, limit: int) -> bytes:
        """Return the first `limit` bytes of one of the `members`."""
        with _reading(), self._archive.open(member) as source:
            return source.read(limit)

    def is_executable(self, name: str) -> bool:
        """Return whether the wheel marks a file as executable."""
        attributes = self._members[name].external_attr >> 16
        return stat.S_ISREG(attributes) and bool(attributes & 0o111)

    def read(self, name: str, limit: int) -> bytes:
        """Return the first `limit` bytes of a file."""
        return self.read_member(self._members[name], limit)

    def pieces(self, name: str) -> Iterator[bytes]:
        """Yield the content of a file."""
        with _reading(), self._archive.open(self._members[name]) as source:
            while piece := source.read(PIECE):
                yield piece

    def check_space(self, target: str) -> None:
        """Raise WheelTooLarge unless the files fit into a folder."""
        if (needed := sum(self.sizes.values())) > shutil.disk_usage(target).free:
            raise WheelTooLarge(f"it needs {needed:,} bytes, more than the disk has free")


@contextlib.contextmanager
def _reading() -> Iterator[None]:
    """Raise BadWheel for the errors of a damaged member that look like those of the disk."""
    try:
        yield
    except (OverflowError, ValueError) as error:
        raise BadWheel(str(error)) from None
    except OSError as error:
        # bzip2 reports damage without a number, and a negative offset is an invalid argument.
        if error.errno not in {None, errno.EINVAL}:
            raise
        raise BadWheel(f"a file in it is damaged: {error}") from None


@contextlib.contextmanager
def opened(wheel: str) -> Iterator[ZippedWheel]:
    """Yield the files in the archive at a path. Raises BadWheel, also in the block, and OSError."""
    try:
        # `zipfile` would leave its own file open for a member that an error has left half read.
        with open(wheel, "rb") as file, zipfile.ZipFile(file) as archive:
            yield ZippedWheel(archive)
    except ZIP_ERRORS as error:
        raise BadWheel(str(error)) from None


def read_text(files: ZippedWheel, name: str) -> str:
    """Return a file as text, or "" if it is missing. Raises BadWheel and ZIP_ERRORS."""
    if name not in files.sizes:
        return ""
    if files.sizes[name] > MAX_TEXT:
        raise BadWheel(f"{name} is too large: the limit is {MAX_TEXT // 2**20} MiB")
    return files.read(name, files.sizes[name]).decode("utf-8", "replace")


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


class ScriptWriter:
    """Makes scripts that `python` runs. `dpip install` has a subclass that makes pip's."""

    trusts_modes = False
    """Whether a script in a wheel is executable only if the wheel says so."""

    def __init__(
        self, python: str, platform: str = "", environ: Mapping[str, str] = os.environ
    ) -> None:
        self.python = python
        self._platform = platform or sysconfig.get_platform()
        """That of `python`, such as "win-amd64"."""
        self._environ = environ

    def names(self, entry_points: Collection[str]) -> dict[str, str]:
        """Return the names of the scripts to write, each with the name of its entry point."""
        return {name: name for name in entry_points}

    def first_line(self) -> bytes:
        """Return what replaces `#!python` in a script that a wheel contains."""
        return self.shebang(self.python)

    def for_entry_point(self, module: str, function: str, *, is_gui: bool) -> bytes:
        """Return a script. On Windows it is a launcher, the path of Python, and a zip archive."""
        source = self.source(module, function).encode()
        if os.name != "nt":
            return self.shebang(self.python) + source
        folder, program = os.path.split(self.python)
        python = os.path.join(folder, program.replace("python", "pythonw") if is_gui else program)
        bits = "32" if self._platform == "win32" or "i686" in self._platform else "64"
        arm = "-arm" if self._platform == "win-arm64" else ""
        epoch = self._environ.get("SOURCE_DATE_EPOCH")
        moment = time.gmtime(int(epoch)) if epoch else time.localtime()
        script = io.BytesIO()
        with zipfile.ZipFile(script, "w") as archive:
            archive.writestr(zipfile.ZipInfo("__main__.py", moment[:6]), source)
        launcher = self.launcher(f"{'w' if is_gui else 't'}{bits}{arm}.exe")
        return launcher + self.shebang(python) + script.getvalue()

    def source(self, module: str, function: str) -> str:
        """Return the code of a script that calls a function."""
        return script_source(module, function)

    def shebang(self, python: str) -> bytes:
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

    def launcher(self, name: str) -> bytes:
        """Return one of pip's launchers for Windows, from the copy of pip in the standard library.

        Without that copy it is empty, and only `python NAME.exe` runs a script.
        """
        for wheel in Path(sysconfig.get_path("stdlib")).glob("ensurepip/_bundled/pip-*.whl"):
            with zipfile.ZipFile(wheel) as pip, contextlib.suppress(KeyError):
                return pip.read(f"pip/_vendor/distlib/{name}")
        return b""


class PlannedFile(NamedTuple):
    """A file that is installed as it is in the wheel."""

    name: str
    """In the wheel."""
    path: str
    size: int
    mode: int
    """The permissions that it has whatever the umask is."""


class PlannedScript(NamedTuple):
    """A script in a wheel whose first line, `#!python`, is replaced."""

    name: str
    path: str
    code: bytes
    """The other lines."""
    mode: int
    is_recorded: bool
    """pip computes no hash for a file that RECORD does not list, even if it has changed."""


class InstallPlan(NamedTuple):
    """All about the install of a wheel that is the same in each environment with one layout.

    Paths are strings with slashes, relative to the target: `Path` is slow for 10,000 files.
    """

    layout: Layout
    info: str
    """The name of the .dist-info directory."""
    files: list[PlannedFile]
    scripts: list[PlannedScript]
    entry_points: dict[str, tuple[str, str, bool]]
    folders: list[str]
    """Those of the files and scripts, each after its parent."""
    rows: list[list[str]]
    """Those of RECORD, except the ones for files that differ between environments."""


def make_plan(
    wheel: ZippedWheel, layout: Layout, *, trusts_modes: bool, max_scripts: int = MAX_TEXT
) -> InstallPlan:
    """Work out the install of a wheel, without writing anything. Raises BadWheel and ZIP_ERRORS.

    The plan contains the scripts that begin with `#!python`. `max_scripts` limits their total size,
    in bytes.
    """
    members, windows = wheel.sizes, os.name == "nt"
    paths = destinations(members, layout, windows=windows)
    info = metadata_directory(members)
    generated = entry_points(read_text(wheel, f"{info}/entry_points.txt"), windows=windows)
    try:
        listed = list(csv.reader(read_text(wheel, f"{info}/RECORD").splitlines()))
    except csv.Error as error:
        raise BadWheel(str(error)) from None
    # As in pip, the wheel's own rows stay. Only those of moved and changed files are corrected.
    rows = {row[0]: row for row in listed if len(row) == 3 and row[0] in members}
    # Of two files with one path, the last one counts.
    planned: dict[str, PlannedFile | PlannedScript] = {}
    size_of_scripts = 0
    for name, path in paths.items():
        script, size = _SHIPPED_SCRIPT.fullmatch(name), members[name]
        if script and script["entry_point"] in generated:
            continue  # Old build tools have added what is generated now.
        mode = 0o111 if wheel.is_executable(name) or (script and not trusts_modes) else 0
        if script and wheel.read(name, len(_ANY_PYTHON)) == _ANY_PYTHON:
            size_of_scripts += size
            if size_of_scripts > max_scripts:
                raise BadWheel(f"the scripts of {info} have more than {max_scripts:,} bytes")
            _, _, code = wheel.read(name, size).partition(b"\n")
            planned[path] = PlannedScript(name, path, code, mode, name in rows)
            rows.pop(name, None)
        else:
            planned[path] = PlannedFile(name, path, size, mode)
            rows[name] = [to_record_path(path, layout), *rows.get(name, ["", "", ""])[1:]]
    rows.setdefault(f"{info}/RECORD", [f"{info}/RECORD", "", ""])
    files = [each for each in planned.values() if isinstance(each, PlannedFile)]
    scripts = [each for each in planned.values() if isinstance(each, PlannedScript)]
    folders = sorted({path.rpartition("/")[0] for path in planned})
    return InstallPlan(layout, info, files, scripts, generated, folders, sorted(rows.values()))


def to_record_path(path: str, layout: Layout) -> str:
    """Return the name that RECORD has for a path."""
    site = f"{layout.site}/"
    if path.startswith(site):
        return path[len(site) :]
    return posixpath.relpath(f"/{path}", f"/{site}")


def install(wheel: str, target: str, scripts: ScriptWriter, layout: Layout = FLAT) -> list[Path]:
    """Install an archive into the directory `target`; return the scripts that Python is to run.

    Raises BadWheel before anything is written if a name is not acceptable, and OSError.
    """
    with opened(wheel) as archive:
        plan = make_plan(archive, layout, trusts_modes=scripts.trusts_modes)
        archive.check_space(target)
        installation = Installation(plan, target)
        for file in plan.files:
            write_file(f"{target}/{file.path}", archive.pieces(file.name), file.mode)
    written = installation.write_scripts(scripts)
    installation.write_metadata()
    return written


class Installation:
    """Creates the folders of a plan in `target`, and then what differs between environments.

    The caller writes the `files` of the plan, before it calls the methods. Raises OSError.
    """

    def __init__(self, plan: InstallPlan, target: str) -> None:
        self.plan = plan
        self.target = target
        self._rows = list(plan.rows)
        self._folders = {""}
        for folder in plan.folders:
            self._create_folder(folder)

    def write_scripts(self, scripts: ScriptWriter) -> list[Path]:
        """Write the scripts that name the path of Python, and return them."""
        paths = []
        for script in self.plan.scripts:
            content = scripts.first_line() + script.code
            self._write(script.path, content, script.mode, is_hashed=script.is_recorded)
            paths.append(script.path)
        for name, entry_point in scripts.names(self.plan.entry_points).items():
            module, function, is_gui = self.plan.entry_points[entry_point]
            path = f"{self.plan.layout.scripts}/{name}{'.exe' if os.name == 'nt' else ''}"
            self._write(path, scripts.for_entry_point(module, function, is_gui=is_gui), 0o555)
            paths.append(path)
        return [Path(self.target, path) for path in paths]

    def add(self, path: str, digest: str = "", size: str = "") -> str:
        """List another file in RECORD, and create its folder. Returns where to write it."""
        self._rows.append([to_record_path(path, self.plan.layout), digest, size])
        self._create_folder(path.rpartition("/")[0])
        return f"{self.target}/{path}"

    def write_metadata(
        self, *, is_requested: bool = False, direct_url: str = "", installer: str = "dpip"
    ) -> None:
        """Write RECORD, and the files beside it that say how the wheel was installed.

        `is_requested`: the user has asked for it by name (PEP 376). `direct_url` is the text of
        direct_url.json (PEP 610), and `installer` the name in the file INSTALLER.
        """
        info = f"{self.plan.layout.site}/{self.plan.info}"
        self._write(f"{info}/INSTALLER", f"{installer}\n".encode())
        if direct_url:
            self._write(f"{info}/direct_url.json", direct_url.encode())
        if is_requested:
            self._write(f"{info}/REQUESTED", b"")
        text = io.StringIO()
        csv.writer(text).writerows(sorted(self._rows))
        write_file(f"{self.target}/{info}/RECORD", [text.getvalue().encode()])

    def _write(self, path: str, content: bytes, mode: int = 0, *, is_hashed: bool = True) -> None:
        digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).decode().rstrip("=")
        fields = (f"sha256={digest}", str(len(content))) if is_hashed else ()
        write_file(self.add(path, *fields), [content], mode)

    def _create_folder(self, folder: str) -> None:
        if folder not in self._folders:
            try:
                os.mkdir(f"{self.target}/{folder}")
            except (FileExistsError, FileNotFoundError):
                # This takes more calls of the system, so it is only the second choice.
                os.makedirs(f"{self.target}/{folder}", exist_ok=True)
            self._folders.add(folder)


def write_file(path: str, pieces: Iterable[bytes | memoryview], mode: int = 0) -> None:
    """Create a file, which has the permissions in `mode` whatever the umask is.

    An old one is deleted, not opened: it may be a link to Python itself, or a hard link that other
    environments have too.
    """
    try:
        file = os.open(path, CREATE, 0o666)
    except FileExistsError:
        os.unlink(path)
        file = os.open(path, CREATE, 0o666)
    try:
        for piece in pieces:
            written = os.write(file, piece)
            while written < len(piece):
                written += os.write(file, piece[written:])
    finally:
        os.close(file)
    add_permissions(path, mode)


def add_permissions(path: str, mode: int) -> None:
    """Give a file the permissions in `mode`, besides those that it has."""
    if mode:
        os.chmod(path, os.stat(path).st_mode | mode)
