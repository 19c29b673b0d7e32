"""The configuration files that uv uses. Tests compare this with the real uv.

uv takes its settings from up to three files, in this order of priority:

1. The nearest uv.toml, or else pyproject.toml with `[tool.uv]`. In a workspace, the search begins
   at the root, so that a member's own table has no effect. `uv tool` and `uvx` skip this file.
2. The uv.toml of the user.
3. That of the system.

`--config-file` replaces all three, and `--no-config` turns them off.
https://docs.astral.sh/uv/concepts/configuration-files/

`settings_of_uv` is for decisions that must agree with uv. Where it is harmless to find too much and
harmful to miss something, callers use `possible_settings`.
"""

from __future__ import annotations

import os
from fnmatch import fnmatch
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip.base.system.places import uv_configuration, uv_configurations
from dpip.tools.calls import UV_PROGRAMS, Call, calls_in, calls_of, possible_options
from dpip.tools.files import PROJECT_FILE, Table, array, nearest, read_toml, rows, table
from dpip.tools.uv_commands import group_of
from dpip.tools.uv_folders import (
    FOLDER_VARIABLES,
    chosen_value,
    possible_folders,
    project_of,
    working_folder,
)

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

_NAMES = ("uv.toml", PROJECT_FILE)
VARIABLES = {
    "UV_INDEX": "index",
    "UV_DEFAULT_INDEX": "index-url",
    "UV_INDEX_URL": "index-url",
    "UV_EXTRA_INDEX_URL": "extra-index-url",
    "UV_FIND_LINKS": "find-links",
    "UV_INDEX_STRATEGY": "index-strategy",
    "UV_INSECURE_HOST": "allow-insecure-host",
    "UV_CONSTRAINT": "constraint-dependencies",
    "UV_OVERRIDE": "override-dependencies",
    "UV_EXCLUDE": "exclude-dependencies",
    "UV_BUILD_CONSTRAINT": "build-constraint-dependencies",
    "UV_RESOLUTION": "resolution",
    "UV_PRERELEASE": "prerelease",
    "UV_FORK_STRATEGY": "fork-strategy",
    "UV_EXCLUDE_NEWER": "exclude-newer",
    "UV_NO_BINARY": "no-binary",
    "UV_NO_BINARY_PACKAGE": "no-binary-package",
    "UV_NO_BUILD": "no-build",
    "UV_NO_BUILD_PACKAGE": "no-build-package",
    "UV_NO_BUILD_ISOLATION": "no-build-isolation",
    "UV_NO_SOURCES": "no-sources",
    "UV_NO_SOURCES_PACKAGE": "no-sources-package",
    "UV_TORCH_BACKEND": "torch-backend",
    "UV_OFFLINE": "offline",
    "UV_PYTHON": "python",
}
"""The variables that change the result of `uv pip compile`, each with the key that it stands for.

Those for the keys that end in "dependencies" name files, and not requirements."""
FILE_VARIABLES = (
    *FOLDER_VARIABLES, "UV_CONFIG_FILE", "UV_NO_CONFIG", "UV_NO_SYSTEM_CONFIG",
    "APPDATA", "PROGRAMDATA",
)  # fmt: skip
"""The variables that decide which files uv reads, besides HOME and those of XDG."""


class UvSettings(NamedTuple):
    """The tables with settings for uv by their files, those first that have priority."""

    files: dict[Path, Table]

    def value(self, *keys: str) -> Any:
        """Return a single value, such as that of `"pip", "index-strategy"`; None if it is unset."""
        values = (table(each, *keys[:-1]).get(keys[-1]) for each in self.files.values())
        return next((value for value in values if value is not None), None)

    def joined(self, key: str) -> list[Any]:
        """Return an array such as "find-links", for which uv joins those of all files."""
        return [item for each in self.files.values() for item in array(each, key)]

    @property
    def indexes(self) -> list[Table]:
        """The rows of "index"."""
        return [row for each in self.files.values() for row in rows(each, "index")]


def settings_of_uv(argv: Sequence[str], folder: Path, environ: Mapping[str, str]) -> UvSettings:
    """Return the settings that uv has for a command line, in a working directory.

    They are those of its first call of uv. Without one, they are those of `uv sync`.
    """
    return _settings(next(iter(calls_of(argv, UV_PROGRAMS)), Call()), folder, environ)


def value_of_variable(name: str, environ: Mapping[str, str]) -> bool | str | list[str]:
    """Return the value of one of `VARIABLES`, with the type that its key has in a file."""
    key, text = VARIABLES[name], environ.get(name, "")
    if key in {"no-binary", "no-build", "no-build-isolation", "no-sources", "offline"}:
        return is_variable_on(environ, name)
    if key == "find-links":
        return [each for each in text.split(",") if each]
    is_list = key in {"index", "extra-index-url", "allow-insecure-host"}
    if is_list or key.endswith(("-package", "-dependencies")):
        return text.split()
    return text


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
    return [_settings(call, folder, environ) for call in calls]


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
    return UvSettings(files)


def workspace_root(folder: Path) -> Path | None:
    """Return the root of the workspace that a folder is in. A single project is its own root."""
    if (path := nearest(PROJECT_FILE, folder)) is None:
        return None
    project, own = path.parent, table(read_toml(path), "tool", "uv")
    if own.get("managed") is False:
        return None
    if "workspace" in own:
        return project
    if "project" not in read_toml(path):
        return None
    # Only the next pyproject.toml counts: the examples inside a member are no members.
    if above := nearest(PROJECT_FILE, project.parent):
        workspace = table(read_toml(above), "tool", "uv", "workspace")
        member = project.relative_to(above.parent)
        members, excluded = (
            [os.path.normpath(str(each)) for each in array(workspace, key)]
            for key in ("members", "exclude")
        )
        is_listed = any(_is_member(member, pattern) for pattern in members)
        if is_listed and not any(fnmatch(str(member), pattern) for pattern in excluded):
            return above.parent
    return project


def _is_member(project: Path, pattern: str) -> bool:
    # Unlike in "exclude", a single star stands for one folder only.
    has_depth = "**" in pattern or len(Path(pattern).parts) == len(project.parts)
    spellings = {pattern, pattern.replace(f"**{os.sep}", "")}
    return has_depth and any(fnmatch(str(project), each) for each in spellings)


def _settings(call: Call, folder: Path, environ: Mapping[str, str]) -> UvSettings:
    if name := chosen_value(call, environ, "config-file", "UV_CONFIG_FILE"):
        path = working_folder(call, folder, environ) / name
        return UvSettings({path: read_toml(path)})
    if call.has("no-config") or is_variable_on(environ, "UV_NO_CONFIG"):
        return UvSettings({})
    files = {}
    if group_of(call.subcommand) not in {"tool", "self"}:
        project = project_of(call, folder, environ)
        files = _nearest_settings(workspace_root(project) or project)
    scopes = ["user"]
    if not is_variable_on(environ, "UV_NO_SYSTEM_CONFIG"):
        scopes.append("global")
    for scope in scopes:
        path = uv_configuration(scope, environ)
        files[path] = read_toml(path)
    return UvSettings(files)


def _nearest_settings(folder: Path) -> dict[Path, Table]:
    for parent in (folder, *folder.parents):
        # Even an empty uv.toml or an empty table ends the search.
        if os.path.isfile(path := parent / "uv.toml"):  # noqa: PTH113 - it raises no error
            return {path: read_toml(path)}
        if "uv" in (tools := table(read_toml(path := parent / PROJECT_FILE), "tool")):
            return {path: table(tools, "uv")}
    return {}


def is_variable_on(environ: Mapping[str, str], variable: str) -> bool:
    """Return whether uv takes a variable such as UV_NO_CONFIG for true. It is false if unset."""
    return environ.get(variable, "").lower() in {"1", "true", "t", "yes", "y", "on"}
