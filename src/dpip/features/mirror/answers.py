"""What a node tells `dpip mirror sync`."""

from __future__ import annotations

from typing import TYPE_CHECKING, NotRequired, TypedDict

import msgspec

from dpip.features.mirror.sync.sync import SyncRound  # noqa: TC001 - msgspec reads the type
from dpip.ipc.admin import AdminCommand, AdminStream, RepeatableCommand, RepeatableStream

if TYPE_CHECKING:
    from collections.abc import Collection


class SyncReport(TypedDict):
    """The progress of a sync. The last report has `done`."""

    round: SyncRound
    done: bool
    notes: NotRequired[list[str]]
    """New messages for the user, such as why the sync is waiting."""


SYNC: AdminStream[SyncReport] = RepeatableStream(
    "sync", lambda value: msgspec.convert(value, SyncReport)
)
WITHHELD_FILES: AdminCommand[Collection[str]] = RepeatableCommand("withheld_files", frozenset)
"""The names of those of a project's files that are blocked or in cooldown."""
