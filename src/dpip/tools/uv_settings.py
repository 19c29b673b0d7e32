"""The configuration files that uv uses. Tests compare this with the real uv.

uv takes its settings from up to three files, in this order of priority:

1. The nearest uv.toml, or else pyproject.toml with `[tool.uv]`. In a workspace, the search begins
   at the root, so that a member's own table has no effect. `uv tool` and `uvx` skip this file.
2. The uv.toml of the user.
3. That of the system.

`--config-file` replaces all three, and `--no-config` turns them off. `uv_merge.py` merges them.
https://docs.astral.sh/uv/concepts/configuration-files/

`settings_of_uv` is for decisions that must agree with uv. Where it is harmless to find too much and
harmful to miss something, callers use `possible_settings`.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from dpip.base.files.upwards import upwards
from dpip.base.system.places import uv_configuration, uv_configurations
from dpip.tools.calls import UV_PROGRAMS, Call, calls_in, calls_of, possible_options
from dpip.tools.files import PROJECT_FILE, Table, nearest, read_toml, table
from dpip.tools.uv_commands import group_of
from dpip.tools.uv_folders import (
    FOLDER_VARIABLES,
    chosen_value,
    possible_folders,
    project_of,
    working_folder,
)
from dpip.tools.uv_merge import UvSettings, is_variable_on
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from pathlib import Path

_NAMES = ("uv.toml", PROJECT_FILE)
FILE_VARIABLES = (
    *FOLDER_VARIABLES, "UV_CONFIG_FILE", "UV_NO_CONFIG", "UV_NO_SYSTEM_CONFIG",
    "APPDATA", "PROGRAMDATA",
)  # fmt: skip
"""The variables that decide which files uv reads, besides HOME and those of XDG."""


def settings_of_uv(argv: Sequence[str], folder: Path, environ: Mapping[str, str]) -> UvSettings:
    """Return the settings that uv has for a command line, in a working directory.

    They are those of its first call of uv. Without one, they are those of `uv sync`.
    """
    return settings_of_call(next(iter(calls_of(argv, UV_PROGRAMS)), Call()), folder, environ)


def searched_files(folder: Path, environ: Mapping[str, str]) -> list[Path]:
    """Return the files on which `settings_of_uv` depends without a command line, even if absent."""
    project = project_of(Call(), folder, environ)
    paths = [each / name for each in (project, *project.parents) for name in _NAMES]
    paths += [*uv_configurations("user", environ), *uv_configurations("global", environ)]
    return [*paths, *settings_of_uv((), folder, environ).files]


def readings(argv: Sequence[str], folder: Path, environ: Mapping[str, str]) -> list[UvSettings]:
    """Return the settings of each uv that a command may start.

    An option among the arguments of another program may be for uv or not, as in
    `uvx tox --no-config`. So the last reading takes them all for options of one more uv.
    """
    calls = calls_of(argv, UV_PROGRAMS) or [Call()]
    if not all(call.is_explained for call in calls_in(argv)):
        # In reverse, because the last value of an option counts.
        calls.append(Call(arguments=tuple(reversed(possible_options(argv, UV_PROGRAMS)))))
    return [settings_of_call(call, folder, environ) for call in calls]


def possible_settings(argv: Sequence[str], folder: Path, environ: Mapping[str, str]) -> UvSettings:
    """Return every file that might apply to a command. A script may run uv with other options."""
    files: dict[Path, Table] = {}
    plain = settings_of_uv((), folder, {**environ, "UV_NO_CONFIG": ""})
    for each in (*readings(argv, folder, environ), plain):
        files |= each.files
    projects = (nearest(PROJECT_FILE, each) for each in possible_folders(argv, folder, environ))
    for path in filter(None, projects):
        # The table of a workspace's member has no settings, but may have indexes for its sources.
        files.setdefault(path, table(read_toml(path), "tool", "uv"))
    return UvSettings(files, environ)


def settings_file_in(folder: Path) -> Path:
    """Return the file in which uv looks for a folder's settings. It need not exist."""
    # Even an empty uv.toml hides `[tool.uv]`.
    has_own_file = os.path.isfile(folder / "uv.toml")  # noqa: PTH113 - it raises no error
    return folder / ("uv.toml" if has_own_file else PROJECT_FILE)


def settings_of_call(
    call: Call, folder: Path, environ: Mapping[str, str], *, with_foreign: bool = False
) -> UvSettings:
    """Return the settings of one call of uv, with the variables that the command line sets."""
    environ = call.environ(environ)
    files, root, group = {}, {}, group_of(call.subcommand)
    if group not in {"tool", "self"}:
        project = project_of(call, folder, environ)
        path = (workspace_root(project) or project) / PROJECT_FILE
        files = _nearest_settings(path.parent, with_foreign=with_foreign)
        root = {path: table(read_toml(path), "tool", "uv")}
    if name := chosen_value(call, environ, "config-file", "UV_CONFIG_FILE"):
        path = working_folder(call, folder, environ) / name
        files = {path: read_toml(path)}
    elif call.has("no-config") or is_variable_on(environ, "UV_NO_CONFIG"):
        files = {}
    else:
        scopes = ["user"] if is_variable_on(environ, "UV_NO_SYSTEM_CONFIG") else ["user", "global"]
        for scope in scopes:
            path = uv_configuration(scope, environ)
            files[path] = read_toml(path)
    return UvSettings(files, environ, is_for_pip=group == "pip", root=root)


def _nearest_settings(folder: Path, *, with_foreign: bool) -> dict[Path, Table]:
    for path in filter(os.path.isfile, upwards(folder, *_NAMES, with_foreign=with_foreign)):
        if path.name != PROJECT_FILE:
            return {path: read_toml(path)}
        # Even an empty table ends the search.
        if "uv" in (tools := table(read_toml(path), "tool")):
            return {path: table(tools, "uv")}
    return {}
