"""The environments of commands that run through the node.

This is imported before each install, so it must be quick to import.
"""

from __future__ import annotations

import contextlib
import os
import re
from hashlib import blake2b
from itertools import pairwise
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.client.command_files import project_folders
from dpip.home import Home
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

_SITES = (
    "",
    "site-packages/",
    "lib*/py*/*-packages/",
    "local/lib/py*/*-packages/",
    "Lib/site-packages/",
)


def used_environments(command: Sequence[str], environ: Mapping[str, str]) -> Iterator[Path]:
    """Yield the folders that a command may have installed into."""
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX", "UV_PROJECT_ENVIRONMENT", "PIP_TARGET"):
        if environ.get(name):
            yield Path(environ[name])
    arguments = [part for arg in command for part in arg.split("=", 1)]
    options = list(pairwise(["--python", *arguments]))
    if "pip" in arguments:
        options += [("--python", environ.get(name, "")) for name in ("UV_PYTHON", "PIP_PYTHON")]
    for option, value in options:
        if value and option in {"--target", "-t", "--prefix", "--python", "-p"}:
            path = Path(value)
            yield path.parent.parent if path.parent.name in {"bin", "Scripts"} else path
    if command and Path(command[0]).stem in {"uv", "uvx"}:
        names = {normalize(re.split(r"[^\w.-]", arg)[0]) for arg in arguments}
        yield from (folder for folder in uv_tools(environ).glob("*") if folder.name in names)
    with contextlib.suppress(OSError):
        # The environment is at the root of a project or workspace, which may be further up.
        for start in project_folders(command, Path.cwd(), environ):
            for name in {".venv", environ.get("UV_PROJECT_ENVIRONMENT") or ".venv"}:
                yield from (folder / name for folder in (start, *start.parents))


def uv_tools(environ: Mapping[str, str]) -> Path:
    """Return the folder with the environments of `uv tool install`."""
    data = environ.get("XDG_DATA_HOME") or environ.get("APPDATA") or "~/.local/share"
    return Path(environ.get("UV_TOOL_DIR") or Path(data, "uv", "tools").expanduser())


def remember_environments(home: Path, folders: Iterable[Path]) -> set[Path]:
    """Record and return the folders that exist. Errors are ignored: the install matters more."""
    records, environments = Home(home).environments, set()
    # Most are guesses that do not exist, which `resolve` takes longer to find out.
    for folder in filter(os.path.exists, folders):
        with contextlib.suppress(OSError, RuntimeError):
            environments.add(path := folder.resolve(strict=True))
            record = records / blake2b(bytes(path), digest_size=12).hexdigest()
            if not record.exists():
                records.mkdir(parents=True, exist_ok=True)
                record.write_bytes(bytes(path))
    return environments


def installations(home: Path, name: str) -> Iterator[tuple[str, str, float]]:
    """Yield folder, version and time of a project in each recorded environment that has it now."""
    for record in sorted(Home(home).environments.glob("*")):
        with contextlib.suppress(OSError):
            folder = Path(os.fsdecode(record.read_bytes()))
            for project, version, info in installed(folder):
                if project == name:
                    yield str(folder), version, info.stat().st_mtime


def installed(folder: Path) -> Iterator[tuple[str, str, Path]]:
    """Yield name, version and metadata folder of the packages in an environment."""
    infos = {info.stem: info for site in _SITES for info in folder.glob(f"{site}*.*-info")}
    for stem, info in infos.items():
        project, version, *_ = (*stem.split("-"), "")
        yield normalize(project), version, info
