"""The versions of dpip, Python, the system and the package tools, for a bug report.

`dpip doctor` shows them. Where possible, a version is read from the name of a `.dist-info` folder,
which is faster than running the tool.

No program of the current folder is run: a cloned repository may have its own `.venv`.
"""

from __future__ import annotations

import platform
import re
import subprocess
import sys
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip import __version__
from dpip.base.system.places import environment_of
from dpip.base.system.programs import absolute_search_path, find_program
from dpip.base.threads.workers import in_parallel
from dpip.client.environments.target_environment import version_from_files
from dpip.tools import TOOLS

if TYPE_CHECKING:
    from collections.abc import Mapping

TIMEOUT = 5.0
"""Seconds that a program gets to print its version."""
_VERSION = re.compile(r"\d{1,9}(?:\.\d{1,9}){1,3}(?:\.?(?:a|b|rc|post|dev)\d{1,9})*", re.ASCII)
_SITE_PACKAGES = ("lib/python*/site-packages", "lib/python*/dist-packages", "Lib/site-packages")


class Versions(NamedTuple):
    """Versions as text. None stands for one that could not be found out."""

    dpip: str
    dpip_python: str
    """The Python that runs dpip, such as "CPython 3.13.1"."""
    system: str
    python: str | None
    """The Python that `dpip install` installs for, such as "3.12"."""
    tools: dict[str, str | None]
    """The version of each package tool that is installed, by its name."""


def find_versions(python: Path | None, environ: Mapping[str, str]) -> Versions:
    """Return the versions. Tools are found on the PATH of `environ`; installs go to `python`."""
    search_path = absolute_search_path(environ)
    programs = {}
    for tool in TOOLS:
        if program := find_program(tool.name, search_path):
            programs[tool.name] = program
    target_pip_version = _installed_version("pip", environment_of(python)) if python else None
    if target_pip_version:
        # `dpip install` uses the pip of the target environment, even if PATH has another one.
        programs.pop("pip", None)
    tasks = [partial(_tool_version, name, program) for name, program in programs.items()]
    tools = dict(in_parallel(tasks, len(TOOLS)))
    if target_pip_version:
        tools["pip"] = target_pip_version
    python_version = version_from_files(python) if python else ()
    return Versions(
        dpip=__version__,
        dpip_python=f"{platform.python_implementation()} {platform.python_version()}",
        system=_system(),
        python=".".join(map(str, python_version)) or None,
        tools=dict(sorted(tools.items())),
    )


def printed_version(program: str) -> str:
    """Return the output of `program --version`; "" if it cannot be run, or takes too long."""
    with suppress(OSError, subprocess.TimeoutExpired):
        return subprocess.run(
            [program, "--version"],
            # A file in the current folder can make a shim of asdf run any program.
            cwd=Path(program).anchor,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            errors="replace",
            timeout=TIMEOUT,
            check=False,
        ).stdout
    return ""


def _tool_version(name: str, program: str) -> tuple[str, str | None]:
    # Most tools are Python programs, which take up to a second to start. pipx puts a link on PATH,
    # which leads to `bin/poetry` in the tool's environment.
    if version := _installed_version(name, Path(program).resolve().parent.parent):
        return name, version
    match = _VERSION.search(printed_version(program))
    return name, match[0] if match else None


def _installed_version(project: str, environment: Path) -> str | None:
    """Return the version of a project in an environment, by the name of its `.dist-info`."""
    versions = set()
    for folder in _SITE_PACKAGES:
        for path in environment.glob(f"{folder}/{project}-*.dist-info"):
            if match := _VERSION.match(path.name.removeprefix(f"{project}-")):
                versions.add(match[0])
    # A prefix such as /usr may have several Pythons, each with another version.
    return versions.pop() if len(versions) == 1 else None


def _system() -> str:
    """Return a text such as "Linux 6.8.0 x86_64, Ubuntu 24.04.1 LTS"."""
    if sys.platform == "darwin":
        text = f"macOS {platform.mac_ver()[0]} {platform.machine()}"
    else:
        text = f"{platform.system()} {platform.release()} {platform.machine()}"
    with suppress(OSError):
        text += f", {platform.freedesktop_os_release()['PRETTY_NAME']}"
    return text
