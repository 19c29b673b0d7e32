"""The names of pip's commands, grouped by whether they use an index."""

from __future__ import annotations

import subprocess
from itertools import pairwise
from typing import TYPE_CHECKING

from dpip.base.http.pip_config import PipMissing, environment_python
from dpip.base.safe_path import with_safe_path

if TYPE_CHECKING:
    from collections.abc import Sequence

LOCAL = frozenset(
    {"cache", "check", "completion", "config", "debug", "freeze", "hash", "help", "inspect"}
    | {"show", "uninstall"}
)
"""Commands of pip that use no index: dpip's caching server is not started for them."""
REMOTE = frozenset({"download", "index", "install", "list", "lock", "search", "wheel"})
"""Commands of pip that may use an index."""
INSTALLS = frozenset({"download", "install"})
"""Commands during which dpip asks the index for each page only once, even if builds ask again."""
_GENERAL_FLAGS = frozenset(
    {
        "--debug",
        "--disable-pip-version-check",
        "--isolated",
        "--no-cache-dir",
        "--no-color",
        "--no-input",
        "--no-node",
        "--quiet",
        "--require-virtualenv",
        "--use-pip",
        "--verbose",
    }
)
"""The options of pip and dpip that may come before a command, and are known to have no value."""


def is_command(argv: Sequence[str]) -> bool:
    """Return whether the subcommand in `argv` is one that the environment's pip has.

    The result is also True if there is no subcommand, as in `--version`.
    """
    name = command_name(argv)
    if not name or name in LOCAL | REMOTE:
        return True
    try:
        # A newer pip may have more commands.
        command = with_safe_path(environment_python(), "-m", "pip", "help", "--", name)
    except PipMissing:
        return False
    return subprocess.run(command, capture_output=True, check=False).returncode == 0


def command_name(argv: Sequence[str]) -> str:
    """Return pip's command, which may follow options, as in `--quiet install flask`."""
    if not argv[0].startswith("-"):
        return argv[0]
    name = ""
    for previous, arg in pairwise(argv):
        if arg in REMOTE:
            return arg
        if arg in LOCAL:
            # In `--cache-dir cache install six`, "cache" is a value. Taking it for the command
            # would run the install without the node, so the search goes on.
            if not _may_take_value(previous):
                return arg
            name = name or arg
    return name


def _may_take_value(arg: str) -> bool:
    """Return whether an argument before pip's command may be an option whose value follows it."""
    if not arg.startswith("--") or "=" in arg:
        return False  # The short options of pip itself, such as -q, have no values.
    return arg not in _GENERAL_FLAGS
