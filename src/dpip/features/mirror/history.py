"""When a mirror's sync has last succeeded and failed. It is kept in the catalog."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, replace
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.store.catalog.catalog import Catalog

MARK = "outcomes of syncs"


@dataclass(frozen=True, slots=True)
class SyncHistory:
    """Times are seconds since the epoch. A sync succeeds if its command exits with 0."""

    last_success: float | None = None
    last_failure: float | None = None
    failing_since: float | None = None
    """The first of the failures since the last success; None if the last sync has not failed."""
    reason: str = ""
    """The cause of the last failure."""

    @property
    def is_failing(self) -> bool:
        """Whether the last sync has failed."""
        return self.failing_since is not None


def read(catalog: Catalog) -> SyncHistory:
    """Return the history of a catalog's mirror."""
    return SyncHistory(**json.loads(catalog.get_mark(MARK) or "{}"))


def record(catalog: Catalog, failure: str | None, now: float) -> SyncHistory:
    """Add a sync that has just ended, and return the history. `failure` is None for a success."""
    before = read(catalog)
    if failure is not None:
        since = before.failing_since or now
        history = replace(before, last_failure=now, failing_since=since, reason=failure)
    else:
        history = replace(before, last_success=now, failing_since=None)
    catalog.set_mark(MARK, json.dumps(asdict(history))).result()
    return history
