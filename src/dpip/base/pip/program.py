"""Finds the user's pip and the possible places of its configuration, and runs it."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from functools import lru_cache
from importlib.machinery import PathFinder
from itertools import chain
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.system.places import PIP_FILE, environment_of, environment_program, pip_configuration
from dpip.base.system.programs import find_program
from dpip.base.system.safe_path import with_safe_path

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

CONFIGURED_PYTHON = "DPIP_CONFIGURED_PYTHON"
"""The variable with a command's Python, if that has a pip.conf and cannot be activated."""
SITE_PACKAGES = ("lib/python*/site-packages", "Lib/site-packages")
_IS_ISOLATED = re.compile(r"^include-system-site-packages *= *false *$", re.MULTILINE)


class PipMissing(DpipError):
    """No Python environment with pip was found."""

    slug = "pip-missing"
    exit_code = 7
    default_hint = "activate an environment that has pip, or run `python -m ensurepip`"


def environment_python(environ: Mapping[str, str] = os.environ) -> Path:
    """Return the Python whose pip is asked for its configuration.

    The first of these that has pip: `CONFIGURED_PYTHON`, the active virtual environment, the conda
    environment, the environment of dpip, Python on PATH.
    """
    folders = [environ.get("VIRTUAL_ENV"), environ.get("CONDA_PREFIX")]
    pythons = [Path(environ[CONFIGURED_PYTHON])] if environ.get(CONFIGURED_PYTHON) else []
    pythons += [environment_program(folder) for folder in folders if folder]
    pythons.append(Path(sys.executable))
    # PATH is searched only if none of these has pip.
    on_path = (Path(program) for name in ("python3", "python") if (program := find_program(name)))
    for python in chain(pythons, on_path):
        if python.is_file() and has_pip(python):
            return python
    raise PipMissing("no Python environment with pip was found")


def has_pip(python: Path) -> bool:
    """Return whether a Python has pip, if possible without starting it."""
    # The Pythons of virtual environments are links to the same file, so the folder counts too.
    own_python = Path(sys.executable)
    # A node may outlive its Python.
    if python.parent == own_python.parent and own_python.exists() and python.samefile(own_python):
        # Not `importlib.util.find_spec`: setuptools hooks into that, and imports more for "pip".
        return PathFinder.find_spec("pip") is not None
    for place in SITE_PACKAGES:
        if any(environment_of(python).glob(f"{place}/pip/__main__.py")):
            return True
    if _imports_only_own_packages(environment_of(python)):
        return False
    return _finds_pip(python, python.lstat().st_mtime_ns)


def _imports_only_own_packages(environment: Path) -> bool:
    """Return whether a virtual environment has no way to find a pip outside its site-packages."""
    try:
        config = (environment / "pyvenv.cfg").read_text("utf-8")
    except (OSError, ValueError):
        return False
    if os.environ.get("PYTHONPATH") or not _IS_ISOLATED.search(config):
        return False
    # A .pth file can add any folder. That of virtualenv and uv, and that of setuptools, do not.
    added = {path.name for place in SITE_PACKAGES for path in environment.glob(f"{place}/*.pth")}
    return added <= {"_virtualenv.pth", "distutils-precedence.pth"}


@lru_cache(16)
def _finds_pip(python: Path, _modified: int) -> bool:
    """Ask a Python, once. Its pip may be anywhere, as in Debian's dist-packages.

    The time of modification is only part of the key: an environment may be made anew at its path.
    """
    code = "import sys, importlib.util as u; sys.exit(u.find_spec('pip') is None)"
    try:
        run_python([python, "-c", code], os.environ)
    except PipMissing:
        return False
    return True


def run_pip(python: Path, *arguments: str, environ: Mapping[str, str] = os.environ) -> str:
    """Return the output of a pip command. Raises PipMissing, also if the command fails."""
    command = [python, "-m", "pip", "--disable-pip-version-check", *arguments]
    # Wide, so that no option in a help text is broken at a hyphen. With `quiet` in its settings,
    # pip would print nothing at all.
    variables = {**environ, "COLUMNS": "400", "PIP_QUIET": "0"}
    variables.pop("FORCE_COLOR", None)  # It would put escape codes into pip's JSON.
    return run_python(command, variables)


def run_python(command: Sequence[object], variables: Mapping[str, str]) -> str:
    """Return the output of a command that begins with a Python. Raises PipMissing."""
    shown = " ".join(map(str, command[:4]))
    try:
        # With the safe path, a pip.py in the current directory is not run in place of pip. Both
        # sides use the same encoding, so that paths arrive intact whatever the locale is.
        done = subprocess.run(
            with_safe_path(*command),
            capture_output=True, encoding="utf-8", errors="surrogateescape", check=False,
            env={**variables, "PYTHONIOENCODING": "utf-8:surrogateescape"}, timeout=60,
        )  # fmt: skip
    except (OSError, subprocess.TimeoutExpired) as error:
        raise PipMissing(f"cannot run {shown}: {error}") from None
    if done.returncode != 0:
        raise PipMissing(f"{shown} failed: {done.stderr.strip()[-300:]}")
    return done.stdout


def last_line(output: str) -> str:
    """Return the answer in the output of a Python. A .pth file may have printed something first."""
    return output.strip().rpartition("\n")[2]


def configuration(python: Path | None, environ: Mapping[str, str]) -> list[Path]:
    """Return the possible paths of pip's configuration, as documented by pip."""
    paths = pip_configuration(environ)
    sites: Iterable[str | None] = (environ.get("VIRTUAL_ENV"), environ.get("CONDA_PREFIX"))
    roots = [Path(site) for site in (*sites, sys.prefix) if site]
    if python is not None:
        roots.append(environment_of(python))
    paths += [root / PIP_FILE for root in roots]
    if named := environ.get("PIP_CONFIG_FILE"):
        paths.append(Path(named))
    return paths


def pip_of(python: Path) -> Path | None:
    """Return the directory of a Python's pip; None if it is not in the usual place."""
    root = environment_of(python)
    patterns = ("lib/python*/*-packages/pip", "Lib/site-packages/pip")
    paths = [path for pattern in patterns for path in root.glob(pattern)]
    # Several Pythons may share a prefix. Then it is not known which pip belongs to this one.
    # conda has one folder under two names.
    return paths[0] if len({path.resolve() for path in paths}) == 1 else None
