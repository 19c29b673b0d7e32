"""Writes console scripts byte for byte as the user's pip would, for installs without pip.

`ScriptWriter` (`installer/wheel_install.py`) creates the scripts of a wheel. `PipScripts` overrides
the parts that must match pip: the template, the shebang, the names and the Windows launcher.
`trees.py` uses it for each wheel.
"""

from __future__ import annotations

import os
import re
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.features.install.pip_command.known_pips import script_template
from dpip.installer.wheel_install import ScriptWriter

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.features.install.pip_command.environment import ExaminedCommand


class PipScripts(ScriptWriter):
    """Writes scripts as the pip of a command does. Raises OSError."""

    trusts_modes = True
    """As in pip, a script in a wheel is executable only if the archive marks it so."""

    def __init__(self, examined: ExaminedCommand) -> None:
        command, python, pip = examined.command, examined.python, examined.pip
        super().__init__(python.executable, python.platform, command.environ)
        self._version = python.version
        self._pip_folder = pip.folder
        with Path(python.executable).open("rb") as program:
            is_wrapper = program.read(2) == b"#!"
        # dpip does not imitate pip's scripts for a Python that is itself a script, nor under
        # ensurepip, whose variable changes the names of pip's own scripts.
        can_imitate = not is_wrapper and "ENSUREPIP_OPTIONS" not in command.environ
        self.template = script_template(pip) if can_imitate else ""
        """Empty if dpip does not know which scripts this pip writes."""

    def names(self, entry_points: Collection[str]) -> dict[str, str]:
        """Map the name of each script to its entry point.

        When pip itself is installed, its versioned scripts are named after this Python: `pip3.12`.
        """
        if "pip" not in entry_points:
            return super().names(entry_points)
        others = [name for name in entry_points if not re.fullmatch(r"pip\d+(\.\d+)?", name)]
        major, minor = self._version[:2]
        return {**super().names(others), f"pip{major}": "pip", f"pip{major}.{minor}": "pip"}

    def first_line(self) -> bytes:
        """Return the line that replaces `#!python` in a wheel's own scripts.

        As in pip, it has the plain path of Python, even if that is too long or has a space.
        """
        return os.fsencode(f"#!{self.python}{os.linesep}")

    def source(self, module: str, function: str) -> str:
        """Return pip's template, filled in."""
        names = {"module": module, "import_name": function.partition(".")[0], "func": function}
        return self.template % names

    def shebang(self, python: str) -> bytes:
        """Return the shebang for an entry point's script, as distlib writes it.

        If the path is too long for the kernel or has a space, the script starts through /bin/sh.
        """
        quoted = f'"{python}"' if " " in python else python
        line = f"#!{quoted}\n".encode()
        max_length = 512 if sys.platform == "darwin" else 127
        if os.name == "nt" or (" " not in python and len(line) <= max_length):
            return line
        return f"#!/bin/sh\n'''exec' {quoted} \"$0\" \"$@\"\n' '''\n".encode()

    def launcher(self, name: str) -> bytes:
        """Return a Windows launcher, such as "t64.exe", from this pip's vendored distlib."""
        return Path(self._pip_folder, "_vendor", "distlib", name).read_bytes()
