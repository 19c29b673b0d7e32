"""The names of pip's commands, grouped by whether they use an index."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from dpip.base.pip.program import PipMissing, environment_python
from dpip.base.system.safe_path import with_safe_path
from dpip.tools.calls import pip_call

if TYPE_CHECKING:
    from collections.abc import Sequence

LOCAL = frozenset(
    {"cache", "check", "completion", "config", "debug", "freeze", "hash", "help", "inspect"}
    | {"show", "uninstall"}
)
"""Commands of pip that use no index: the node is not started for them."""
REMOTE = frozenset({"download", "index", "install", "list", "lock", "search", "wheel"})
"""Commands of pip that may use an index."""
INSTALLS = frozenset({"download", "install"})
"""Commands during which dpip asks the index for each page only once, even if builds ask again."""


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
    if argv and not argv[0].startswith("-"):
        return argv[0]  # It may be a command of a newer pip.
    return pip_call(argv).subcommand
