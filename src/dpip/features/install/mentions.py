"""Remembers which advice the user has had, so that no later install repeats it."""

from __future__ import annotations

from contextlib import suppress
from typing import TYPE_CHECKING

from dpip.home import Home
from dpip.settings import find_home

if TYPE_CHECKING:
    from collections.abc import Mapping


def is_first_mention(subject: str, environ: Mapping[str, str]) -> bool:
    """Return whether no command with this data directory has passed `subject` before."""
    marker_file = Home(find_home(environ=environ)).resolver_cache / f"mentioned-{subject}"
    with suppress(OSError):
        if marker_file.exists():
            return False
        marker_file.parent.mkdir(exist_ok=True)
        marker_file.touch()
    return True
