"""Logs requests with an invalid token, so that an operator sees that a leaked one is tried."""

from __future__ import annotations

import logging

from cachetools import TTLCache

log = logging.getLogger(__name__)
LOGGED_REFUSALS, REFUSALS_PERIOD = 20, 600.0
"""So many addresses are logged in so many seconds, once each."""


class RefusalLog:
    """Anybody can send such requests, and must not push other lines out of the log."""

    def __init__(self) -> None:
        self._addresses: TTLCache[str, None] = TTLCache(LOGGED_REFUSALS, REFUSALS_PERIOD)

    def note(self, what: str, address: str) -> None:
        """Log that `what`, such as "an upload", was refused, unless the limit is reached."""
        if address not in self._addresses and len(self._addresses) < LOGGED_REFUSALS:
            self._addresses[address] = None
            log.warning("refused %s from %s: its token is wrong, expired or revoked", what, address)
