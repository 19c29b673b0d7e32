"""The tool that installs a file of a project: its commands, its index, its ignored settings."""

from __future__ import annotations

import os
import re
import shlex
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root
from dpip.base.pip.indexes import public_index_url
from dpip.base.pip.program import PipMissing
from dpip.base.secrets.url_secrets import hide_secrets
from dpip.client.command.project_indexes import project_indexes
from dpip.client.node.own_urls import index_behind_pip
from dpip.projects.files import ProjectFiles
from dpip.projects.reader import is_project, is_script
from dpip.projects.without_builds import working_directory
from dpip.resolver.formats.toml_document import script_metadata
from dpip.resolver.inputs import PROJECT_FILE
from dpip.settings import load as load_settings
from dpip.tools import Tool, is_lock, tool_of_file
from dpip.tools.files import read_toml, table
from dpip.tools.uv_settings import settings_file_in, settings_of_uv
from dpip.tools.uv_workspace import workspace_root

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

_DECIDING = (
    *("binary", "constraint", "override", "exclude", "find-links", "no-index", "requirement"),
    *("prerelease", "all-releases", "only-final", "resolution", "strategy", "uploaded-prior-to"),
    *("no-build", "extra-build", "config-setting", "no-sources", "torch-backend", "use-uv"),
)
"""Parts of the names of settings that change which files a tool asks for."""
_DECIDING_NAMES = frozenset({"pre", "python", "upgrade", "platform", "python-version"})
_CONFIG_VARIABLES = ("UV_NO_CONFIG", "UV_CONFIG_FILE")


def tool_of(path: Path) -> Tool:
    """Return the tool that installs a file."""
    return tool_of_file(path, is_script=is_script(path))


def script_of(path: Path) -> Path | None:
    """Return a script for itself and for its lock file; None for other files."""
    script = path.with_name(path.name.removesuffix(".lock")) if path.suffix == ".lock" else path
    return script if is_script(script) else None


def metadata_of(script: Path) -> dict[str, Any]:
    """Return the inline metadata of a script; empty if that is missing or invalid."""
    with suppress(UsageError):
        return script_metadata(ProjectFiles().text(script), script.name).data
    return {}


def install_commands(path: Path, extras: Sequence[str]) -> list[tuple[str, ...]]:
    """Return the command that installs all that a file names, then the tool's plain command.

    There are two because extras may exclude each other. They run in `working_directory(path)`.
    """
    tool = tool_of(path)
    if script := script_of(path):
        return [("uv", "sync", f"--script={script.name}", "--active")]
    if tool.install_command:
        command = (is_lock(path.name) and tool.install_command_for_lock) or tool.install_command
        return [(tool.name, command, *tool.options_for_everything), (tool.name, command)]
    if not is_project(path):
        folder = working_directory(path)
        relative = os.path.relpath(path.parent.resolve() / path.name, folder.resolve())
        return [("pip", "install", "-r", relative)]
    groups = [f"--group={name}" for name in table(read_toml(path), "dependency-groups")]
    plain = ("pip", "install", "-e", ".")
    wide = (*plain[:-1], f".[{','.join(extras)}]" if extras else ".", *groups)
    return list(dict.fromkeys([wide, plain]))


def advice_to_lock(path: Path) -> str:
    """Return how to make or update the lock file for a file of a project."""
    name = tool_of(path).name
    if script := script_of(path):
        return f"run `{name} lock --script {shlex.quote(str(script))}`"
    if path.parent.resolve() == Path.cwd():
        return f"run `{name} lock`"
    return f"run `{name} lock` in {path.parent}"


def build_command(
    places: Sequence[Path], pythons: Iterable[str] = (), requirements: Iterable[str] = ()
) -> str:
    """Return the command line that tries to install some projects, and values of `--with`."""
    words = ["dpip", "prefetch", "--build"]
    if list(places) != [Path()]:
        words += map(str, places)
    for option, values in (("--python", pythons), ("--with", requirements)):
        for value in dict.fromkeys(values):
            words += [option, hide_secrets(value)]
    return shlex.join(words)


def named_defaults(tool: Tool, folder: Path, environ: Mapping[str, str]) -> list[str]:
    """Return what a tool's settings put in the place of PyPI, as written. The first one counts."""
    named = tool.default_indexes(folder.absolute(), environ)
    if tool.takes_pip_options:
        named.append(index_behind_pip(load_settings(), environ))
    return [str(url) for url in named if url]


def default_index(tool: Tool, folder: Path, environ: Mapping[str, str]) -> str:
    """Return the index that a tool asks last."""
    named = named_defaults(tool, folder, environ)
    with suppress(PipMissing):
        named.append(public_index_url())
    return next(filter(None, map(index_root, named)), "")


def ignored_settings(path: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    """Yield name and value of settings that change the install of a file, and are not obeyed.

    Those of pip are not among them: `read_pip_settings` names the ones that it ignores.
    """
    tool, folder = tool_of(path), path.absolute().parent
    for name, value in sorted(environ.items()):
        prefix, _, key = name.lower().partition("_")
        # `pythons.py` reads the variables that name a Python.
        if (
            prefix == tool.name
            and tool.project_file
            and value
            and key != "python"
            and is_deciding(key)
        ):
            yield f"the variable {name}", value
    if not tool.project_file:
        yield from _of_uv_pip(folder, environ)
    elif tool.reads_uv_settings:
        yield from _of_uv_sync(folder, environ)
    # A lock file is read with the project beside it.
    read = folder / (PROJECT_FILE if path.name == tool.lock_name else path.name)
    for place, document in tool.settings_beside(read, environ).items():
        for key, value in {**document, **table(document, "installer")}.items():
            # pdm's table `strategy` is about adding and updating packages.
            if key not in {"python", "strategy"} and is_deciding(key):
                yield f"{key} in {place}", value
    project = table(read_toml(folder / PROJECT_FILE), "tool", tool.name)
    for keys in tool.keys_that_fetch_more:
        if setting := table(project, *keys[:-1]).get(keys[-1]):
            yield f"tool.{tool.name}.{'.'.join(keys)}", setting


def _of_uv_pip(folder: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    """Yield the settings with which `uv pip`, installing pip's files, asks for other files."""
    for setting in settings_of_uv((), folder, environ).for_pip().in_force:
        if setting.variable in {"UV_FIND_LINKS", "UV_CONSTRAINT", "UV_OVERRIDE"}:
            yield f"the variable {setting.variable}", setting.value
        elif setting.key == "find-links" and setting.value:
            yield f"find-links in {setting.file}", setting.value


def _of_uv_sync(folder: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    """Yield what makes uv depart from the files of a project, in a way that dpip cannot follow."""
    settings, root = settings_of_uv((), folder, environ), workspace_root(folder) or folder
    own = settings_of_uv((), folder, {**environ, **dict.fromkeys(_CONFIG_VARIABLES, "")}).files
    own_file = settings_file_in(root)
    if own_file not in settings.files and any(map(is_deciding, own.get(own_file, ()))):
        yield from ((f"the variable {x}", environ[x]) for x in _CONFIG_VARIABLES if environ.get(x))
    for index in settings.declared_indexes:
        file, variable = index.setting.file, index.setting.variable
        if index.is_flat and not index.is_explicit and file != own_file:
            yield f"the flat index in {file or variable}", index.url
        # Such a variable also moves the packages that have this index as their source.
        named = (each for each in project_indexes(folder) if each.name == index.name)
        if variable and index.name and any(each.url != index.url for each in named):
            yield f"the index {index.name} in the variable {variable}", index.url


def is_deciding(key: str) -> bool:
    """Return whether a setting, by its name, changes which files a tool asks for."""
    key = key.replace("_", "-")
    if key == "index-strategy":
        return False  # `index_rules.py` reads it.
    return key in _DECIDING_NAMES or re.search("|".join(_DECIDING), key) is not None
