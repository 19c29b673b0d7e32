"""Where poetry, pdm and pipenv look for the environment and the Python of a project.

Only files and variables are read: no tool starts, and no Python. uv and pip have no environments
of their own outside of the project, so they are not here.
"""

from __future__ import annotations

import base64
import glob
import hashlib
import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

import platformdirs

from dpip.base.files.text import text_of
from dpip.base.system.places import expand_home
from dpip.base.system.venv_file import VENV
from dpip.tools.files import read_toml, table
from dpip.tools.pdm import PDM, configuration_files
from dpip.tools.pipenv import PIPENV
from dpip.tools.poetry import POETRY, path_digest, poetry_folder

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dpip.tools import Tool

_VERSION_FILE = ".python-version"


class PythonSearch(NamedTuple):
    """The places that a tool tries for the Python of a project, in the order of these fields."""

    environments: tuple[Path, ...]
    """The environments, or Python programs, that the tool would reuse. They need not exist."""
    request: str | None = None
    """The version that the project or a variable names for a new environment."""
    requested_in: str = ""
    """The name of the file or the variable that has the `request`."""
    programs: tuple[str, ...] = ()
    """The names that the tool looks for on PATH, before it takes the Python that it runs on."""
    takes_pyenv: bool = False
    """Whether the tool takes pyenv's newest Python if PATH has none of the `programs`."""
    spare_environments: tuple[Path, ...] = ()
    """The environments that the tool reuses only if it would choose their Python anyway."""


def has_python_search(tool: Tool) -> bool:
    """Return whether dpip knows where a tool looks, and so `python_search` accepts it."""
    return tool in _SEARCHES


def python_search(
    tool: Tool, folder: Path, active: Path | None, environ: Mapping[str, str]
) -> PythonSearch:
    """Return where a tool looks for the project in a folder. `active` is the active environment."""
    return _SEARCHES[tool](folder.resolve(), active, environ)


def _of_poetry(folder: Path, active: Path | None, environ: Mapping[str, str]) -> PythonSearch:
    files = (folder / "poetry.toml", poetry_folder(environ) / "config.toml")

    def setting(key: str) -> str | None:
        variable = "POETRY_" + key.upper().replace(".", "_").replace("-", "_")
        return environ.get(variable) or _setting(files, key)

    cache = setting("cache-dir") or platformdirs.user_cache_dir("pypoetry", appauthor=False)
    written = setting("virtualenvs.path") or "{cache-dir}/virtualenvs"
    data = setting("data-dir") or platformdirs.user_data_dir("pypoetry", appauthor=False)
    written = written.replace("{cache-dir}", cache).replace("{data-dir}", data)
    parent = folder / expand_home(Path(written))
    suffix = f"-{path_digest(folder)}"
    central = _matching(parent, f"*{suffix}-py*")

    # `poetry env use` notes its choice in this file, and that choice beats the active environment.
    selected = [
        parent / f"{name}-py{table(row).get('minor')}"
        for name, row in read_toml(parent / "envs.toml").items()
        if name.endswith(suffix)
    ]
    environments = [active] if active and not selected else []
    if not _is_off(setting("virtualenvs.in-project")):
        environments.append(folder / VENV)
    if _is_off(setting("virtualenvs.create")):
        return PythonSearch(tuple(environments))
    search = PythonSearch((*environments, *selected), spare_environments=central)
    if _is_on(setting("virtualenvs.use-poetry-python")):
        return search
    return search._replace(programs=("python",), takes_pyenv=True)


def _of_pdm(folder: Path, active: Path | None, environ: Mapping[str, str]) -> PythonSearch:
    files = configuration_files(folder, environ)
    environments = []
    saved = text_of(folder / ".pdm-python").strip() or _setting(files[:1], "python.path")
    if saved and not _is_on(environ.get("PDM_IGNORE_SAVED_PYTHON")):
        environments.append(folder / saved)
    if not _is_off(environ.get("PDM_USE_VENV") or _setting(files, "python.use_venv")):
        if active and not _is_on(environ.get("PDM_IGNORE_ACTIVE_VENV")):
            environments.append(active)
        environments += (folder / name for name in (VENV, "venv", "env"))
        location = _setting(files, "venv.location") or platformdirs.user_data_path("pdm") / "venvs"
        digest = hashlib.md5(os.fsencode(folder.as_posix()), usedforsecurity=False).digest()
        prefix = f"{folder.name}-{base64.urlsafe_b64encode(digest).decode()[:8]}-"
        environments += _matching(expand_home(Path(location)), f"{glob.escape(prefix)}*")

    search = PythonSearch(tuple(environments), programs=("python", "python3"))
    key = "python.use_python_version"
    if _is_off(environ.get("PDM_USE_PYTHON_VERSION") or _setting(files, key)):
        return search
    if request := environ.get("PDM_PYTHON_VERSION"):
        return search._replace(request=request, requested_in="PDM_PYTHON_VERSION")
    lines = text_of(folder / _VERSION_FILE).strip().splitlines()
    requests = [line for line in lines if not line.lstrip().startswith("#")]
    if len(requests) == 1:
        return search._replace(request=requests[0], requested_in=_VERSION_FILE)
    return search


def _of_pipenv(folder: Path, active: Path | None, environ: Mapping[str, str]) -> PythonSearch:
    pipfile = folder / PIPENV.project_file
    environments = []
    ignores_active = "PIPENV_ACTIVE" in environ or _is_on(environ.get("PIPENV_IGNORE_VIRTUALENVS"))
    if active and environ.get("VIRTUAL_ENV") and not ignores_active:
        environments.append(active)

    usual = Path(environ.get("XDG_DATA_HOME") or "~/.local/share", "virtualenvs")
    if os.name == "nt":
        usual = Path("~/.virtualenvs")
    parent = expand_home(Path(environ.get("WORKON_HOME") or usual))
    digest = base64.urlsafe_b64encode(hashlib.sha256(os.fsencode(pipfile)).digest()[:6]).decode()
    central = _matching(parent, f"*-{digest}")
    if name := environ.get("PIPENV_CUSTOM_VENV_NAME"):
        central = (parent / name,)
    in_project = environ.get("PIPENV_VENV_IN_PROJECT")
    in_project = in_project or _setting([pipfile], "pipenv.venv_in_project")
    if name := text_of(folder / VENV).strip():
        # A file in the place of the folder has a path, or the name of a central environment.
        environments.append(folder / name if "/" in name or os.sep in name else parent / name)
    elif _is_on(in_project):
        environments.append(folder / VENV)
    elif _is_off(in_project):
        environments += central
    else:
        environments += (*central, folder / VENV)

    for key in ("requires.python_full_version", "requires.python_version"):
        if request := _setting([pipfile], key):
            return PythonSearch(tuple(environments), request, pipfile.name)
    variable = "PIPENV_DEFAULT_PYTHON_VERSION"
    return PythonSearch(tuple(environments), environ.get(variable), variable)


def _setting(files: Iterable[Path], key: str) -> str | None:
    """Return the value of a key such as "venv.location" in the first TOML file that has it."""
    *tables, name = key.split(".")
    for file in files:
        value: Any = table(read_toml(file), *tables).get(name)
        if value is not None:
            return str(value)
    return None


def _is_on(value: str | None) -> bool:
    return value is not None and value.lower() in {"1", "true", "yes", "on"}


def _is_off(value: str | None) -> bool:
    return bool(value) and not _is_on(value)


def _matching(parent: Path, pattern: str) -> tuple[Path, ...]:
    """Return the entries of a folder that match a pattern, in the order of the file system."""
    try:
        return tuple(parent.glob(pattern))
    except (OSError, ValueError):  # A stranger's settings may name anything as the folder.
        return ()


_SEARCHES = {POETRY: _of_poetry, PDM: _of_pdm, PIPENV: _of_pipenv}
