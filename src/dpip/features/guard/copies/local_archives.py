"""Refuses a blocked archive on the user's disk before it is installed. The node never sends it.

pip's process cannot import dpip, so its hook (`features/install/running_pip/pip_hooks.py`) runs
this module as a program: `HOME REFUSAL ARCHIVE...`. It writes its error to the file REFUSAL.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.client.node import queries
from dpip.features.guard.copies.copies import Fault, NodeJudge, archive_copy
from dpip.features.guard.rules import PackageBlocked, short_line
from dpip.simple.names import project_from_filename
from dpip.tools.calls import calls_in

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.ipc.admin import Admin

_INSTALLS = frozenset({"install", "add", "pip install", "tool install"})


def refuse_blocked(admin: Admin, paths: Iterable[Path]) -> None:
    """Raise PackageBlocked if one of some paths is a blocked archive, and the node's errors."""
    # Unlike `Path.is_file`, `os.path.isfile` accepts an argument that is too long for a path.
    copies = [archive_copy(path.absolute()) for path in filter(os.path.isfile, paths)]
    for copy, fault, message, _ in NodeJudge(admin).forbidden(copies):
        if fault is Fault.BLOCKED:
            raise refusal(f"{message}; its file is in {short_line(copy.place)}")


def refusal(message: str) -> PackageBlocked:
    """Return the error for a blocked archive."""
    hint = "require another release, or delete that file; `dpip rules` lists the blocks"
    return PackageBlocked(message, hint=hint)


def named_archives(command: Sequence[str]) -> list[Path]:
    """Return the archives that a command certainly installs, as `uv pip install FILE` does."""
    return [
        Path(argument.value)
        for call in calls_in(command)
        if call.is_certain and call.is_alone and call.subcommand in _INSTALLS
        for argument in call.arguments
        if not argument.name and project_from_filename(Path(argument.value).name)
    ]


if __name__ == "__main__":
    home, refusal_file, *archives = map(Path, sys.argv[1:])
    try:
        refuse_blocked(queries.admin(home), archives)
    except PackageBlocked as error:
        refusal_file.write_text(error.message, "utf-8", "replace")
