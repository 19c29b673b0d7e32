"""Decides whether a command writes the debug log (`base/debug_log.py`), and starts it."""

from __future__ import annotations

import os
import sys
from typing import TYPE_CHECKING

from dpip import __version__, settings
from dpip.base import debug_log
from dpip.base.pip.option_table import options_of_installs

if TYPE_CHECKING:
    from collections.abc import Sequence

DEBUG = 2
"""The verbosity of `-vv`."""


def verbosity_in(argv: Sequence[str]) -> int:
    """Return the number of `-v` less that of `-q` in arguments that are written as for pip."""
    names = [argument.name for argument in options_of_installs().parse(argv)]
    return names.count("verbose") - names.count("quiet")


def start_debug_log(verbosity: int, *, is_for_program: bool = False) -> None:
    """Start the log if the verbosity or the setting `log_level` asks for it.

    `is_for_program`: a script reads the output as JSON, or a new shell runs the command.
    """
    # The level may have been set long ago, for the node. That must not disturb a program which
    # expects silence, or an error as JSON, on standard error.
    obeys_level = verbosity >= 0 and not is_for_program
    is_wanted = verbosity >= DEBUG or (obeys_level and settings.has_debug_level())
    if not is_wanted or sys.stderr is None:
        return
    from dpip.cli.debug_format import DebugHandler  # noqa: PLC0415 - `logging` is slow to import

    debug_log.start(DebugHandler(sys.stderr, os.environ))
    python = sys.version.split()[0]
    debug_log.debug("dpip %s, Python %s on %s", __version__, python, sys.platform)
