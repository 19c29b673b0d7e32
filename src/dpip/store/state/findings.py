"""Damage that has been found in a home, and is not mended yet.

Finding it may take hours, and is mostly done by a command and not by the node. So it is recorded in
`state.db`, and `store/checks/problems.py` reports it from there. Lost uploads have a table of their
own. Functions raise the errors of `State`.
"""

from __future__ import annotations

import time
from typing import TYPE_CHECKING, NamedTuple

from dpip.store.state.sql import upsert_into

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.store.state.state import State

_KEY = ("kind", "name", "sha256")


class Finding(NamedTuple):
    """One damaged file. `kind` is as in the output of `dpip store verify`."""

    kind: str
    name: str
    sha256: str
    """Empty unless the file is an archive."""
    detail: str
    fingerprint: str = ""
    """Changes when the file is replaced, so that nobody has to read it again until then."""
    at: float = 0.0
    """When it was recorded, in seconds since the epoch."""


def recorded(state: State) -> list[Finding]:
    """Return all findings, sorted by name."""
    query = f"SELECT {', '.join(Finding._fields)} FROM findings ORDER BY name, kind"
    return [Finding(*row) for row in state.read(query)]


def update(state: State, *, found: Iterable[Finding] = (), mended: Iterable[Finding] = ()) -> None:
    """Forget some findings, and then record others."""
    keys = [each[: len(_KEY)] for each in mended]
    rows = [each._replace(at=time.time()) for each in found]
    if keys or rows:
        with state.local_transaction() as database:
            database.executemany("DELETE FROM findings WHERE kind=? AND name=? AND sha256=?", keys)
            database.executemany(upsert_into("findings", _KEY, *Finding._fields[len(_KEY) :]), rows)
