"""The indexes that package tools are configured with: in files, variables and arguments."""

from __future__ import annotations

import os
import re
import tomllib
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.http.urls import index_root
from dpip.node.tools.pip_config import settings_on

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

LARGEST = 2**20
"""Maximum size of a configuration file."""
LARGEST_LOCK = 16 * 2**20
MAX_INDEXES = 32
MAX_FILES = 32
"""Number of requirements and lock files that are searched for indexes."""
INDEX_FOR_LOCKS = "/upstream/lock/simple/"
"""Path of a node's index whose links are those of upstream, for plain `pip lock`."""
_VARIABLES = (
    *("PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "PDM_PYPI_URL", "PIPENV_PYPI_MIRROR"),
    *("UV_INDEX", "UV_INDEX_URL", "UV_EXTRA_INDEX_URL", "UV_DEFAULT_INDEX"),
)
_PIP_OPTIONS = ("index-url", "extra-index-url")
_URL = re.compile(r"https?://[^\s\"']+", re.IGNORECASE)
_OPTION = re.compile(r"(?<!\S)(--(?:extra-|default-)?index(?:-url)?|-i)[=\s]+(\S+)")
_VARIABLE = re.compile(r"\$\{([A-Z0-9_]+)\}")
_INPUT_FILE = re.compile(r"(?<![^\s=])[^\s=]{1,255}\.(?:txt|in|toml)(?!\S)")
_PROJECT = re.compile(r"\0--(?:project|directory)[=\0]([^\0]{1,255})")
_LOCKED = re.compile(r'(?:registry|index) = "(https?://[^"\s]+)"')
_LOCKED_FILE = re.compile(r'url = "(https?://[^/"\s]+)')
_TABLES = (
    ("uv", "uv.toml", ("index",)),
    ("uv", "pyproject.toml", ("tool", "uv", "index")),
    ("poetry", "pyproject.toml", ("tool", "poetry", "source")),
    ("pdm", "pyproject.toml", ("tool", "pdm", "source")),
    ("pipenv", "Pipfile", ("source",)),
)


@dataclass(frozen=True, slots=True)
class NamedIndex:
    """An index that is configured for a tool."""

    url: str
    tool: str = ""
    """Empty if it is not known."""
    for_all_names: bool = False
    """False if the user has chosen it for certain packages, or for one command."""
    file_origin: str = ""
    """Where a lock file says that its files are, such as "https://files.example"."""
    name: str = field(default="", compare=False)


def extra_indexes(
    command: Sequence[str], folder: Path, environ: Mapping[str, str], known: Collection[str]
) -> list[NamedIndex]:
    """Return the indexes that a command may use in a folder, except the `known` ones.

    Finding too many does no harm: an index is asked only when the tool asks it.
    """
    found: dict[NamedIndex, None] = {}
    roots = set(map(index_root, known))
    for index in _configured(command, folder, environ):
        if (root := index_root(index.url)) and root not in roots:
            found[replace(index, url=root, file_origin=index_root(index.file_origin) or "")] = None
    return list(found)[:MAX_INDEXES]


def user_indexes(folder: Path, environ: Mapping[str, str]) -> Iterator[NamedIndex]:
    """Yield the indexes in variables and in the configuration of pip and uv, with credentials."""
    texts = [environ.get(name, "") for name in _VARIABLES]
    sections: list[Mapping[str, Any]] = [*settings_on(_PIP_OPTIONS, environ).values.values()]
    for document in uv_documents(folder, environ).values():
        yield from (_in_row(row) for row in rows(document, "index"))
        sections += [document, table(document, "pip")]
    texts += [str(section.get(key)) for section in sections for key in _PIP_OPTIONS]
    for url in _URL.findall(" ".join(texts)):
        if not url.endswith(INDEX_FOR_LOCKS):
            yield NamedIndex(url, for_all_names=True)


def logins_in_variables(folder: Path, environ: Mapping[str, str]) -> dict[str, tuple[str, str]]:
    """Return by index the user name and password that uv or poetry would use in a folder."""
    named = f"{environ.get('UV_INDEX', '')} {environ.get('UV_DEFAULT_INDEX', '')}"
    indexes = (*user_indexes(folder, environ), *project_indexes(folder))
    urls = {index.name: index.url for index in indexes} | dict(re.findall(r"(\S+?)=(\S+)", named))
    logins = {}
    for name, url in urls.items():
        for tool in ("POETRY_HTTP_BASIC", "UV_INDEX"):
            prefix = f"{tool}_{re.sub('[^A-Z0-9]', '_', name.upper())}"
            login = environ.get(f"{prefix}_USERNAME", ""), environ.get(f"{prefix}_PASSWORD", "")
            if any(login) and (root := index_root(url)):
                logins[root] = login
    return logins


def _configured(
    command: Sequence[str], folder: Path, environ: Mapping[str, str]
) -> Iterator[NamedIndex]:
    yield from user_indexes(folder, environ)
    named = _PROJECT.search("\0".join(command))
    project = Path(os.path.normpath(folder / named[1])) if named else folder
    yield from project_indexes(project)
    arguments = " ".join(command)
    yield from _in_options(arguments)
    paths = [folder / name for name in _INPUT_FILE.findall(arguments)][:MAX_FILES]
    for path in paths:
        text = _read(path, LARGEST_LOCK)
        if path.suffix == ".toml":
            yield from _in_lock(text)
            continue
        lines = text.replace("\\\n", "").splitlines()
        options = "\n".join(line for line in lines if line.lstrip().startswith("-"))
        options = _VARIABLE.sub(lambda found: environ.get(found[1], found[0]), options)
        yield from (replace(index, for_all_names=True) for index in _in_options(options))
        paths += [path.parent / name for name in _INPUT_FILE.findall(options)]
        del paths[MAX_FILES:]
    locks = (_read(parent / "uv.lock", LARGEST_LOCK) for parent in (project, *project.parents))
    yield from _in_lock(next(filter(None, locks), ""))


def _in_row(row: Mapping[str, Any], tool: str = "", position: int = 0) -> NamedIndex:
    """Return the index in an array of tables. In a Pipfile, all but the first are explicit."""
    is_explicit = row.get("explicit") or row.get("priority") == "explicit"
    is_explicit = is_explicit or row.get("include_packages") or (tool == "pipenv" and position)
    return NamedIndex(
        str(row.get("url")), tool, for_all_names=not is_explicit, name=str(row.get("name", ""))
    )


def _in_options(text: str) -> Iterator[NamedIndex]:
    for option, value in _OPTION.findall(text):
        for url in _URL.findall(value):
            yield NamedIndex(url, for_all_names=option in {"--extra-index-url", "--index"})


def _in_lock(text: str) -> set[NamedIndex]:
    """Return the indexes in uv.lock or pylock.toml. Parsing them would delay every command."""
    found = set()
    for package in re.split(r"\[\[packages?\]\]", text):
        if (index := _LOCKED.search(package)) and (file := _LOCKED_FILE.search(package)):
            found.add(NamedIndex(index[1], file_origin=file[1]))
    return found


def _read(path: Path, limit: int) -> str:
    """Return the text of a regular file; empty if it is too large or cannot be read."""
    try:
        return (
            path.read_text("utf-8-sig") if path.is_file() and path.stat().st_size <= limit else ""
        )
    except (OSError, ValueError):
        return ""


def project_indexes(folder: Path) -> Iterator[NamedIndex]:
    """Yield the indexes for a folder, from the nearest project above it."""
    for parent in (folder, *folder.parents):
        found = [
            _in_row(row, tool, position)
            for tool, name, keys in _TABLES
            for position, row in enumerate(rows(read_toml(parent / name), *keys))
            if "url" in row
        ]
        yield from found
        if found or _read(parent / "pyproject.toml", LARGEST):
            return


def uv_file(scope: str, folder: Path, environ: Mapping[str, str]) -> Path:
    """Return the configuration file of uv for a scope."""
    if scope == "project":
        return folder / "uv.toml"
    if scope == "user":
        return Path(environ.get("XDG_CONFIG_HOME") or Path.home() / ".config") / "uv" / "uv.toml"
    shared = (environ.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(os.pathsep)
    found = [Path(name, "uv", "uv.toml") for name in (*shared, "/etc") if name]
    return next((path for path in found if path.is_file()), found[-1])


def uv_documents(folder: Path, environ: Mapping[str, str]) -> dict[Path, dict[str, Any]]:
    """Return the configuration files of uv for a folder, those first that have priority."""
    if named := environ.get("UV_CONFIG_FILE"):
        return {Path(named): read_toml(Path(named))}
    found: dict[Path, dict[str, Any]] = {}
    for parent in (folder, *folder.parents):
        project = parent / "pyproject.toml"
        found |= {parent / "uv.toml": read_toml(parent / "uv.toml")}
        found |= {project: table(read_toml(project), "tool", "uv")}
        if any(found.values()):
            break
    for scope in ("user", "global"):
        path = uv_file(scope, folder, environ)
        found[path] = read_toml(path)
    return found


def read_toml(path: Path) -> dict[str, Any]:
    """Return the contents of a small TOML file; empty if it cannot be read."""
    try:
        return tomllib.loads(_read(path, LARGEST))
    except (ValueError, RecursionError):
        # The tools report invalid files themselves.
        return {}


def table(found: Any, *keys: str) -> dict[str, Any]:
    """Return a table inside a TOML document; empty if it is missing or something else."""
    for key in keys:
        found = found.get(key) if isinstance(found, dict) else None
    return found if isinstance(found, dict) else {}


def rows(document: Mapping[str, Any], *keys: str) -> list[dict[str, Any]]:
    """Return an array of tables inside a TOML document; empty if it is missing."""
    found = table(document, *keys[:-1]).get(keys[-1])
    return [row for row in found if isinstance(row, dict)] if isinstance(found, list) else []
