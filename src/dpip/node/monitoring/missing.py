"""Tells the user what a command has lacked without a network, and how to get it. Pure."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Sequence

MAX_NAMED = 5
_CPYTHON = re.compile(r"-cp3(\d+)-cp3\d+-")


def describe_missing(files: Sequence[str], projects: Sequence[str], *, has_snapshots: bool) -> str:
    """Return one line about missing `files`, or else about `projects` without a usable file."""
    if files:
        what = f"not available offline: {_named(files)}"
    elif projects:
        what = f"not available offline: a suitable file of {_named(projects)}"
    else:
        return ""
    if not has_snapshots:
        return f"{what}; run `dpip prefetch` in this project while you are connected"
    command = " ".join(["dpip snapshot create", *_options_for(files), "-o FILE"])
    return f"{what}; run `{command}` in this project on a connected machine"


def _options_for(files: Sequence[str]) -> list[str]:
    """Return the options with which another machine takes these wheels."""
    options = set()
    for filename in (each for each in files if each.endswith(".whl")):
        # A wheel may have several tags for one platform, which are separated by dots.
        platform = filename.rpartition("-")[2].partition(".")[0]
        if platform != "any" and re.fullmatch(r"\w+", platform):
            options.add(f"--platform {platform}")
        if python := _CPYTHON.search(filename):
            options.add(f"--python 3.{python[1]}")
    return sorted(options)


def _named(names: Sequence[str]) -> str:
    more = f" and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else ""
    return ", ".join(names[:MAX_NAMED]) + more
