"""Where the environments of packed executables are. Loaded at every start, like `launcher.py`."""

import os
import sys
import zlib

COMMAND = "dpip-command"
"""File in an environment with the program's command: paths relative to it, one on each line."""


def cache() -> str:
    """Return dpip's cache directory, which contains the environments."""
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
    return os.path.isabs(environment) and os.path.isfile(os.path.join(environment, COMMAND))
