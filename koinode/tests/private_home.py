"""Gives tests, and every program that they start, an empty home directory and no settings.

Otherwise a test could edit the developer's startup files, and the developer's settings for git, uv
or colours could change its result.

The tests of dpip use this module too, so it imports nothing but the standard library.
"""

from __future__ import annotations

import atexit
import os
import shutil
import tempfile
from pathlib import Path

_DROPPED_PREFIXES = (
    # Programs that the tests run.
    "CONDA_", "DPIP_", "GIT_", "HATCH_", "IPFS_", "NOX_", "PDM_", "PEX_", "PIP_", "PIPENV_",
    "PIPX_", "PIXI_", "POETRY_", "PRE_COMMIT_", "PYTHON_KEYRING_", "TOX_", "TWINE_", "UV_",
    "VIRTUAL_ENV", "VIRTUALENV_",
    # Other ways to the user's files, services and accounts.
    "AWS_", "DBUS_", "XDG_",
)  # fmt: skip
_DROPPED = {
    # Where shells and other programs find their settings.
    "BASH_ENV", "ENV", "HISTFILE", "NETRC", "SHELL", "ZDOTDIR",
    # Colours, and the size of the terminal.
    "CLICOLOR", "CLICOLOR_FORCE", "COLORTERM", "COLUMNS", "FORCE_COLOR", "LINES", "NO_COLOR",
    "PY_COLORS", "PYTHON_COLORS", "TTY_COMPATIBLE", "TTY_INTERACTIVE",
    # dpip would take every laptop in the tests for a CI job, and ask for that job's identity.
    "ACTIONS_ID_TOKEN_REQUEST_URL", "CI", "GITHUB_ACTIONS", "GITLAB_CI", "SUDO_USER",
    # Container images often set it. Every process would compile all its modules again.
    "PYTHONDONTWRITEBYTECODE",
}  # fmt: skip
_OF_THE_TESTS = {
    "DPIP_BENCH_DATA", "DPIP_DISPOSABLE_ACCOUNT", "DPIP_EXAMPLES", "DPIP_PEERS",
    "DPIP_REQUIRE_PEERS", "DPIP_TIMEOUTS", "GIT_CONFIG_NOSYSTEM", "PIP_CONFIG_FILE",
}  # fmt: skip
_FOR_THE_INDEX = {
    "NETRC", "PIP_CERT", "PIP_CLIENT_CERT", "PIP_INDEX_URL", "PIP_PROXY", "PIP_TRUSTED_HOST",
}  # fmt: skip


def enter(*, keep_index: bool = False) -> None:
    """Change the variables and the umask of this process. The new home is deleted when it ends.

    With `keep_index`, pip still finds the developer's index, and the credentials for it.
    """
    real_home = Path.home()
    os.environ.setdefault("PYENV_ROOT", str(real_home / ".pyenv"))
    if keep_index:
        _name_files_for_the_index(real_home)
    else:
        os.environ["PIP_CONFIG_FILE"] = os.devnull  # also turns off the system's file
    os.environ["GIT_CONFIG_NOSYSTEM"] = "1"
    for name in settings(keep_index=keep_index):
        del os.environ[name]
    os.umask(0o022)
    if _has_disposable_account():
        return
    home = Path(tempfile.mkdtemp(prefix="home-")).resolve()
    atexit.register(shutil.rmtree, home, ignore_errors=True)
    os.environ["HOME"] = str(home)
    if os.name == "nt":
        os.environ["USERPROFILE"] = str(home)
        for variable, name in (("APPDATA", "Roaming"), ("LOCALAPPDATA", "Local")):
            (home / "AppData" / name).mkdir(parents=True)
            os.environ[variable] = str(home / "AppData" / name)
    # In a container, the checkout often belongs to another user.
    checkout = Path(__file__).resolve().parents[2].as_posix()
    (home / ".gitconfig").write_text(f'[safe]\ndirectory = "{checkout}"\n', "utf-8")


def settings(*, keep_index: bool) -> list[str]:
    """Return the names of the variables that are set, and that tests must not inherit."""
    names = os.environ.keys() - _OF_THE_TESTS
    if keep_index:
        names -= _FOR_THE_INDEX
    if _has_disposable_account():
        names -= {"DBUS_SESSION_BUS_ADDRESS", "XDG_RUNTIME_DIR"}
    return [name for name in names if name in _DROPPED or name.startswith(_DROPPED_PREFIXES)]


def _has_disposable_account() -> bool:
    """Return whether the tests may change the account. Its service manager knows no other home."""
    return bool(os.environ.get("DPIP_DISPOSABLE_ACCOUNT"))


def _name_files_for_the_index(home: Path) -> None:
    """Name the user's files in variables, so that pip finds them from another home."""
    config = Path(os.environ.get("XDG_CONFIG_HOME") or home / ".config")
    for variable, path in (
        ("PIP_CONFIG_FILE", home / "AppData/Roaming/pip/pip.ini"),
        ("PIP_CONFIG_FILE", home / "Library/Application Support/pip/pip.conf"),
        ("PIP_CONFIG_FILE", config / "pip/pip.conf"),
        ("PIP_CONFIG_FILE", home / ".pip/pip.conf"),
        ("NETRC", home / ".netrc"),
    ):
        if path.is_file():
            os.environ.setdefault(variable, str(path))
