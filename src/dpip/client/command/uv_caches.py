"""Finds uv's cache folders, and records them for the node.

uv installs from its cache without any request, so the node has to delete from that cache what the
user's rules forbid, such as a blocked release. But the node does not see the user's shell variables
or projects. So `dpip setup`, `dpip doctor` and `dpip run` find the caches, and record them in the
home.

Because dpip deletes files there, only the user may choose such a folder. Their *own* caches are the
default one, and those of their variables, options and own uv.toml. Two things do not count:

- A `cache-dir` in a file that uv merely finds, which a clone or another user may have written.
  Nothing in a folder proves that it is a cache: uv writes its CACHEDIR.TAG wherever it is sent.
- The target of a link that a project or another user can have placed.

Each cache is returned by its real path, so that `remove_without_links` can delete in it later.

The folders are found as uv's manual describes, and not by running `uv cache dir`: uv may not be
installed yet, and each `dpip run` would wait for it.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import sys
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.system import users
from dpip.base.system.files import user_id
from dpip.base.system.places import uv_configuration
from dpip.home import Home
from dpip.tools.calls import possible_variables
from dpip.tools.files import Table, read_toml, table
from dpip.tools.uv import UV
from dpip.tools.uv_folders import possible_folders
from dpip.tools.uv_merge import is_variable_on
from dpip.tools.uv_settings import readings

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.client.command.command_files import ToolCommand

CACHE_DIR_VARIABLE = "UV_CACHE_DIR"
_PROJECT_MARKERS = (".git", ".hg", "pyproject.toml", "uv.toml", "setup.py", "requirements.txt")
_MAX_LINKS = 40
"""How many links one path may lead through, as on Linux."""
_OWN_MARK = "own"


class ProjectCache(NamedTuple):
    """A `cache-dir` that is not the user's own."""

    file: Path
    """The file that sets it."""
    replacement: str
    """The value of UV_CACHE_DIR with which uv uses the user's own cache instead."""


def caches_of_command(command: ToolCommand) -> list[Path]:
    """Return the user's own caches of any uv that the command may start. They need not exist."""
    return list(dict.fromkeys(filter(None, _real_paths(command).values())))


def caches_behind_links(command: ToolCommand) -> list[Path]:
    """Return the existing caches that `caches_of_command` has left out because of a link."""
    real_paths = _real_paths(command)
    left_out = (path for path, real in real_paths.items() if real is None and os.path.isdir(path))  # noqa: PTH112
    # If the link leads to another cache of the user, that one is cleaned anyway.
    return [path for path in left_out if path.resolve() not in real_paths.values()]


def _real_paths(command: ToolCommand) -> dict[Path, Path | None]:
    """Return each of the user's own caches with its real path; None behind an untrusted link."""
    folders = _folders_of(command)
    found: dict[Path, Path | None] = {}
    for name in _own_names(command):
        for base in folders:
            real = _resolve_trusted_links(name, base, folders)
            # The same folder may be named twice, and be trusted only by its absolute name.
            found[base / name] = found.get(base / name) or real
    return found


def project_cache(command: ToolCommand) -> ProjectCache | None:
    """Return the `cache-dir` of a project or a script, if the command's uv may use one."""
    environ = command.environ
    if not command.may_start(UV) or _variables_choose_cache(environ):
        return None
    scripts = {
        command.folder / path: table(script.data, "tool", "uv")
        for path, script in command.script_metadata().items()
    }
    # If uv runs a program, that may start a second uv with other settings. Check both.
    for settings in readings(command.argv, command.folder, environ):
        own = _own_setting(settings.files, command)
        for file, values in (*scripts.items(), *settings.files.items()):
            name = values.get("cache-dir")
            if name and str(name) != own and not _is_own_file(file, command):
                return ProjectCache(file, own)
    return None


def _folders_of(command: ToolCommand) -> list[Path]:
    """Return where a relative path may start: an option such as `--directory` moves uv."""
    folders = possible_folders(command.argv, command.folder, command.environ)
    return [Path(os.path.realpath(folder)) for folder in folders]


def _own_names(command: ToolCommand) -> Iterator[str]:
    """Yield each of the user's own caches as it is written."""
    if not command.may_start(UV):
        return
    environ = command.environ
    # Not the option of another program, such as mypy: dpip would delete files in that folder.
    options = (option for call in command.calls_of(UV) for option in call.possible_options)
    names = [option.value for option in options if option.name == "cache-dir" and option.value]
    # The variable may be an argument too, as in `env UV_CACHE_DIR=cache uv sync`.
    names += possible_variables(command.argv, CACHE_DIR_VARIABLE)
    for base in map(_expanded, possible_variables(command.argv, "XDG_CACHE_HOME")):
        names.append(str(default_cache({**environ, "XDG_CACHE_HOME": base})))
    # uv takes "~" for the name of a folder, wherever it is written. But in a script, the shell may
    # expand it first.
    yield from (spelling for name in names for spelling in (name, _expanded(name)))
    # The command may run uv a second time, without `--cache-dir` or the other choices above. So the
    # cache in the variables or the settings counts as well.
    if not _variables_choose_cache(environ):
        for settings in readings(command.argv, command.folder, environ):
            yield _own_setting(settings.files, command)
    elif not is_variable_on(environ, "UV_NO_CACHE"):
        yield environ[CACHE_DIR_VARIABLE]


def _variables_choose_cache(environ: Mapping[str, str]) -> bool:
    """Return whether a variable overrides the `cache-dir` of all files."""
    return is_variable_on(environ, "UV_NO_CACHE") or bool(environ.get(CACHE_DIR_VARIABLE))


def _own_setting(files: Mapping[Path, Table], command: ToolCommand) -> str:
    """Return the cache that uv would use if it read only the user's own among its `files`."""
    own = (values for file, values in files.items() if _is_own_file(file, command))
    return _configured_cache(own, command.environ)


def _is_own_file(file: Path, command: ToolCommand) -> bool:
    """Return whether a file with settings is the user's, the system's, or one that they name."""
    if file in _files_of_user(command.environ):
        return True
    names = [call.value("config-file") for call in command.certain_calls(UV)]
    names.append(command.environ.get("UV_CONFIG_FILE", ""))
    folders = _folders_of(command)
    for name in filter(None, names):
        # With `UV_CONFIG_FILE=uv.toml`, the user has chosen only the name, and a clone the content.
        real = _resolve_trusted_links(name, command.folder, folders)
        if real == Path(os.path.realpath(file)):
            return not _is_in_project(real, folders)
    return False


def _files_of_user(environ: Mapping[str, str]) -> list[Path]:
    return [uv_configuration(scope, environ) for scope in ("user", "global")]


def cache_names_of_user(environ: Mapping[str, str]) -> list[str]:
    """Return uv's caches outside of any project, as they are written. uv uses the first."""
    configured = _configured_cache(map(read_toml, _files_of_user(environ)), environ)
    if variable := environ.get(CACHE_DIR_VARIABLE):
        return [variable, configured]
    return [configured]


def caches_of_user(environ: Mapping[str, str]) -> list[Path]:
    """Return the real paths of `cache_names_of_user`, without those behind an untrusted link."""
    here = Path.cwd()
    caches = (_resolve_trusted_links(name, here, [here]) for name in cache_names_of_user(environ))
    return list(dict.fromkeys(filter(None, caches)))


def default_cache(environ: Mapping[str, str]) -> Path:
    """Return the cache of a uv without settings."""
    if os.name == "nt":
        return Path(environ.get("LOCALAPPDATA", ""), "uv", "cache")
    if sys.platform == "darwin" and os.path.exists(legacy := _expanded("~/Library/Caches/uv")):  # noqa: PTH110
        return Path(legacy)  # uv goes on using the cache of its versions before 0.3.
    base = Path(environ.get("XDG_CACHE_HOME", ""))
    # uv ignores a relative path, as the XDG specification demands.
    return Path(base if base.is_absolute() else _expanded("~/.cache"), "uv")


def _configured_cache(tables: Iterable[Table], environ: Mapping[str, str]) -> str:
    names = (values.get("cache-dir") for values in tables)
    return str(next(filter(None, names), default_cache(environ)))


def _expanded(name: str) -> str:
    return os.path.expanduser(name)  # noqa: PTH111 - this raises nothing


# Links


def _resolve_trusted_links(name: str, base: Path, projects: Sequence[Path]) -> Path | None:
    """Return the real path of `base / name`; None if it leads through an untrusted link.

    `projects` are the folders in which the command works. Each part of the path is looked at only
    once, so a link that appears meanwhile is not followed.
    """
    real, remaining, links = Path(), list((base / name).parts), 0
    while remaining:
        part = remaining.pop(0)
        path = real.parent if part == ".." else real / part
        try:
            status = path.lstat()
            target = path.readlink()
        except (OSError, ValueError):
            real = path  # It is no link, or does not exist yet.
            continue
        links += 1
        # Any project can have a link with a relative name, such as `.uv-cache`.
        may_be_from_project = not Path(name).is_absolute() or _is_in_project(path, projects)
        if may_be_from_project or _is_of_other_user(status, real) or links > _MAX_LINKS:
            return None
        # Windows puts this prefix before the target of a link.
        remaining[:0] = Path(str(target).removeprefix("\\\\?\\")).parts
    return real


def _is_in_project(path: Path, projects: Sequence[Path]) -> bool:
    """Return whether a path is below one of `projects`, or below a folder that looks like one."""
    home = Path(os.path.realpath(_expanded("~")))
    for folder in path.parents:
        if home.is_relative_to(folder):
            # People work in their home directory, and keep it in git. A link such as ~/.cache is
            # theirs all the same.
            return False
        # A file does not make its own folder a project, as /opt/company/uv.toml would.
        markers = {folder / name for name in _PROJECT_MARKERS} - {path}
        if folder in projects or any(map(os.path.lexists, markers)):
            return True
    return False


def _is_of_other_user(link: os.stat_result, folder: Path) -> bool:
    """Return whether another user than root owns a link, or the folder that it is in."""
    if os.name == "nt":
        return False  # Python knows no owners there.
    try:
        return not {link.st_uid, folder.lstat().st_uid} <= {0, user_id()}
    except OSError:
        return True


# The records for the node


def remember_caches(home: Path, caches: Iterable[Path]) -> None:
    """Record caches for the node. Errors are ignored: the command matters more."""
    # Each record is a file with the cache's path, a NUL byte and `_OWN_MARK`. Its name is a hash.
    records = Home(home).uv_caches
    for cache in caches:
        if users.other_owner(cache) is not None:
            continue  # Root's node must not delete in a folder that another user controls.
        record = records / blake2b(bytes(cache), digest_size=12).hexdigest()
        text = bytes(cache) + b"\0" + _OWN_MARK.encode()
        with contextlib.suppress(OSError):
            if not record.exists() or record.read_bytes() != text:
                records.mkdir(parents=True, exist_ok=True)
                record.write_bytes(text)


def known_caches(home: Path) -> list[Path]:
    """Return the recorded caches, including the primary machine's if the home is shared."""
    records = {path.name: path for folder in _record_folders(home) for path in folder.glob("*")}
    caches = []
    for _, record in sorted(records.items()):
        # If a full disk has cut off the NUL, unpacking raises ValueError.
        with contextlib.suppress(OSError, ValueError):
            folder, mark = os.fsdecode(record.read_bytes()).split("\0")
            # An earlier dpip has written no mark, and has also recorded the caches of projects.
            is_own = mark == _OWN_MARK or Path(folder) in caches_of_user(os.environ)
            # Only real paths are recorded. A `git pull` may have put a link there since.
            if is_own and os.path.realpath(folder) == folder:
                caches.append(Path(folder))
    return caches


def forget_caches(home: Path) -> None:
    """Make the node leave all caches alone."""
    for folder in _record_folders(home):
        shutil.rmtree(folder, ignore_errors=True)


def _record_folders(home: Path) -> tuple[Path, Path]:
    # `dpip setup` runs on one machine of a shared home, and plain uv then on all of them.
    return Home(home).shared.uv_caches, Home(home).uv_caches
