"""Sign-ins to the web page that are valid on every server of a team."""

from __future__ import annotations

import hmac
import time
from typing import TYPE_CHECKING

from dpip.home import Home
from dpip.ipc.owner import SESSION_TIME, Owner
from dpip.store import team_config
from dpip.store.state.notes import Note, Notes

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.store.state.state import State


def owner_of(home: Path, state: State) -> Owner:
    """Return what makes and checks the owner's credentials, for one server or for several."""
    return _TeamOwner(home, state) if state.is_in_postgres else Owner(home)


class _TeamOwner(Owner):
    """Tickets and sessions are the team's. All tokens stay those of this one server."""

    def __init__(self, home: Path, state: State) -> None:
        super().__init__(home)
        self._state = state

    def cookie_name(self, port: int) -> str:  # noqa: ARG002 - the servers' ports may differ
        return "dpip-team"

    def _is_first_use(self, ticket: str, issued: float) -> bool:
        used = Notes(self._state, "used ticket")
        used.forget(time.time() - SESSION_TIME)
        return used.add_if_new(Note(ticket, issued))

    def _sign_for_browser(self, text: str) -> str:
        # A server that has not reached the database yet has no key of the team.
        key = team_config.read_file(self._state, Home.node_key) or self._key
        return hmac.digest(key, text.encode(), "sha256").hex()
