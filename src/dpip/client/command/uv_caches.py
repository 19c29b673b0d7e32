"""Finds uv's cache folders, and records them for the node, dpip's caching server.

uv installs from its cache without any request, so the node has to delete from that cache what the
user's rules forbid, such as a blocked release. But the node does not see the user's shell variables
or projects. So `dpip setup`, `dpip doctor` and `dpip run` find the caches, and record them in the
*home*, dpip's data directory.

Because the node deletes files there, a cloned repository must not be able to choose just any
folder. A cache is *trusted* if the user has chosen it, or if it is in the project that names it.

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

from dpip.base.system import users
from dpip.home import Home
from dpip.tools.files import table
from dpip.tools.uv import UV
from dpip.tools.uv_settings import (
    UvSettings,
    is_variable_on,
    possible_folders,
    readings,
    settings_of_uv,
)

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.client.command.command_files import ToolCommand

CACHE_DIR_VARIABLE = "UV_CACHE_DIR"


def caches_of_command(command: ToolCommand) -> list[Path]:
    """Return the trusted caches of any uv that the command may start. They need not exist."""
    return list(
        dict.fromkeys(cache for cache, is_trusted in _caches_with_trust(command) if is_trusted)
    )


def caches_outside_project(command: ToolCommand) -> list[Path]:
    """Return the existing caches that are not trusted: outside the project that chose them.

    Nothing may be deleted there. A cloned repository can set `cache-dir` to a folder with the
    user's own files. uv then writes its CACHEDIR.TAG there, so that tag proves nothing.
    """
    trusted = caches_of_command(command)
    others = (cache for cache, _ in _caches_with_trust(command) if cache not in trusted)
    return [cache for cache in dict.fromkeys(others) if os.path.isdir(cache)]  # noqa: PTH112


def _caches_with_trust(command: ToolCommand) -> Iterator[tuple[Path, bool]]:
    """Yield the caches of a command, each with whether dpip may delete in it."""
    if not command.may_start(UV):
        return
    # A relative path may start in any folder to which an option such as `--directory` sends uv.
    bases = possible_folders(command.argv, command.folder, command.environ)
    for name, settings_file in _cache_settings(command):
        path = Path(os.path.expanduser(name))  # noqa: PTH111
        for base in _real_paths(bases):
            cache = Path(os.path.realpath(base / path))
            if settings_file is not None and _is_in_folder_of(settings_file, cache):
                # The cache is in the project that names it.
                yield cache, True
            elif not path.is_absolute() and _escapes_by_symlink(cache, base, path):
                # With `UV_CACHE_DIR=.uv-cache`, a repository can have a symlink of that name.
                yield cache, False
            elif settings_file is None:
                # The cache is from an argument or a variable, or is uv's default.
                yield cache, True
            else:
                yield cache, _is_chosen_by_user(cache, settings_file, command)


def _is_in_folder_of(file: Path, cache: Path) -> bool:
    return cache.is_relative_to(os.path.realpath(file.parent))


def _escapes_by_symlink(cache: Path, base: Path, path: Path) -> bool:
    """Return whether `cache`, the real path of `base / path`, is outside `base` through a link."""
    return not cache.is_relative_to(base) and cache != Path(os.path.normpath(base / path))


def _cache_settings(command: ToolCommand) -> Iterator[tuple[str, Path | None]]:
    """Yield each cache folder as it is written, with the file that sets it, or else None."""
    argv, folder, environ = command.argv, command.folder, command.environ
    # The variable may be an argument too, as in `env UV_CACHE_DIR=cache uv sync`.
    for name in command.values("--cache-dir", CACHE_DIR_VARIABLE):
        yield name.strip("'\";"), None
    for name in command.values("XDG_CACHE_HOME"):
        yield f"{name}/uv", None
    for path, script in command.script_metadata().items():
        if in_script := table(script.data, "tool", "uv").get("cache-dir"):
            yield str(in_script), folder / path
    # The command may run uv a second time, without `--cache-dir` or the other choices above. So the
    # cache in the variables or the settings counts as well.
    if is_variable_on(environ, "UV_NO_CACHE"):
        return
    if environ.get(CACHE_DIR_VARIABLE):
        yield environ[CACHE_DIR_VARIABLE], None
        return
    # If uv runs a program, that may start a second uv with other settings. Check both.
    for settings in readings(argv, folder, environ):
        files = (path for path, values in settings.files.items() if values.get("cache-dir"))
        yield _configured_cache(settings, environ), next(files, None)


def _is_chosen_by_user(cache: Path, file: Path, command: ToolCommand) -> bool:
    """Return whether the user, and not a project, has chosen the `cache` that `file` sets.

    That is so if uv uses the same cache outside of any project, or if `--config-file` names `file`.
    """
    config_files = _real_paths(command.folder / name for name in command.values("--config-file"))
    user_caches = (*caches_of_user(command.environ), *_real_paths([default_cache(command.environ)]))
    return cache in user_caches or Path(os.path.realpath(file)) in config_files


def caches_of_user(environ: Mapping[str, str]) -> list[Path]:
    """Return uv's caches outside of any project: UV_CACHE_DIR, and the one used without it."""
    # Seen from the root of the file system, the current project and its settings do not count.
    settings = settings_of_uv((), Path(Path.cwd().anchor), environ)
    names = (environ.get(CACHE_DIR_VARIABLE), _configured_cache(settings, environ))
    return _real_paths(Path(os.path.expanduser(name)) for name in names if name)  # noqa: PTH111


def default_cache(environ: Mapping[str, str]) -> Path:
    """Return the cache of a uv without settings."""
    if os.name == "nt":
        return Path(environ.get("LOCALAPPDATA", ""), "uv", "cache")
    return Path(environ.get("XDG_CACHE_HOME") or os.path.expanduser("~/.cache"), "uv")  # noqa: PTH111


def _configured_cache(settings: UvSettings, environ: Mapping[str, str]) -> str:
    return str(settings.value("cache-dir") or default_cache(environ))


def _real_paths(folders: Iterable[Path]) -> list[Path]:
    return [Path(path) for path in dict.fromkeys(map(os.path.realpath, folders))]


def remember_caches(home: Path, caches: Iterable[Path]) -> None:
    """Record caches for the node. Errors are ignored: the command matters more."""
    # Each record is a file with the cache's path and a NUL byte, named after the path's hash.
    records = Home(home).uv_caches
    for cache in caches:
        if users.other_owner(cache) is not None:
            continue  # Root's node must not delete in a folder that another user controls.
        record = records / blake2b(bytes(cache), digest_size=12).hexdigest()
        text = bytes(cache) + b"\0"
        with contextlib.suppress(OSError):
            if not record.exists() or record.read_bytes() != text:
                records.mkdir(parents=True, exist_ok=True)
                record.write_bytes(text)


def known_caches(home: Path) -> list[Path]:
    """Return the recorded caches, including the primary machine's if the home is shared."""
    records = {path.name: path for folder in _record_folders(home) for path in folder.glob("*")}
    caches = []
    for _, record in sorted(records.items()):
        # A record is the cache's path and a NUL byte. Older records go on with the path of the uv
        # program, which is ignored. If a full disk has cut off the NUL, unpacking raises
        # ValueError.
        with contextlib.suppress(OSError, ValueError):
            folder, _ = os.fsdecode(record.read_bytes()).split("\0")
            # Only real paths are recorded. A `git pull` may have put a link there since.
            if os.path.realpath(folder) == folder:
                caches.append(Path(folder))
    return caches


def forget_caches(home: Path) -> None:
    """Make the node leave all caches alone."""
    for folder in _record_folders(home):
        shutil.rmtree(folder, ignore_errors=True)


def _record_folders(home: Path) -> tuple[Path, Path]:
    # `dpip setup` runs on one machine of a shared home, and plain uv then on all of them.
    return Home(home).shared.uv_caches, Home(home).uv_caches
