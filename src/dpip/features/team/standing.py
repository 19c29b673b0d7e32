"""Stops a home that has a team's rules, and cannot get newer ones. That is no outage.

Either the server has refused its token, or it has none: the setting `team` is lost, or a CI job
lacks DPIP_TEAM. It would miss each new block and private name, so no package leaves it. A running
node checks the same in `service.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.features.team.client import InvitationRefused
from dpip.features.team.sources import InvitationMissing
from dpip.features.team.stored_rules import SETTING_LOST, Teams

if TYPE_CHECKING:
    from dpip.settings import Settings
    from dpip.store.state.state import State


def require_membership(settings: Settings, state: State) -> None:
    """Raise InvitationMissing or InvitationRefused, for an exit that needs no node."""
    if (kept := Teams(state).kept()) is None:
        return
    if not settings.team:
        raise InvitationMissing(SETTING_LOST)
    if kept.is_refused:
        raise InvitationRefused("the team server refuses this machine, so no package leaves it")
