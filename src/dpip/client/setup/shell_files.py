"""The files through which each new shell points uv to the node.

`dpip setup` configures uv with environment variables, because an older uv ignores those, but stops
at an unknown key in uv.toml. Three kinds of file are involved, each of which runs the next:

    ~/.profile, ~/.bashrc, ...    the *startup files*: each gets a line, which runs dpip.sh
    ~/.config/uv/dpip.sh          the *script*: exports UV_PROXY_INDEX and related variables
    ~/.config/uv/dpip-check.sh    the *check*: starts the node if necessary (`shell_check.py`)

The variables are not written into the startup files themselves, because people often publish those
files, and the URL of a node may hold a token.

This module gives the paths and the lines, and `setup.py` plans the edits. A `scope` is "user" for
the current user, or "global" for all users of the machine.
"""

from __future__ import annotations

import os
import re
import shlex
from typing import TYPE_CHECKING

from dpip.base.system import uv_preview
from dpip.base.system.places import shell_startup_files, uv_configuration
from dpip.tools import TOOLS
from dpip.tools.uv import PROXY_VARIABLE

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping
    from pathlib import Path

    from dpip.tools import Tool

SCRIPT_NAME = "dpip.sh"
CHECK_NAME = "dpip-check.sh"
"""The check script, which is in the same folder as dpip.sh."""
LAST_SHELL_NAME = "dpip-check.last"
"""The file in which the check records the last shell that got a message, so as not to repeat it."""
COMPATIBLE_NOTE = "# `dpip setup --uv compatible` has left out uv's preview feature."
"""The line of dpip.sh by which later runs of `dpip setup` keep that choice."""
_OFF_MARK = "_DPIP_OFF"
"""Tells a shell that dpip.sh has turned the tools' indexes off, and not the user."""


def script_path(scope: str, environ: Mapping[str, str]) -> Path:
    """Return the path of dpip.sh, which is beside the uv.toml of the scope."""
    return uv_configuration(scope, environ).with_name(SCRIPT_NAME)


def check_path(scope: str, environ: Mapping[str, str]) -> Path:
    """Return the path of the check script."""
    return script_path(scope, environ).with_name(CHECK_NAME)


def script_lines(variables: Mapping[str, str]) -> list[str]:
    """Return the lines of dpip.sh that export variables. They are valid in both sh and fish."""
    return [f"export {name}={shlex.quote(value)}" for name, value in variables.items()]


def check_lines(check: Path, tools: Collection[str], *, has_uv: bool) -> list[str]:
    """Return the last lines of dpip.sh, which run the check script at the path `check`.

    Unless the check sees the node, they turn off the indexes of the `tools` that were set up. If
    dpip was uninstalled, and had no rules that uv must obey, they let uv work without the node.
    """
    run_check = f"/bin/sh {shlex.quote(str(check))}"
    switches = {_OFF_MARK: "1"} | _index_switches(tool for tool in TOOLS if tool.name in tools)
    names = " ".join(switches)
    assignments = " ".join(f"{name}={value}" for name, value in switches.items())
    was_off = f"/bin/sh -c 'test -n \"${_OFF_MARK}\"'"
    lines = [
        # A shell inherits these variables from its parent. sh removes them in the first line, and
        # so never gets to `set` in the second, which is for fish.
        f"{was_off} && command -v unset > /dev/null && unset {names} || true",
        f"{was_off} && set --erase {names} || true",
        f"{run_check} || export {assignments}",
    ]
    if has_uv:
        lines.append(f"{run_check} release-uv && export {PROXY_VARIABLE}= UV_OFFLINE=0 || true")
    return lines


def _index_switches(tools: Iterable[Tool]) -> dict[str, str]:
    return {name: value for tool in tools for name, value in tool.index_switch.items()}


def variables_to_unset(environ: Mapping[str, str]) -> list[str]:
    """Return the variables of dpip.sh that would disturb tools once that script is gone."""
    switches = _index_switches(TOOLS) if environ.get(_OFF_MARK) else {}
    names = [PROXY_VARIABLE, *sorted(name for name in switches if name in environ)]
    return [*names, uv_preview.VARIABLE] if has_only_added_feature(environ) else names


def has_only_added_feature(environ: Mapping[str, str]) -> bool:
    """Return whether the shell that has started dpip has no preview feature of uv but dpip's."""
    # dpip has removed that one from its own environment.
    return uv_preview.ADDED_MARK in environ and uv_preview.VARIABLE not in environ


def startup_files(scope: str, environ: Mapping[str, str]) -> list[Path]:
    """Return the startup files to which dpip can add its line. They need not exist yet.

    The list is empty on Windows, for the scope "global" without /etc/profile.d, and if all the
    files are read-only. uv cannot be configured with variables then.
    """
    paths = shell_startup_files(environ, for_all_users=scope == "global")
    # Some programs that manage these files make them read-only.
    return [path for path in paths if not path.exists() or os.access(path, os.W_OK)]


def startup_line(startup_file: Path, script: Path) -> str:
    """Return the line with which a startup file runs dpip.sh, if that script exists."""
    quoted = shlex.quote(str(script))
    if startup_file.suffix == ".fish":
        return f"if test -f {quoted}; source {quoted}; end"
    return f"if test -f {quoted}; then . {quoted}; fi"


def without_startup_line(text: str) -> str:
    """Return a startup file without the result of `startup_line`, which may have lost its mark."""
    return re.sub(rf"(?m)^if test -f .*/{re.escape(SCRIPT_NAME)}'?; (?:fi|end)\n", "", text)


def command_for(script: Path) -> str:
    """Return the command with which the user runs dpip.sh in a shell that is already open."""
    return f". {shlex.quote(str(script))}"
