"""The tool that installs a file of a project: its commands, its index, its unread settings."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import TYPE_CHECKING, Any

from dpip.base.http.pip_config import (
    PipMissing,
    pip_index,
    public_index_url,
    settings_on,
)
from dpip.base.http.urls import index_root
from dpip.base.system.programs import find_program
from dpip.client.project_indexes import pdm_sources, read_toml, rows, table, uv_documents
from dpip.resolver.inputs import PROJECT_FILE, is_project, is_script
from dpip.resolver.project_files import format_of

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping
    from pathlib import Path

PIPFILE = "Pipfile"
_COMMANDS = {
    "uv": ("sync", "--all-packages", "--all-extras", "--all-groups"),
    "poetry": ("install", "--all-extras", "--all-groups"),
    "pdm": ("install", "--group=:all"),
    "pipenv": ("install", "--dev"),
}
"""The command of each tool, and its options for all parts of a project."""
_DECIDING = (
    *("binary", "constraint", "override", "exclude", "find-links", "no-index", "requirement"),
    *("prerelease", "all-releases", "only-final", "resolution", "strategy", "uploaded-prior-to"),
    *("no-build", "extra-build", "config-setting", "no-sources", "torch-backend", "use-uv"),
)
"""Parts of the names of settings that change which files a tool asks for."""
_DECIDING_NAMES = frozenset({"pre", "python", "upgrade", "platform", "python-version"})
_OF_PROJECTS = (
    ("poetry", "requires-plugins"),
    ("poetry", "build-constraints"),
    ("pdm", "plugins"),
    ("pdm", "options"),
    ("pdm", "scripts", "pre_install"),
    ("pdm", "scripts", "post_install"),
)
"""Keys below `[tool]` that make an install fetch more than its lock file has."""


def tool_of(path: Path) -> str:
    """Return "uv", "poetry", "pdm", "pipenv" or "pip"."""
    if format_of(path.name) in _COMMANDS:
        return format_of(path.name)
    if path.name == PIPFILE:
        return "pipenv"
    if is_script(path):
        return "uv"
    if path.name != PROJECT_FILE:
        return "pip"
    document = read_toml(path)
    tools = table(document, "tool")
    if "poetry" in tools:
        return "poetry"
    # These two tables belong to the build backend.
    if table(tools, "pdm").keys() - {"build", "version"}:
        return "pdm"
    is_package = "build-system" in document or path.with_name("setup.py").exists()
    has_uv = "project" in document and find_program("uv")
    return "uv" if "uv" in tools or has_uv or not is_package else "pip"


def install_commands(path: Path, extras: list[str]) -> list[tuple[str, ...]]:
    """Return the command that installs all that a file names, then the tool's plain command.

    There are two because extras may exclude each other. They run in `working_directory(path)`.
    """
    tool = tool_of(path)
    if is_script(path):
        return [("uv", "sync", f"--script={path.name}", "--active")]
    if tool != "pip":
        command, *everything = _COMMANDS[tool]
        command = "sync" if format_of(path.name) == "pipenv" else command
        return [(tool, command, *everything), (tool, command)]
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


def default_index(tool: str, folder: Path, environ: Mapping[str, str]) -> str:
    """Return the index that a tool asks last."""
    named: list[Any] = []
    if tool == "pip":
        named += [pip_index("", environ)]
    elif tool == "uv":
        named += [environ.get("UV_DEFAULT_INDEX", "").rpartition("=")[2]]
        named += [environ.get("UV_INDEX_URL")]
        for document in uv_documents(folder.absolute(), environ).values():
            named += [row.get("url") for row in rows(document, "index") if row.get("default")]
            named += [document.get("index-url")]
    elif tool == "pdm":
        sources = rows(read_toml(folder / PROJECT_FILE), "tool", "pdm", "source")
        named += [row.get("url") for row in sources if row.get("name") == "pypi"]
        named += [environ.get("PDM_PYPI_URL")]
        named += [source.get("url") for source in pdm_sources(folder, environ)][:1]
    elif tool == "pipenv":
        named += [environ.get("PIPENV_PYPI_MIRROR")]
        named += [row.get("url") for row in rows(read_toml(folder / PIPFILE), "source")][:1]
    with suppress(PipMissing):
        named.append(public_index_url())
    return next(filter(None, (index_root(str(url)) for url in named if url)), "")


def unread_settings(
    tool: str, folder: Path, environ: Mapping[str, str]
) -> Iterator[tuple[str, Any]]:
    """Yield name and value of settings that change an install, and that are not obeyed."""
    # pipenv runs pip.
    tools = {tool, "pip"} if tool == "pipenv" else {tool}
    for name, value in sorted(environ.items()):
        prefix, _, key = name.lower().partition("_")
        # `project_pythons.py` reads the variables that name a Python.
        if prefix in tools and value and key != "python" and _is_deciding(key):
            yield f"the variable {name}", value
    if "pip" in tools:
        for section, values in settings_on(_DECIDING, environ).values.items():
            if section in {"global", "install"}:
                yield from ((f"pip's setting {k}", values[k]) for k in filter(_is_deciding, values))
    yield from _of_uv_pip(folder, environ) if tool == "pip" else ()
    documents = {}
    if tool == "uv":
        of_uv = uv_documents(folder.absolute(), environ).items()
        documents = {path: each for path, each in of_uv if path.parent != folder.absolute()}
    elif tool in {"poetry", "pdm"}:
        documents = {folder / f"{tool}.toml": read_toml(folder / f"{tool}.toml")}
    for path, document in documents.items():
        for key, value in {**document, **table(document, "installer")}.items():
            if key != "python" and _is_deciding(key):
                yield f"{key} in {path}", value
    project = table(read_toml(folder / PROJECT_FILE), "tool")
    for keys in _OF_PROJECTS:
        if keys[0] == tool and (setting := table(project, *keys[:-1]).get(keys[-1])):
            yield f"tool.{'.'.join(keys)}", setting


def _of_uv_pip(folder: Path, environ: Mapping[str, str]) -> Iterator[tuple[str, Any]]:
    """Yield the settings with which `uv pip`, installing pip's files, asks more places."""
    documents = uv_documents(folder.absolute(), environ)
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
