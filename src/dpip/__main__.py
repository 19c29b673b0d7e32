"""The entry point of `dpip` and `python -m dpip`, which hands the table of commands to `cli/`."""

from __future__ import annotations

import os
import sys


def _write_no_bytecode_for_other_user() -> None:
    """Keep root's files out of a user's installation of dpip, who could not upgrade it then."""
    is_root = sys.platform != "win32" and os.geteuid() == 0
    if not is_root or os.stat(__file__).st_uid == 0:  # noqa: PTH116
        return
    sys.dont_write_bytecode = True
    from pathlib import Path  # noqa: PLC0415 - slow

    # Python has compiled this module and the package before any of their code could run.
    try:
        for spec in (sys.modules["dpip"].__spec__, __spec__):
            if spec and spec.cached and os.lstat(spec.cached).st_uid == 0:
                Path(spec.cached).unlink()
        Path(__file__).with_name("__pycache__").rmdir()
    except OSError:
        pass  # There was no such file, or the folder has the user's own bytecode.


_write_no_bytecode_for_other_user()

from dpip import command_table  # noqa: E402 - only after the call above
from dpip.cli.main import run_and_exit, run_command_line  # noqa: E402 - as above

TYPE_CHECKING = False  # `dpip --version` does without `typing`
if TYPE_CHECKING:
    from collections.abc import Sequence
    from typing import NoReturn


def entry() -> NoReturn:
    """Run the command line of this process and exit with its code."""
    run_and_exit(command_table)


def main(argv: Sequence[str]) -> int:
    """Run a command line such as `["store", "gc"]` in this process, and return its exit code."""
    return run_command_line(argv, command_table)


if __name__ == "__main__":
    entry()
