"""Where dpip and package tools keep their files, as their manuals say."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

_IS_WINDOWS, _IS_MAC = sys.platform == "win32", sys.platform == "darwin"

PYTHON = ("Scripts", "python.exe") if _IS_WINDOWS else ("bin", "python")
"""The interpreter in a virtual environment."""
PIP_FILE = "pip.ini" if _IS_WINDOWS else "pip.conf"
"""The name of pip's configuration."""


def expand_home(path: str | Path) -> Path:
    """Return a path with `~` expanded. As in a shell, `~name` of no user stays as it is."""
    return Path(os.path.expanduser(path))  # pathlib would raise RuntimeError


def environment_program(folder: str | Path) -> Path:
    """Return the interpreter of a virtual environment or a conda environment; it may not exist."""
    of_conda = Path(folder, "python.exe")
    is_conda = _IS_WINDOWS and of_conda.is_file() and Path(folder, "conda-meta").is_dir()
    return of_conda if is_conda else Path(folder, *PYTHON)


def environment_of(python: Path) -> Path:
    """Return the environment or the installation that an interpreter belongs to."""
    is_at_top = _IS_WINDOWS and python.parent.name.lower() != "scripts"
    return python.parent if is_at_top else python.parent.parent


def default_home() -> Path:
    """Return the home directory that is used if DPIP_HOME is not set."""
    import platformdirs

    folder = platformdirs.user_data_path("dpip", appauthor=False)
    # There, the cache is in this directory too.
    return folder / "Home" if _IS_WINDOWS else folder


def pip_configuration(environ: Mapping[str, str]) -> list[Path]:
    """Return the possible files of pip's configuration for this user, and for all users."""
    home = Path.home()
    if _IS_WINDOWS:
        folders = [_roaming(environ), _program_data(environ), home]
        return [folder / "pip" / PIP_FILE for folder in folders]
    folders = [*_shared_configuration(environ), _configuration(environ)]
    if _IS_MAC:
        data = [*environ.get("XDG_DATA_DIRS", "").split(os.pathsep), environ.get("XDG_DATA_HOME")]
        data += ["/Library/Application Support", "/opt/homebrew/share", "/usr/local/share"]
        folders += [home / "Library/Application Support", *map(Path, filter(None, data))]
    others = [Path("/etc", PIP_FILE), home / ".pip" / PIP_FILE]
    return [*(folder / "pip" / PIP_FILE for folder in folders), *others]


def uv_configuration(scope: str, environ: Mapping[str, str]) -> Path:
    """Return the configuration file of uv for this user ("user"), or for all users ("global")."""
    paths = uv_configurations(scope, environ)
    return next((path for path in paths[:-1] if path.is_file()), paths[-1])


def uv_configurations(scope: str, environ: Mapping[str, str]) -> list[Path]:
    """Return the possible files of `uv_configuration`. uv takes the first that exists."""
    if scope == "user":
        return [(_roaming if _IS_WINDOWS else _configuration)(environ) / "uv" / "uv.toml"]
    shared = [*_shared_configuration(environ), Path("/etc")]
    folders = [_program_data(environ)] if _IS_WINDOWS else shared
    return [folder / "uv" / "uv.toml" for folder in folders]


def shell_startup_files(environ: Mapping[str, str], *, for_all_users: bool) -> list[Path]:
    """Return the files that the shells of this user, or of all users, run when they start.

    They need not exist yet. Windows has none: by default, PowerShell does not run its profile.
    """
    if _IS_WINDOWS:
        return []
    if for_all_users:
        folder = Path("/etc/profile.d")
        return [folder / "dpip.sh"] if folder.is_dir() else []
    home, shell = Path.home(), Path(environ.get("SHELL") or "bash").name
    # At login, bash reads only the first of these that exists, so a new one would hide .profile.
    of_bash = [home / name for name in (".bash_profile", ".bash_login") if (home / name).is_file()]
    paths = [home / ".profile", *of_bash[:1]]
    if shell in {"bash", "sh"} or (home / ".bashrc").is_file():
        paths.append(home / ".bashrc")
    of_zsh = Path(environ.get("ZDOTDIR") or home)
    if shell == "zsh" or (of_zsh / ".zshrc").is_file():
        paths.append(of_zsh / ".zshenv")
    of_fish = _configuration(environ) / "fish"
    if shell == "fish" or of_fish.is_dir():
        paths.append(of_fish / "conf.d" / "dpip.fish")
    return paths


def uv_data(environ: Mapping[str, str]) -> Path:
    """Return the directory in which uv installs Pythons and tools."""
    if _IS_WINDOWS:
        return _roaming(environ) / "uv"
    return Path(environ.get("XDG_DATA_HOME") or Path.home() / ".local/share", "uv")


def _configuration(environ: Mapping[str, str]) -> Path:
    return Path(environ.get("XDG_CONFIG_HOME") or Path.home() / ".config")


def _shared_configuration(environ: Mapping[str, str]) -> list[Path]:
    names = (environ.get("XDG_CONFIG_DIRS") or "/etc/xdg").split(os.pathsep)
    return [Path(name) for name in names if name]


def _roaming(environ: Mapping[str, str]) -> Path:
    return Path(environ.get("APPDATA") or Path.home() / "AppData/Roaming")


def _program_data(environ: Mapping[str, str]) -> Path:
    return Path(environ.get("PROGRAMDATA") or "C:/ProgramData")
