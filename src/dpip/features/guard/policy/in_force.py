"""The rules of a home, for a command that may do without its node.

`dpip resolve` and `dpip install` ask this, so databases are imported only if the home has them.
"""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from dpip.base.units import parse_duration
from dpip.home import Home, renew_times
from dpip.settings import ONLY
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.state.roles import Role, role_of
from dpip.store.state.routing_table import routes_at
from dpip.store.state.rules_in_force import RulesInForce

if TYPE_CHECKING:
    from dpip.settings import Settings


def rules_in_force(settings: Settings) -> RulesInForce:
    """Return the kinds of rules that a home has. Raises the errors of `State`."""
    # A command that needs no node may use the home in no other way.
    renew_times(settings.home)
    home, rules = Home(settings.home), RulesInForce.NONE
    for index in settings.followed_indexes:
        rules |= RulesInForce.CLOSED_INDEX if index.startswith(ONLY) else RulesInForce.OPEN_INDEX
    if home.mirror_config.is_file():
        rules |= RulesInForce.MIRROR
    if role_of(settings.home) is Role.SERVER:
        # Another server may make a rule at any moment.
        return rules | RulesInForce.ROUTES | RulesInForce.WITHHELD_RELEASES
    if routes_at(settings.home).sources != {DEFAULT_SOURCE}:
        rules |= RulesInForce.ROUTES
    if _withholds_releases(settings):
        rules |= RulesInForce.WITHHELD_RELEASES
    return rules


def _withholds_releases(settings: Settings) -> bool:
    if parse_duration(settings.cooldown) or settings.osv_feeds or settings.team:
        return True
    if Home(settings.home).young_deletions_mark.exists():
        return True
    if not Home(settings.home).has_state():
        return False
    from dpip.store.state.state import State  # noqa: PLC0415 - slow, rarely needed

    with closing(State(settings.home)) as state:
        if not (state.has_rule_entries() or state.has_team()):
            return False
        from dpip.features.guard.policy.store import RuleLog  # noqa: PLC0415 - slow, rarely needed

        if RuleLog(state).has_own_block():
            return True
        from dpip.features.guard.policy.policy import GuardPolicy  # noqa: PLC0415 - slow, rarely needed

        return GuardPolicy(settings, state).has_rules
