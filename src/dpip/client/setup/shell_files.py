"""The files by which shells get the variables that send uv to a node, and check that node.

The variables are in one script beside uv's own settings. The startup files of shells get one line
that runs it, and nothing else: they are often public, and the URL of a node may have a token.
"""

from __future__ import annotations

import os
import shlex
from typing import TYPE_CHECKING

from dpip.base.system.places import shell_startup_files, uv_configuration
from dpip.client.setup.plain_tools import PROXY_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

SCRIPT_NAME = "dpip.sh"
CHECK_NAME = "dpip-check.sh"
"""The script of `shell_check.py`, which is beside the other one."""
LAST_SHELL_NAME = "dpip-check.last"
"""A file that this check writes beside itself, but only when it shows a note."""


def script_path(scope: str, environ: Mapping[str, str]) -> Path:
    """Return where the script is for a user, or for all users ("global")."""
    return uv_configuration(scope, environ).with_name(SCRIPT_NAME)


def script_lines(variables: Mapping[str, str]) -> list[str]:
    """Return the lines that set variables. fish reads them too."""
    return [f"export {name}={shlex.quote(value)}" for name, value in variables.items()]


def check_line(check: Path, *, has_variables: bool) -> str:
    """Return the line that runs the check, and takes the variables back if that succeeds."""
    # sh and fish have no common way to unset a variable, but uv ignores an empty one.
    release = f" && export {PROXY_VARIABLE}=" if has_variables else ""
    return f"/bin/sh {shlex.quote(str(check))}{release} || true"


def startup_files(scope: str, environ: Mapping[str, str]) -> list[Path]:
    """Return the startup files that can get the line; none where variables cannot serve a scope."""
    paths = shell_startup_files(environ, for_all_users=scope == "global")
    # Some programs that manage these files make them read-only.
    return [path for path in paths if not path.exists() or os.access(path, os.W_OK)]


def startup_line(startup_file: Path, script: Path) -> str:
    """Return the line that runs the script. It does no harm on a machine without the script."""
    quoted = shlex.quote(str(script))
    if startup_file.suffix == ".fish":
        return f"if test -f {quoted}; source {quoted}; end"
    return f"if test -f {quoted}; then . {quoted}; fi"


def command_for(script: Path) -> str:
    """Return what to type to run the script in a shell that is open."""
    return f". {shlex.quote(str(script))}"
