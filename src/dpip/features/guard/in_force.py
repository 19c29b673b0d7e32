"""Whether a home has rules against bad releases, for a command that may do without its node.

`dpip resolve` and `dpip install` ask this, so databases are imported only if the home has them.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from dpip.base.quantities import parse_duration
from dpip.home import Home

if TYPE_CHECKING:
    from dpip.settings import Settings


def is_guarded(settings: Settings) -> bool:
    """Return whether a home has a cooldown, OSV feeds, blocks or a team; they need a node."""
    if parse_duration(settings.cooldown) or settings.osv_feeds or settings.team:
        return True
    if settings.database_url or Home(settings.home).cache_mark.exists():
        return True  # Another server may make a rule at any moment.
    if not Home(settings.home).has_state():
        return False
    from dpip.store.state import State  # noqa: PLC0415 - slow, rarely needed

    with closing(State(settings.home)) as state:
        if not (state.has_rule_entries() or state.has_team()):
            return False
        from dpip.features.guard.policy import GuardPolicy  # noqa: PLC0415 - slow, rarely needed

        return GuardPolicy(settings, state).has_rules
