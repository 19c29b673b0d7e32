"""What the mirror of a team's server denies, for the rules that the server issues."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.features.mirror import mirror

if TYPE_CHECKING:
    from pathlib import Path


def denied_names(home: Path) -> frozenset[str]:
    """Return the names and patterns; none without a mirror. Raises the errors of `mirror.read`."""
    try:
        return mirror.read(home).selection.deny
    except mirror.NoMirror:
        return frozenset()
