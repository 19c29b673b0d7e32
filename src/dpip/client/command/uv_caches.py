"""Where uv has its caches, and which of them a home knows.

uv installs from its cache without asking anybody, so the node has to remove what its rules forbid.
It sees no shell and no project. Commands do, and tell it: `dpip setup`, `dpip doctor`, `dpip run`.

The folders are found as uv's manual describes, and not by running `uv cache dir`: uv may not be
installed yet, and each `dpip run` would wait for it.
"""

from __future__ import annotations

import contextlib
import os
import shutil
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.home import Home
from dpip.tools.files import table
from dpip.tools.uv import UV
from dpip.tools.uv_settings import UvSettings, possible_folders, readings, settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from dpip.client.command.command_files import ToolCommand

VARIABLE = "UV_CACHE_DIR"


def caches_of_command(command: ToolCommand) -> list[Path]:
    """Return the caches that a uv may use which this command starts. They may not exist."""
    if not command.may_start(UV):
        return []
    argv, folder, environ = command.argv, command.folder, command.environ
    # The variable may be an argument too, as in `env UV_CACHE_DIR=cache uv sync`.
    names = [each.strip("'\";") for each in command.values("--cache-dir", VARIABLE)]
    names += [f"{each}/uv" for each in command.values("XDG_CACHE_HOME")]
    scripts = (table(each.data, "tool", "uv") for each in command.scripts().values())
    names += [str(each["cache-dir"]) for each in scripts if "cache-dir" in each]
    # A script may run uv a second time, without that option. So the usual cache counts as well.
    if environ.get("UV_NO_CACHE", "").lower() not in {"1", "true"}:
        configured = (_configured(each, environ) for each in readings(argv, folder, environ))
        names += [environ[VARIABLE]] if environ.get(VARIABLE) else configured
    bases = possible_folders(argv, folder, environ)
    return _real_paths(base / os.path.expanduser(name) for name in names for base in bases)  # noqa: PTH111


def caches_of_user(environ: Mapping[str, str]) -> list[Path]:
    """Return the caches that uv uses outside of any project, in this shell and in others."""
    settings = settings_of_uv((), Path(Path.cwd().anchor), environ)
    names = (environ.get(VARIABLE), _configured(settings, environ))
    return _real_paths(Path(os.path.expanduser(name)) for name in names if name)  # noqa: PTH111


def default_cache(environ: Mapping[str, str]) -> Path:
    """Return the cache of a uv without settings."""
    if os.name == "nt":
        return Path(environ.get("LOCALAPPDATA", ""), "uv", "cache")
    return Path(environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "uv")  # noqa: PTH111


def _configured(settings: UvSettings, environ: Mapping[str, str]) -> str:
    return str(settings.value("cache-dir") or default_cache(environ))


def _real_paths(folders: Iterable[Path]) -> list[Path]:
    return [Path(each) for each in dict.fromkeys(map(os.path.realpath, folders))]


def remember_caches(home: Path, caches: Iterable[Path]) -> None:
    """Record caches for the node. Errors are ignored: the command matters more."""
    records = Home(home).uv_caches
    for cache in caches:
        record = records / blake2b(bytes(cache), digest_size=12).hexdigest()
        text = bytes(cache) + b"\0"
        with contextlib.suppress(OSError):
            if not record.exists() or record.read_bytes() != text:
                records.mkdir(parents=True, exist_ok=True)
                record.write_bytes(text)


def known_caches(home: Path) -> list[Path]:
    """Return the caches that commands have recorded; on a secondary, also those of the primary."""
    records = {path.name: path for folder in _records(home) for path in folder.glob("*")}
    caches = []
    for _, record in sorted(records.items()):
        # A record without its separator was cut off by a full disk. In older records, the path of
        # a uv follows it, which is no longer used.
        with contextlib.suppress(OSError, ValueError):
            folder, _ = os.fsdecode(record.read_bytes()).split("\0")
            caches.append(Path(folder))
    return caches


def forget_caches(home: Path) -> None:
    """Make the node leave all caches alone."""
    for folder in _records(home):
        shutil.rmtree(folder, ignore_errors=True)


def _records(home: Path) -> tuple[Path, Path]:
    # `dpip setup` runs on one machine of a shared home, and plain uv then on all of them.
    return Home(home).shared.uv_caches, Home(home).uv_caches
