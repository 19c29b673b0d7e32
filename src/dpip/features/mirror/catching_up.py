"""How a restored mirror takes over from the newer index under its name.

A sync alone would not do. It misses the releases that have come and dropped out since the backup,
which lock files name. And it brings back those that were blocked since. So the sync keeps the files
of the newer index, and publishes only if nothing shows that the owner has changed a rule since.
"""

from __future__ import annotations

import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.units import short_list
from dpip.features.published import kubo
from dpip.features.published.newer_index import NewerIndex
from dpip.features.published.own_index import mirror_key
from dpip.features.published.own_names import (
    IndexBehind,
    describe_behind,
    record_after_head,
    record_of_newer_index,
)

if TYPE_CHECKING:
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.ipfs import CID
    from dpip.settings import Settings
    from dpip.simple.model import Project


class CatchingUp:
    """One sync of a mirror that publishes itself with `key`. Does nothing unless it is behind."""

    def __init__(self, settings: Settings, key: str | None) -> None:
        self._settings = settings
        self._newer: NewerIndex | None = None
        self._why_not_compared = "it was found only during the sync"
        self.is_behind = False
        self.added: list[Project] = []
        """The files that have come since, by project."""
        # The publication reports a key that cannot be used.
        with contextlib.suppress(DpipError):
            if key:
                self._compare(settings, mirror_key(settings, key).name.encode("k"))

    def _compare(self, settings: Settings, name: str) -> None:
        kubo.fetch_own_records(settings, name)
        # Even one with the same root: a release may have come, and have been blocked.
        if record := record_after_head(settings, name):
            newer, self.is_behind = NewerIndex(settings, name, record), True
            try:
                self.added, self._newer = newer.added(), newer
            except DpipError as error:
                self._why_not_compared = f"it cannot be read: {error.message}"

    def check(self, key: str, scope: MirrorScope, root: CID, *, is_up_to_date: bool) -> None:
        """Raise IndexBehind if publishing `root` would undo what has happened since."""
        # A peer brings only the record, so without a daemon the sync is all that can be done.
        has_all = is_up_to_date and (self._newer is not None or not self._settings.kubo)
        force = f"to publish it as it is, run `dpip index publish --key {key} --force`"
        name = mirror_key(self._settings, key).name.encode("k")
        if not has_all and record_of_newer_index(self._settings, name):
            why = self._why_not_compared if is_up_to_date else "the sync is incomplete"
            raise IndexBehind(
                f"nothing is published: {describe_behind(name)}, and {why}",
                hint=f"sync again; {force}",
            )
        if self._newer is None:
            return
        repeat = "repeat that with `dpip block`, or in mirror.toml, and sync again"
        self._newer.refuse_withdrawn(root, f"{repeat}; {force}")
        if lost := [name for page in self.added for name in _excluded(scope, page)]:
            raise IndexBehind(
                f"nothing is published: the newer index has {short_list(lost)}, which the rules"
                " of this mirror exclude",
                hint=f"repeat your changes of mirror.toml, and sync again; {force}",
            )


def _excluded(scope: MirrorScope, page: Project) -> list[str]:
    """Return the files that a rule excludes for good. `deny` is taken to be meant."""
    if scope.config.denies(page.name) or scope.config.with_dependencies:
        return []
    if scope.excludes(page.name):
        return [file.filename for file in page.files]
    return list(replace(scope.config.filters, latest=None).excludes(page))
