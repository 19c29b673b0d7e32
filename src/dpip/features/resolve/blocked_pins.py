"""Applies blocks to the files that the node never sees: local ones, and those in the cache."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip import settings
from dpip.features.guard.policy.in_force import rules_in_force
from dpip.store.state.rules_in_force import RulesInForce

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.resolver import Pin


def refuse_blocked_pins(pins: Iterable[Pin]) -> None:
    """Raise PackageBlocked if the file of a pin may not leave, and the errors of the node."""
    files = [(pin.file.url, pin.file.sha256 or "") for pin in pins if pin.has_file]
    loaded = settings.load()
    if files and RulesInForce.WITHHELD_RELEASES in rules_in_force(loaded):
        from dpip.client.node.link import NodeLink  # noqa: PLC0415 - slow, only with rules
        from dpip.features.guard.copies import local_archives  # noqa: PLC0415 - the same

        admin = NodeLink(loaded).admin
        local_archives.refuse_blocked_urls(admin, files)
