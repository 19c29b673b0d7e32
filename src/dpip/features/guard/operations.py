"""What commands ask and tell the guard of a running node."""

from __future__ import annotations

import asyncio
import contextlib
import time
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError
from dpip.features.guard.rules import Subject
from dpip.features.guard.store import add_ruling

if TYPE_CHECKING:
    from dpip.features.guard.rules import Notice
    from dpip.features.guard.service import GuardService
    from dpip.node.admin.application import Operations
    from dpip.node.admin.operations import StateChanges


class GuardOperations:
    """The operations of the admin API. A subject is text, as in `dpip block`."""

    def __init__(self, service: GuardService, changes: StateChanges) -> None:
        self._state = changes
        self._service = service

    @property
    def questions(self) -> Operations:
        """Those that change nothing, by name."""
        return {
            "guard_status": self._service.status,
            "explain": self.explain,
            "is_private": self.is_private,
            "warnings": self.warnings,
            "blocked_in": self.blocked_in,
            "has_blocks": self.has_blocks,
        }

    @property
    def changes(self) -> Operations:
        """The others, by name."""
        return {
            "blocked_among": self.blocked_among,  # too long for a GET
            "dismiss_alarms": self.dismiss_alarms,
            "set_locked_hashes": self._service.set_locked_hashes,
            **self._state.operation(add_ruling),
        }

    async def explain(self, subject: str) -> dict[str, Any]:
        """Return the decisions, alarms and advisories about a subject."""
        return await self._service.explain(Subject.parse(subject))

    async def dismiss_alarms(self, subjects: list[str]) -> list[Notice]:
        """Dismiss the alarms about subjects, or all without any. Raises UsageError."""
        parsed = [Subject.parse(text) for text in subjects]
        return await asyncio.to_thread(self._service.watch.dismiss, parsed)

    async def is_private(self, subject: str) -> bool:
        """Return whether a subject does not come from upstream."""
        return await asyncio.to_thread(self._service.is_private, Subject.parse(subject))

    async def warnings(self, since: str, client: str) -> dict[str, Any]:
        """Return the warnings about files that the caller got since a time of `time.time`.

        `alarms` are about malware that was served earlier. Each is returned to one command only.
        """
        age = time.time() - float(since)
        found = await self._service.warnings_for(client, time.monotonic() - age)
        alarms: list[Notice] = []
        # A full disk must not keep the warnings from the user.
        with contextlib.suppress(DpipError):
            alarms = await asyncio.to_thread(self._service.watch.untold_alarms)
        return {"warnings": found, "alarms": alarms, "has_rules": self._service.policy.has_rules}

    async def blocked_in(self, folder: str) -> list[Notice]:
        """Return the blocks of what is installed in an environment."""
        return await asyncio.to_thread(self._service.watch.blocked_in, Path(folder))

    async def has_blocks(self) -> bool:
        """Return whether rulings or feeds may block a release."""
        return self._service.policy.has_blocks

    async def blocked_among(self, releases: list[list[str]]) -> list[str]:
        """Return the projects of those releases that are blocked; each is a name and a version."""
        notices = await asyncio.to_thread(self._service.watch.blocked_among, releases)
        return sorted({notice.project for notice in notices})
