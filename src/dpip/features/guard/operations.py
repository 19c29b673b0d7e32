"""What commands ask and tell the guard of a running node."""

from __future__ import annotations

import asyncio
import contextlib
import time
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError
from dpip.features.guard.copies import Copy
from dpip.features.guard.rules import Subject
from dpip.features.guard.store import add_ruling

if TYPE_CHECKING:
    from dpip.features.guard.copies import Judgement, Suspects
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
        }

    @property
    def changes(self) -> Operations:
        """The others, by name."""
        return {
            # These three are too long for a GET.
            "suspects": self.suspects,
            "forbidden_copies": self.forbidden_copies,
            "examine_copies": self.examine_copies,
            "dismiss_alarms": self.dismiss_alarms,
            "set_locked_hashes": self._service.set_locked_hashes,
            # Also on a member, a block holds for plain uv when `dpip block` returns.
            **self._state.operation(add_ruling, lambda _: self._service.sweeper.sweep_if_due()),
        }

    async def explain(self, subject: str) -> dict[str, Any]:
        """Return the decisions and alarms about a subject."""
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
        return {"warnings": found, "alarms": alarms}

    async def suspects(self, names: list[str]) -> Suspects:
        """Return which of these projects, and what else, the rules may forbid."""
        return await asyncio.to_thread((await self._service.judge()).suspects, names)

    async def forbidden_copies(self, copies: list[list[Any]]) -> list[Judgement]:
        """Return the copies that are blocked or foreign. Each is given as the fields of `Copy`."""
        judge = await self._service.judge()
        return await asyncio.to_thread(judge.forbidden, [Copy(*each) for each in copies])

    async def examine_copies(
        self, copies: list[list[Any]], seen_at: dict[str, str], *, are_new: bool
    ) -> list[Judgement]:
        """Return all that is wrong with copies, or cannot be checked."""
        judge, given = await self._service.judge(), [Copy(*each) for each in copies]
        return await asyncio.to_thread(judge.examine, given, seen_at, are_new=are_new)
