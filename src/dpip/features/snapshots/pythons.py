"""`--with-python`: finds the archives that uv would download for the Pythons of a snapshot.

dpip manages no Pythons. It asks uv for a URL, and carries that file like any archive by URL. On the
machine without a network, uv compares it with the hash that is built into uv, and installs it.

A *task* is one project for one Python and platform (`InstallTask`). Each archive becomes a further
task, which only downloads it.
"""

from __future__ import annotations

import os
import subprocess
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from dpip import projects
from dpip.base.errors import DpipError
from dpip.base.http.urls import filename_in, index_root
from dpip.base.system.programs import find_program
from dpip.features.prefetch import platforms
from dpip.features.prefetch.reading.needs import InstallTask, LocalProject
from dpip.features.prefetch.reading.pythons import in_version_file, minor_version
from dpip.tools.uv import UV
from dpip.tools.uv_pythons import PythonArchive

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.resolver.markers.environment import Target


TIMEOUT = 120.0
_LIST_ARGUMENTS = (
    "python",
    "list",
    "--only-downloads",
    "--all-platforms",
    "--all-arches",
    "--all-versions",
)
_SYSTEMS = {"linux": "linux", "darwin": "macos", "win32": "windows"}
_ARCHITECTURES = {
    "amd64": "x86_64",
    "arm64": "aarch64",
    "i686": "x86",
    "armv7l": "armv7",
    "ppc64le": "powerpc64le",
    "riscv64": "riscv64gc",
}
"""uv's names for architectures, where they differ from those of `platform_machine`."""


class PythonNotFound(DpipError):
    """`--with-python` found no archive, because uv is missing or offers none for a target."""

    slug = "python-not-found"


class _Download(msgspec.Struct):
    """A row of `uv python list --output-format json`."""

    version: str
    url: str
    implementation: str
    variant: str
    os: str
    arch: str
    libc: str


@dataclass(frozen=True, slots=True)
class PythonDownloads:
    """A task for each archive. Another version of uv may ask for other archives."""

    tasks: list[InstallTask]
    uv_version: str | None


def find_pythons(tasks: Sequence[InstallTask], chosen: Sequence[str]) -> PythonDownloads:
    """Ask uv for the Python of each task. `chosen` are the values of `--python`.

    Raises PythonNotFound.
    """
    if (uv := find_program(UV.name)) is None:
        raise PythonNotFound(
            "--with-python needs uv, which is not on PATH",
            hint="install the version of uv that the closed machine will have",
        )
    downloads = cache(lambda version: _downloads(uv, version))
    by_url: dict[str, InstallTask] = {}
    # The tasks of `--with` only repeat the Pythons of the projects, so they count only without any.
    of_projects = [task for task in tasks if not task.project.requirement]
    for task in of_projects or tasks:
        for version in _versions_for(task, chosen):
            url = _url_for(task, version, downloads(version))
            project = LocalProject(Path("--with-python"))
            by_url[url] = InstallTask(project, task.machines, downloads=(url,))
    return PythonDownloads([*by_url.values()], _version_of_uv(uv))


def _versions_for(task: InstallTask, chosen: Sequence[str]) -> list[str]:
    """Return the versions to ask uv for: the task's own, such as "3.13", for its newest release.

    Exact ones such as "3.13.2" in `--python`, UV_PYTHON or .python-version take its place.
    """
    named = (*chosen, os.environ.get("UV_PYTHON"), in_version_file(task.project.folder))
    exact = [
        version
        for version in named
        if version and version != task.python and minor_version(version) == task.python
    ]
    return exact or [task.python]


def _url_for(task: InstallTask, version: str, downloads: Sequence[_Download]) -> str:
    """Return the URL of the newest download for a task's platform. Raises PythonNotFound.

    Versions that the project's requires-python allows are preferred.
    """
    pythons = projects.read(task.project.path).python
    fitting = [download for download in downloads if _is_for(download, task.target)]
    if not fitting:
        raise PythonNotFound(
            f"uv has no download of Python {version} for {platforms.platform_of(task.target)}",
            hint="see `uv python list --all-platforms --all-versions`; a newer uv knows newer"
            " Pythons",
        )
    allowed = [download for download in fitting if pythons.includes(download.version)]
    url = (allowed or fitting)[0].url  # uv lists the newest first.
    if not (index_root(url) and PythonArchive.parse(filename_in(url))):
        raise PythonNotFound(
            f"uv gets Python {version} from {url}, which is not an"
            " `install_only` archive of python-build-standalone on a web server",
            hint="copy that file yourself, and leave out --with-python",
        )
    return url


def _is_for(download: _Download, target: Target) -> bool:
    """Return whether a download is the usual CPython for the platform of a target."""
    if download.implementation != "cpython" or download.variant != "default":
        return False
    if download.libc.endswith("eabi"):
        return False  # On ARM, the wheels of Linux need hardware floating point ("eabihf").
    machine = target.variables["platform_machine"].lower()
    has_musl = platforms.system_of(target).system == "musllinux"
    return (
        download.os == _SYSTEMS.get(target.variables["sys_platform"])
        and download.arch == _ARCHITECTURES.get(machine, machine)
        and download.libc.startswith("musl") == has_musl
    )


def _version_of_uv(uv: str) -> str | None:
    # It prints a line such as "uv 0.9.5 (x86_64-unknown-linux-gnu)".
    words = _run_uv(uv, "--version").split()
    return words[1] if len(words) > 1 else None


def _downloads(uv: str, version: str) -> list[_Download]:
    """Return the archives of a version of Python that uv offers, for all platforms."""
    # With --directory, uv reads the project's settings, which may name a mirror. --no-cache keeps
    # it from writing to whichever folder they name as its cache.
    project = ("--directory", str(Path.cwd()), "--no-cache")
    printed = _run_uv(uv, *_LIST_ARGUMENTS, *project, "--output-format", "json", version)
    try:
        return msgspec.json.decode(printed, type=list[_Download])
    except msgspec.DecodeError as error:
        raise PythonNotFound(f"dpip cannot read the output of `uv python list`: {error}") from None


def _run_uv(uv: str, *arguments: str) -> str:
    """Return what uv prints. Raises PythonNotFound."""
    # This overrides a setting that forbids downloads here: they are listed for another machine.
    environ = {**os.environ, "UV_PYTHON_DOWNLOADS": "manual"}
    try:
        done = subprocess.run(
            [uv, *arguments],
            # Not in the project's folder: if uv is a shim of asdf, a file there could make it run
            # any program.
            cwd=Path(uv).anchor,
            env=environ,
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=TIMEOUT,
            check=False,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise PythonNotFound(f"cannot run {uv}: {error}") from None
    if done.returncode:
        reason = done.stderr.strip().partition("\n")[0]
        raise PythonNotFound(f"uv cannot list its Pythons: {reason}", hint="try a newer uv")
    return done.stdout
