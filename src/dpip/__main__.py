"""The entry point of `dpip` and `python -m dpip`, which hands the table of commands to `cli/`."""

from __future__ import annotations

from dpip import command_table
from dpip.cli.main import run_and_exit, run_command_line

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
