"""Where the environments of packed executables are. Loaded at every start, like `launcher.py`."""

import os
import sys
import zlib

COMMAND = "dpip-command"
"""File in an environment with the program's command: paths relative to it, one on each line."""


def cache() -> str:
    """Return dpip's cache directory, which contains the environments."""
    usual = _usual_cache()
    if sys.platform != "win32" and os.geteuid() == 0 and _is_of_another_user(usual):
        # As after `sudo -E`. That user could not delete root's files, and could replace the
        # program that root runs. Nothing can be created below the null device.
        return temporary_cache() or os.devnull
    return usual


def _is_of_another_user(path: str) -> bool:
    """Return whether a path, or the folder in which it would be created, is not root's."""
    while path and not os.path.exists(path):
        path = os.path.dirname(path)
    return bool(path) and (os.stat(path).st_uid != 0 or os.lstat(path).st_uid != 0)


def temporary_cache() -> str:
    """Return a lasting directory among the temporary files that only this user can write, or "".

    Its name is predictable, so another user may have created it, with a program of theirs in it.
    """
    import contextlib  # noqa: PLC0415 - each start would wait for these
    import stat  # noqa: PLC0415
    import tempfile  # noqa: PLC0415

    user = 0  # Windows has a temporary directory for each user
    if sys.platform != "win32":
        user = os.geteuid()
    try:
        path = os.path.join(tempfile.gettempdir(), f"dpip-packs-{user}")
        with contextlib.suppress(FileExistsError):
            os.mkdir(path, 0o700)
        status = os.lstat(path)
    except OSError:
        return ""
    is_private = os.name == "nt" or (status.st_uid == user and not status.st_mode & 0o077)
    return path if is_private and stat.S_ISDIR(status.st_mode) else ""


def _usual_cache() -> str:
    named = os.environ.get("DPIP_CACHE_DIR")
    if named:
        return os.path.abspath(os.path.expanduser(named))
    system = sys.platform
    if system == "darwin":
        return os.path.expanduser("~/Library/Caches/dpip")
    if system == "win32":
        local = os.environ.get("LOCALAPPDATA") or os.path.expanduser("~")
        return os.path.join(local, "dpip", "Cache")
    base = os.environ.get("XDG_CACHE_HOME", "")
    return os.path.join(base if os.path.isabs(base) else os.path.expanduser("~/.cache"), "dpip")


def home() -> str:
    """Return dpip's home, as `find_home` in dpip's settings does."""
    named = os.environ.get("DPIP_HOME")
    if named:
        return os.path.expanduser(named)
    system = sys.platform
    if system == "win32":
        local = os.environ.get("LOCALAPPDATA") or os.path.expanduser("~")
        return os.path.join(local, "dpip", "Home")
    default = "~/Library/Application Support" if system == "darwin" else "~/.local/share"
    base = os.environ.get("XDG_DATA_HOME", "").strip() or os.path.expanduser(default)
    return os.path.join(base, "dpip")


def base_python() -> str:
    """Return the path of this interpreter, outside of any virtual environment."""
    path: str = getattr(sys, "_base_executable", sys.executable)
    return path if os.name == "nt" else os.path.realpath(path)


def environment_path(parent: str, key: str) -> str:
    """Return the directory in `parent` for this archive and this interpreter.

    An environment names its interpreter and itself by absolute paths, so another one is needed if
    Python is replaced, the cache is moved, or another kind of machine shares the home.
    """
    machine = os.uname().machine if hasattr(os, "uname") else ""
    identity = zlib.crc32(ascii((base_python(), sys.version, machine, parent)).encode())
    return os.path.join(parent, f"{key}-{sys.implementation.cache_tag}-{identity:08x}")


def is_complete(environment: str) -> bool:
    """Return whether an environment can be used. A relative path means that there is no home."""
    # A cleaner that is at work during the first start may miss the file that is written last.
    files = (os.path.join(environment, name) for name in (COMMAND, "pyvenv.cfg"))
    return os.path.isabs(environment) and all(map(os.path.isfile, files))
