"""The tool that installs a file of a project: its commands, its index, its unread settings."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from dpip.base.http.pip_config import PipMissing, pip_index, public_index_url, settings_on
from dpip.base.http.urls import index_root
from dpip.resolver.inputs import PROJECT_FILE, is_project, is_script
from dpip.tools import Tool, is_lock, tool_of_file
from dpip.tools.files import read_toml, table
from dpip.tools.pip import PIP
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

_DECIDING = (
    *("binary", "constraint", "override", "exclude", "find-links", "no-index", "requirement"),
    *("prerelease", "all-releases", "only-final", "resolution", "strategy", "uploaded-prior-to"),
    *("no-build", "extra-build", "config-setting", "no-sources", "torch-backend", "use-uv"),
)
"""Parts of the names of settings that change which files a tool asks for."""
_DECIDING_NAMES = frozenset({"pre", "python", "upgrade", "platform", "python-version"})


def tool_of(path: Path) -> Tool:
    """Return the tool that installs a file."""
    return tool_of_file(path, is_script=is_script(path))


def install_commands(path: Path, extras: list[str]) -> list[tuple[str, ...]]:
    """Return the command that installs all that a file names, then the tool's plain command.

    There are two because extras may exclude each other. They run in `working_directory(path)`.
    """
    tool = tool_of(path)
    if is_script(path):
        return [("uv", "sync", f"--script={path.name}", "--active")]
    if tool.install_command:
        command = (is_lock(path.name) and tool.install_command_for_lock) or tool.install_command
        return [(tool.name, command, *tool.options_for_everything), (tool.name, command)]
    if not is_project(path):
        folder = working_directory(path)
        # For a name that has a source of uv, pip would install a stranger's package.
        sources = table(read_toml(folder / PROJECT_FILE), "tool", "uv", "sources")
        pip = ("uv", "pip") if sources else ("pip",)
        return [(*pip, "install", "-r", str(path.absolute().relative_to(folder)))]
    groups = [f"--group={name}" for name in table(read_toml(path), "dependency-groups")]
    plain = ("pip", "install", "-e", ".")
    wide = (*plain[:-1], f".[{','.join(extras)}]" if extras else ".", *groups)
    return list(dict.fromkeys([wide, plain]))


def working_directory(path: Path) -> Path:
    """Return the folder from which a file is installed."""
    folder = path.absolute().parent
    return folder.parent if folder.name == "requirements" else folder


def default_index(tool: Tool, folder: Path, environ: Mapping[str, str]) -> str:
    """Return the index that a tool asks last."""
    named = tool.default_indexes(folder.absolute(), environ)
    if tool.takes_pip_options:
        named.append(pip_index("", environ))
    with suppress(PipMissing):
        named.append(public_index_url())
    return next(filter(None, (index_root(str(url)) for url in named if url)), "")


def unread_settings(path: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    """Yield name and value of settings that change the install of a file, and are not obeyed."""
    tool, folder = tool_of(path), path.absolute().parent
    prefixes = {tool.name, PIP.name} if tool.reads_pip_settings else {tool.name}
    for name, value in sorted(environ.items()):
        prefix, _, key = name.lower().partition("_")
        # `project_pythons.py` reads the variables that name a Python.
        if prefix in prefixes and value and key != "python" and _is_deciding(key):
            yield f"the variable {name}", value
    if tool.reads_pip_settings:
        for section, values in settings_on(_DECIDING, environ).values.items():
            if section in {"global", "install"}:
                yield from ((f"pip's setting {k}", values[k]) for k in filter(_is_deciding, values))
    if not tool.project_file:
        yield from _of_uv_pip(folder, environ)
    # A lock file is read with the project beside it.
    read = folder / (PROJECT_FILE if path.name == tool.lock_name else path.name)
    for place, document in tool.settings_beside(read, environ).items():
        for key, value in {**document, **table(document, "installer")}.items():
            if key != "python" and _is_deciding(key):
                yield f"{key} in {place}", value
    project = table(read_toml(folder / PROJECT_FILE), "tool", tool.name)
    for keys in tool.keys_that_fetch_more:
        if setting := table(project, *keys[:-1]).get(keys[-1]):
            yield f"tool.{tool.name}.{'.'.join(keys)}", setting


def _of_uv_pip(folder: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    """Yield the settings with which `uv pip`, installing pip's files, asks more places."""
    documents = settings_of_uv((), folder, environ).files
    if value := environ.get("UV_FIND_LINKS"):
        yield "the variable UV_FIND_LINKS", value
    for path, document in documents.items():
        if value := table(document, "pip").get("find-links", document.get("find-links")):
            yield f"find-links in {path}", value


def _is_deciding(key: str) -> bool:
    key = key.replace("_", "-")
    if key == "index-strategy":
        return False  # `tool_indexes.py` reads it.
    return key in _DECIDING_NAMES or re.search("|".join(_DECIDING), key) is not None
