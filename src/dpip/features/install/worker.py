"""Unpacks wheels and compiles their sources, in a process of the user's Python (`workers.py`).

That Python runs this text, so it suits 3.8, and imports nothing of dpip but the installer of
wheels, which needs only the standard library. The argument is the folder of that installer.

A request is the name of one of the three functions, and its arguments. The answer is a name too,
and what goes with it: "done" and the result, "OSError" and the number and text of the error, or
"BadWheel" or "FilesChanged" and its text. Any other error ends the process.
"""

from __future__ import annotations

import errno
import gc
import importlib.util
import marshal
import os
import re
import sys
import warnings
from pathlib import Path
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

if TYPE_CHECKING or __package__:
    # Only tools import this file as a module of dpip, such as the one that writes the reference.
    from dpip.installer import unpacked_wheel, wheel_install
else:
    # Its bytecode would be written into dpip's own folder.
    sys.dont_write_bytecode = True
    sys.path.append(sys.argv[1])
    import unpacked_wheel
    import wheel_install


class PipScripts(wheel_install.ScriptWriter):
    """Writes scripts as the pip in a folder does, whose `template` they follow."""

    trusts_modes = True

    def __init__(self, python: str, pip_folder: str, template: str) -> None:
        super().__init__(python)
        self._pip_folder = pip_folder
        self._template = template

    def names(self, entry_points: Collection[str]) -> dict[str, str]:
        """Return the names; pip's own scripts are named after this Python, as in `pip3.12`."""
        if "pip" not in entry_points:
            return super().names(entry_points)
        others = [name for name in entry_points if not re.fullmatch(r"pip\d+(\.\d+)?", name)]
        major, minor = sys.version_info[:2]
        return {**super().names(others), f"pip{major}": "pip", f"pip{major}.{minor}": "pip"}

    def first_line(self) -> bytes:
        """Return the plain path, even if it is one that the system cannot run."""
        return os.fsencode(f"#!{self.python}{os.linesep}")

    def source(self, module: str, function: str) -> str:
        """Return pip's template, filled in."""
        names = {"module": module, "import_name": function.partition(".")[0], "func": function}
        return self._template % names

    def shebang(self, python: str) -> bytes:
        """Return one line, or three for a shell if the path is long or has a space."""
        quoted = f'"{python}"' if " " in python else python
        line = f"#!{quoted}\n".encode()
        longest = 512 if sys.platform == "darwin" else 127
        if os.name == "nt" or (" " not in python and len(line) <= longest):
            return line
        return f"#!/bin/sh\n'''exec' {quoted} \"$0\" \"$@\"\n' '''\n".encode()

    def launcher(self, name: str) -> bytes:
        """Return the launcher of this pip."""
        return Path(self._pip_folder, "_vendor", "distlib", name).read_bytes()


def unpack(
    *, wheel: str, link_mode: str, tree: str, layout: list[str], scripts: list[str], **metadata: Any
) -> None:
    """Install a wheel into a folder. The lists are the arguments of `Layout` and `PipScripts`.

    `wheel` is the path of an archive, or with a `link_mode` that of an unpacked wheel.
    """
    files = unpacked_wheel.UnpackedWheel(wheel, link_mode) if link_mode else wheel
    wheel_install.install(
        files, tree, PipScripts(*scripts), wheel_install.Layout(*layout), **metadata
    )


def keep(*, wheel: str, folder: str) -> None:
    """Unpack an archive into an empty folder of the cache."""
    writer = unpacked_wheel.FolderWriter(folder, Path(wheel).name)
    with wheel_install.opened(wheel) as files:
        # This refuses names that lead out of the folder.
        wheel_install.destinations(files.names, wheel_install.FLAT, windows=os.name == "nt")
        for name in files.names:
            with files.open(name) as content:
                writer.add(name, content, is_executable=files.is_executable(name))
    writer.finish()


def compile_sources(*, paths: list[str], name: str) -> list[bytes]:
    """Return the bytecode of files as if each had the path `name`; none for one with an error."""
    return [_compiled(Path(path).read_bytes(), name) for path in paths]


def _compiled(source: bytes, name: str) -> bytes:
    try:
        code = compile(source, name, "exec", dont_inherit=True)
    except MemoryError:
        raise
    except Exception:  # noqa: BLE001 - pip passes over any error in a source
        return b""
    # The flags say that the header has a hash, and that Python is to check it (PEP 552).
    header = importlib.util.MAGIC_NUMBER + b"\3\0\0\0" + importlib.util.source_hash(source)
    return header + marshal.dumps(code)


_FUNCTIONS: dict[str, Callable[..., Any]] = {
    "unpack": unpack,
    "keep": keep,
    "compile_sources": compile_sources,
}


def _answer(function: str, arguments: dict[str, Any]) -> tuple[str, Any]:
    try:
        return "done", _FUNCTIONS[function](**arguments)
    except unpacked_wheel.FilesChanged as error:
        return "FilesChanged", str(error)
    except wheel_install.WheelTooLarge as error:
        return "OSError", (errno.ENOSPC, str(error))
    except wheel_install.BadWheel as error:
        return "BadWheel", str(error)
    except OSError as error:
        return "OSError", (error.errno, error.strerror or str(error))


def main() -> None:
    """Answer requests until there are no more."""
    warnings.simplefilter("ignore")
    gc.disable()
    requests, answers = sys.stdin.buffer, sys.stdout.buffer
    while requests.peek():  # type: ignore[union-attr]
        # Every Python reads version 2 of the format.
        marshal.dump(_answer(*marshal.load(requests)), answers, 2)
        answers.flush()
