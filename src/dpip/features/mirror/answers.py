"""What a node tells `dpip mirror sync`."""

from __future__ import annotations

from typing import TypedDict

import msgspec

from dpip.features.mirror.sync.sync import SyncRound  # noqa: TC001 - msgspec reads the type
from dpip.ipc.admin import AdminStream


class SyncReport(TypedDict):
    """The progress of a sync. The last report has `done`."""

    round: SyncRound
    done: bool


SYNC: AdminStream[SyncReport] = AdminStream(
    "sync", lambda value: msgspec.convert(value, SyncReport)
)
