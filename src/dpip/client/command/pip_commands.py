"""The names of pip's commands, grouped by whether they use an index."""

from __future__ import annotations

import subprocess
from typing import TYPE_CHECKING

from dpip.base.pip.program import PipMissing, environment_python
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
OPTIONS_WITH_VALUES = frozenset(
    """
    --cache-dir --cert --client-cert --default-timeout --exists-action --keyring-provider
    --local-log --log --log-file --proxy --python --resume-retries --retries --timeout
    --trusted-host --use-deprecated --use-feature
    """.split()  # noqa: SIM905 - one string for each would take five times the lines
)
"""Those that may come before pip's command. A test compares them with the real pip."""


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
        return argv[0]
    arguments = iter(argv)
    for arg in arguments:
        if arg in LOCAL | REMOTE:
            return arg
        # pip accepts abbreviations, such as `--cache` for `--cache-dir`.
        if len(arg) > len("--") and any(name.startswith(arg) for name in OPTIONS_WITH_VALUES):
            # In `--cache-dir cache install six`, "cache" is a value. Taking it for the command
            # would run the install without the node.
            next(arguments, "")
    return ""
