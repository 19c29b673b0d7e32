"""Stops a home that has a team's rules, and cannot get newer ones. That is no outage.

Either the server has refused its token, or it has none: the setting `team` is lost, or a CI job
lacks DPIP_TEAM. It would miss each new block and private name, so no package leaves it.

This module is imported before each install, so it imports the rest only when it is needed.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.base.errors import DpipError
    from dpip.client.run.tool_additions import ToolRun
    from dpip.settings import Settings
    from dpip.store.state.state import State


def setting_missing() -> DpipError:
    """Return the error for a home that has a team's rules, but no invitation."""
    from dpip.features.team.sources import InvitationMissing  # noqa: PLC0415 - slow
    from dpip.features.team.stored_rules import SETTING_LOST  # noqa: PLC0415 - the same

    return InvitationMissing(SETTING_LOST)


def require_membership(settings: Settings, state: State) -> None:
    """Raise InvitationMissing or InvitationRefused, for an exit that needs no node."""
    from dpip.features.team.stored_rules import Teams  # noqa: PLC0415 - slow

    if (kept := Teams(state).kept()) is None:
        return
    if not settings.team:
        raise setting_missing()
    if kept.is_refused:
        from dpip.features.team.client import InvitationRefused  # noqa: PLC0415 - the same

        raise InvitationRefused("the team server refuses this machine, so no package leaves it")


@contextlib.contextmanager
def run_with_invitation(run: ToolRun) -> Iterator[None]:
    """Raise InvitationMissing before a tool runs, because it may need only its own cache."""
    if run.has_rules and not run.settings.team:
        from dpip.features.team.status import require_rules  # noqa: PLC0415 - only with rules

        require_rules(run.settings, run.link.node)
    yield
