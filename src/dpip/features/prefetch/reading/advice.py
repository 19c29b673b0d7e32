"""The command lines that `dpip prefetch` advises."""

from __future__ import annotations

import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.secrets.url_secrets import hide_secrets
from dpip.projects.lookup import tool_of
from dpip.projects.uv import script_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.projects.model import PartSelection


def advice_to_lock(path: Path) -> str:
    """Return how to make or update the lock file for a file of a project."""
    name = tool_of(path).name
    if script := script_of(path):
        return f"run `{name} lock --script {shlex.quote(str(script))}`"
    if path.parent.resolve() == Path.cwd():
        return f"run `{name} lock`"
    return f"run `{name} lock` in {path.parent}"


def build_command(
    places: Sequence[Path],
    pythons: Iterable[str] = (),
    requirements: Iterable[str] = (),
    selection: PartSelection | None = None,
) -> str:
    """Return the command line that tries to install some projects, and values of `--with`."""
    words = ["dpip", "prefetch", "--build"]
    if list(places) != [Path()]:
        words += map(str, places)
    for python in dict.fromkeys(pythons):
        words += ["--python", hide_secrets(python)]
    for requirement in dict.fromkeys(requirements):
        words += ["--with", hide_secrets(requirement)]
    if selection:
        words += selection.options()
    return shlex.join(words)
