"""Raises and clears the alarms about the projects that a node's clients use.

Checking every project in every round would be too slow. So a review takes only those for which
something has changed: the first request since the start, the page, the malware feeds, a quarantine
or a block. It works out all their alarms afresh, which also clears those that no longer hold.

All methods block, so call them in a thread. No request for a package waits for them.
"""

from __future__ import annotations

import logging
import time
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from dpip.features.guard.alarms import already_served
from dpip.features.guard.rules import DAY, NoticeKind, Subject
from dpip.simple.names import version_in
from dpip.simple.routing import project_of

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from dpip.features.guard.inventory import Holding, Inventory
    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.features.guard.policy.policy import ClientActivity, Guard
    from dpip.features.guard.rules import Notice, RuleEntry
    from dpip.store.quarantine import Quarantine

log = logging.getLogger(__name__)
ALARM_AGE = 30 * DAY
"""How long an alarm is shown in the status."""
MAX_REVIEWED = 20_000
"""How many projects are remembered as reviewed since the node started."""
LONGEST_DOWNLOAD = 3600.0
"""Seconds for which the project of a file is looked for after its download has begun."""
TOLD_MARK = "alarms told"


class AlarmMonitor:
    """The alarms of a node."""

    def __init__(self, guards: GuardsByIndex, inventory: Inventory) -> None:
        self._guards = guards
        self._guard = guards.main
        self._inventory = inventory
        self._history = inventory.history
        self._due: set[str] = set()
        self._reviewed: set[str] = set()
        self._arriving: dict[str, float] = {}
        """When other downloads than upstream's began, by key. The catalog has them at their end."""
        # What the last review has seen:
        self._last_change = self._guard.catalog.last_change()
        self._feeds: object = None
        self._quarantines: list[Quarantine] = []
        self._blocks: list[RuleEntry] | None = None

    def review(self, activity: ClientActivity) -> set[str]:
        """Save the activity and update the alarms; return the projects of downloaded files.

        That is only those of the node's own index: upstream must not be asked for other names.
        """
        downloaded = self._downloaded_from_own_index(activity)
        requested = {*downloaded, *self._downloaded_from_elsewhere(), *activity.requests}
        self._inventory.save(requested, activity)

        self._due |= requested - self._reviewed
        self._note_changed_pages()
        self._note_changed_feeds()
        self._note_changed_quarantines()
        self._note_changed_blocks()
        for name in self._due:
            self._update_alarms(name)

        if len(self._reviewed) > MAX_REVIEWED:
            self._reviewed.clear()
        self._reviewed |= self._due
        # Only now, so that a round that has failed is repeated.
        self._due.clear()
        return downloaded

    def note_due(self, name: str) -> None:
        """Have the next review update the alarms of a project. A hash has the name ""."""
        if name:
            self._due.add(name)

    def note_installed_copies(self) -> None:
        """Have the next review look whether the blocked releases with an alarm are still there."""
        self._due |= self._with_alarm(NoticeKind.BLOCKED_SERVED)

    def untold_alarms(self) -> list[Notice]:
        """Return the alarms about malware that were raised since the last call."""
        catalog, now = self._guard.catalog, time.time()
        since = max(float(catalog.get_mark(TOLD_MARK) or 0), now - ALARM_AGE)
        alarms = [
            one for one in self._history.alarms(since) if one.kind is NoticeKind.MALWARE_SERVED
        ]
        if alarms:
            catalog.set_mark(TOLD_MARK, repr(now)).result()
        return alarms

    def alarms(self) -> list[Notice]:
        """Return the current alarms, newest first."""
        return self._history.alarms(time.time() - ALARM_AGE)

    def dismiss(self, alarms: Sequence[Notice]) -> None:
        """Stop showing alarms."""
        self._history.dismiss(alarms)
        for alarm in alarms:
            log.warning("alarm dismissed: %s", alarm.message)

    # Which projects are due

    def _downloaded_from_own_index(self, activity: ClientActivity) -> set[str]:
        """Return the projects of such downloads, and remember all other downloads for later."""
        projects: set[str] = set()
        for download, since in activity.downloads.items():
            files = self._guard.catalog.files_with_key(download.key)
            if files:
                projects.update(project_of(file.project) for file in files)
            else:
                self._arriving[download.key] = since
        return projects

    def _downloaded_from_elsewhere(self) -> set[str]:
        """Return the projects of the downloads from other indexes and URLs that have ended."""
        if not self._arriving:
            return set()
        projects = self._guard.catalog.projects_of(self._arriving)
        oldest = time.time() - LONGEST_DOWNLOAD
        for key, since in list(self._arriving.items()):
            if key in projects or since <= oldest:
                del self._arriving[key]
        return set().union(*projects.values())

    def _note_changed_pages(self) -> None:
        while changes := self._guard.catalog.changed_since(self._last_change):
            self._due |= self._history.requested_among(name for _, name in changes)
            self._last_change, _ = changes[-1]

    def _note_changed_feeds(self) -> None:
        feeds = self._guard.policy.malware_version
        if feeds != self._feeds:
            # A report may also have been withdrawn.
            self._due |= self._with_alarm(NoticeKind.MALWARE_SERVED)
            self._due |= self._history.requested_among(self._guard.policy.with_malware())
            self._feeds = feeds

    def _note_changed_quarantines(self) -> None:
        quarantines = self._guard.policy.quarantines.in_force
        if quarantines != self._quarantines:
            changes = set(quarantines).symmetric_difference(self._quarantines)
            self._due |= self._history.requested_among(each.project for each in changes)
            self._quarantines = quarantines

    def _note_changed_blocks(self) -> None:
        blocks = self._guard.policy.blocks
        if self._blocks is None:
            # The block of an earlier alarm may have been lifted while no node ran.
            self._due |= self._with_alarm(NoticeKind.BLOCKED_SERVED)
        if blocks != self._blocks:
            self._due |= self._requested_with(set(blocks).symmetric_difference(self._blocks or ()))
            self._blocks = blocks

    def _with_alarm(self, kind: NoticeKind) -> set[str]:
        return {alarm.project for alarm in self.alarms() if alarm.kind is kind}

    def _requested_with(self, blocks: Collection[RuleEntry]) -> set[str]:
        """Return the requested projects that some blocks are about, by name or by hash."""
        subjects = [block.subject for block in blocks]
        by_hash = self._guard.catalog.projects_of([each.sha256 for each in subjects if each.sha256])
        names = {each.name for each in subjects}.union(*by_hash.values())
        return self._history.requested_among(map(project_of, names))

    # The alarms of one project

    def _update_alarms(self, name: str) -> None:
        alarms = [*self._already_served(name), *self._guard.alarms(name)]
        for alarm in self._history.set_alarms(name, alarms, time.time()):
            log.warning("alarm: %s", alarm.message)

    def _already_served(self, name: str) -> Iterator[Notice]:
        """Yield an alarm for each forbidden release that a client or an environment has."""
        places: dict[tuple[NoticeKind, Notice], list[str]] = {}
        for guard in self._guards.all(name):
            causes = {}
            for copy, block in self._blocked_copies(guard, name):
                causes[copy] = NoticeKind.BLOCKED_SERVED, block
            # If a copy is both, it is more important that it is malware.
            for copy, block in self._malicious_copies(guard, name):
                causes[copy] = NoticeKind.MALWARE_SERVED, block
            for copy, cause in causes.items():
                places.setdefault(cause, []).append(copy.place)
        for (kind, block), found in places.items():
            yield already_served(kind, block, list(dict.fromkeys(found)))

    def _blocked_copies(self, guard: Guard, name: str) -> Iterator[tuple[Holding, Notice]]:
        """Yield the installed and the untraced copies of what somebody has blocked by hand.

        The download of a member's node raises no alarm on the server, but on that member.
        """
        rules = replace(guard.rules(name), malicious=(), quarantine=None)
        subjects = [entry.subject for entry in rules.rule_entries]
        if rules.hashes:
            hashes = [file.sha256 for file in guard.known_files(name)]
            subjects += [Subject(sha256=sha256) for sha256 in hashes if sha256 in rules.hashes]
        for subject in subjects:
            for copy in self._inventory.copies(guard, subject):
                counts = copy.kind == "installed" or (copy.is_untraced and not copy.member)
                if counts and (block := rules.block(copy.version, sha256=subject.sha256)):
                    yield copy, block

    def _malicious_copies(self, guard: Guard, name: str) -> Iterator[tuple[Holding, Notice]]:
        """Yield the copies outside the store that a feed or the guard's index calls malware.

        Removed ones count too, because they may have done their harm.
        """
        rules = replace(guard.rules(name), rule_entries=(), hashes={})
        if not rules.names_project:
            return
        if rules.quarantine and guard is not self._guard:
            rules = replace(rules, quarantine=self._limited_to_own_files(rules.quarantine, name))
        filenames = {}
        if rules.quarantine:
            for file in rules.quarantine.files:
                filenames[version_in(file.filename, name)] = file.filename
        for copy in self._inventory.copies(guard, Subject(name)):
            if copy.kind == "stored":
                continue
            block = rules.block(copy.version, filenames.get(copy.version, ""))
            if block:
                yield copy, msgspec.structs.replace(block, filename="")

    def _limited_to_own_files(self, quarantine: Quarantine, name: str) -> Quarantine:
        """Return the quarantine of an extra index, for the files that have come from it alone.

        Such an index can list any file, and must not raise alarms about those of others.
        """
        files = tuple(
            file
            for file in quarantine.files
            if self._guard.quarantines.of_file(name, file.filename, file.sha256)
        )
        # A quarantine that has ended covers its `files`, and not the whole project.
        return msgspec.structs.replace(quarantine, files=files, ended_at=0.0)
