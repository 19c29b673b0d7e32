"""Keeps the guard's history, raises alarms, and writes the reports of `who-has` and `explain`.

All methods block, so call them in a thread. No request for a package waits for them.
"""

from __future__ import annotations

import logging
import socket
import time
from dataclasses import replace
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import UsageError
from dpip.base.http.addresses import is_loopback
from dpip.features.guard.alarms import age_unknown, already_served
from dpip.features.guard.answers import (
    ExplainedFile,
    FileDecision,
    HoldingJson,
    IndexExplanation,
    RulesExplanation,
    notice_json,
)
from dpip.features.guard.copies.environments import installations
from dpip.features.guard.policy.quarantines import describe_quarantine
from dpip.features.guard.policy.store import GuardHistory
from dpip.features.guard.rules import DAY, WITHHELD, NoticeKind, Subject, listed_files, version_of
from dpip.node.index.extended_pages import UPLOADED
from dpip.simple.routing import project_of, uploads_of
from dpip.store.catalog.file_records import BY_URL

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping, Sequence

    from dpip.features.guard.policy.catalogs import Guards
    from dpip.features.guard.policy.policy import ClientActivity, Guard
    from dpip.features.guard.rules import Notice, RuleEntry
    from dpip.features.guard.team_downloads import TeamDownloads
    from dpip.node.for_commands.page_explanation import FileOutcome, PageExplanation
    from dpip.settings import Settings
    from dpip.store.quarantine import Quarantine

log = logging.getLogger(__name__)
ALARM_AGE = 30 * DAY
"""How long an alarm is shown in the status."""
MAX_REVIEWED = 20_000
"""How many projects are remembered as reviewed since the node started."""
LONGEST_DOWNLOAD = 3600.0
"""Seconds for which the project of a file is looked for after its download has begun."""
TOLD_MARK = "alarms told"


class Holding(msgspec.Struct, frozen=True):
    """A copy of a release.

    `kind` is "stored" (`where` is a file name), "installed" (a folder) or "downloaded" (the address
    of a client, after the name of its token).
    """

    node: str
    machine: str
    release: str
    kind: str
    where: str
    since: float

    @property
    def is_own_download(self) -> bool:
        """Whether a program on the node's own machine has downloaded it."""
        return self.kind == "downloaded" and is_loopback(self.where)

    @property
    def place(self) -> str:
        """Who has a copy outside the store, as in "downloaded by alice at 10.0.0.7"."""
        text = f"{self.kind} {'by' if self.kind == 'downloaded' else 'in'} {self.where}"
        return f"{text} (this machine)" if self.is_own_download else text

    def as_dict(self, member: str) -> HoldingJson:
        """Return the JSON form. `member` has reported the copy; it is empty for this node."""
        return {
            "node": self.node,
            "machine": self.machine,
            "release": self.release,
            "kind": self.kind,
            "where": self.where,
            "since": self.since,
            "url": member,
        }


class Watch:
    """Observes the projects that the clients of a node use."""

    def __init__(
        self, guards: Guards, settings: Settings, of_team: TeamDownloads | None = None
    ) -> None:
        self._of_team = of_team
        self._guards = guards
        self._guard = guard = guards.main
        self._settings = settings
        self._change = guard.catalog.last_change()
        self._reviewed: set[str] = set()
        self._feeds: object = None
        self._quarantines: list[Quarantine] = []
        self._blocks: list[RuleEntry] | None = None
        self._arriving: dict[str, float] = {}
        """When other downloads than upstream's began, by key. The catalog has them at their end."""
        self.history = GuardHistory(settings.home)

    def review(self, activity: ClientActivity) -> set[str]:
        """Save the activity and update the alarms; return the projects of downloaded files.

        That is only those of the node's own index: upstream must not be asked for other names.
        """
        catalog = self._guard.catalog
        used = set[str]()
        for (key, _), since in activity.downloads.items():
            if files := catalog.files_with_key(key):
                used.update(project_of(file.project) for file in files)
            else:
                self._arriving[key] = since
        requests = {*used, *self._arrived(), *activity.requests}
        self.save(requests, activity.downloads)
        due = requests - self._reviewed
        while changed := catalog.changed_since(self._change):
            due |= self.history.requested_among(name for _, name in changed)
            self._change = changed[-1][0]
        if (feeds := self._guard.policy.malware_version) != self._feeds:
            due |= self._with_malware()
            self._feeds = feeds
        if (quarantines := self._guard.policy.quarantines.in_force) != self._quarantines:
            changes = set(quarantines).symmetric_difference(self._quarantines)
            due |= self.history.requested_among(each.project for each in changes)
            self._quarantines = quarantines
        if self._blocks is None:
            # The block of an earlier alarm may have been lifted while no node ran.
            due |= self._with_alarm(NoticeKind.BLOCKED_SERVED)
        if (blocks := self._guard.policy.blocks) != self._blocks:
            due |= self._requested_with(set(blocks).symmetric_difference(self._blocks or ()))
        for name in due:
            alarms = [*self._already_served(name), *self._guard.alarms(name)]
            for alarm in self.history.set_alarms(name, alarms, time.time()):
                log.warning("alarm: %s", alarm.message)
        # Only now, so that a round that has failed is repeated.
        self._blocks = blocks
        if len(self._reviewed) > MAX_REVIEWED:
            self._reviewed.clear()
        self._reviewed |= due
        return used

    def save(self, requests: Collection[str], downloads: Mapping[tuple[str, str], float]) -> None:
        """Store the requested projects, and the times of downloads by (file key, client)."""
        if self._of_team is not None:
            self._of_team.add(downloads)
        if requests or downloads:
            self.history.add(requests, downloads)

    def _arrived(self) -> set[str]:
        """Return the projects of the downloads from other indexes and URLs that have ended."""
        begun = self._arriving
        projects = self._guard.catalog.projects_of(begun) if begun else {}
        oldest = time.time() - LONGEST_DOWNLOAD
        self._arriving = {
            key: at for key, at in begun.items() if key not in projects and at > oldest
        }
        return set().union(*projects.values())

    def untold_alarms(self) -> list[Notice]:
        """Return the alarms about malware that were raised since the last call."""
        catalog, now = self._guard.catalog, time.time()
        since = max(float(catalog.get_mark(TOLD_MARK) or 0), now - ALARM_AGE)
        alarms = [
            one for one in self.history.alarms(since) if one.kind is NoticeKind.MALWARE_SERVED
        ]
        if alarms:
            catalog.set_mark(TOLD_MARK, repr(now)).result()
        return alarms

    def alarms(self) -> list[Notice]:
        """Return the current alarms, newest first."""
        return self.history.alarms(time.time() - ALARM_AGE)

    def dismiss(self, subjects: Sequence[Subject]) -> list[Notice]:
        """Dismiss the alarms about subjects, or all without any, and return them.

        Raises UsageError, and dismisses none, if a subject has no alarm.
        """
        current = self.alarms()
        dismissed = [] if subjects else current
        for subject in subjects:
            about = [a for a in current if a.project == subject.name and subject.covers(a.version)]
            if not about:
                raise UsageError(f"there is no alarm about {subject}", hint="see `dpip status`")
            dismissed += [alarm for alarm in about if alarm not in dismissed]
        self.history.dismiss(dismissed)
        for alarm in dismissed:
            log.warning("alarm dismissed: %s", alarm.message)
        return dismissed

    def who_has(self, subject: Subject) -> list[Holding]:
        """Return the copies in this home, in its environments, and at its clients."""
        copies = [copy for guard in self._guards.all() for copy in self._copies(guard, subject)]
        if self._of_team is not None:
            known = {(copy.release, copy.where) for copy in copies}
            here = (self._settings.name, socket.gethostname())
            copies += [
                Holding(*here, str(release), "downloaded", client, at)
                for release, client, at in self._of_team.of(subject)
                if (str(release), client) not in known
            ]
        return list(dict.fromkeys(copies))

    def _copies(self, guard: Guard, subject: Subject) -> list[Holding]:
        name, files = _files(guard, subject)
        versions = {key: version_of(name, filename) for key, _, filename in files}
        copies = [
            (versions[key], "stored", filename, archive.stored_at)
            for key, sha256, filename in files
            if (archive := guard.catalog.archive(sha256))
        ]
        # Installed packages do not record the hash of their archive.
        wanted = (
            [Subject(name, each) for each in versions.values()] if subject.sha256 else [subject]
        )
        copies += [
            (version, "installed", folder, since)
            for folder, version, since in installations(self._settings.home, name)
            if any(each.covers(version) for each in wanted)
        ]
        downloads = self.history.downloads(versions)
        copies += [(versions[key], "downloaded", client, since) for key, client, since in downloads]
        here = (self._settings.name, socket.gethostname())
        return [
            Holding(*here, str(Subject(name, version)), kind, where, since)
            for version, kind, where, since in copies
        ]

    def pages_of(self, subject: Subject) -> list[tuple[str, str]]:
        """Return (project, index) for each page that `explain` needs."""
        pages = []
        for guard in self._guards.all(subject.name or None):
            name, _ = _files(guard, subject)
            # Upstream must not learn a name that only a company's index has.
            is_secret = guard is self._guard and self._guards.is_only_on_extra_index(name)
            if name and not is_secret and guard.catalog.index_url not in BY_URL:
                pages.append((name, guard.catalog.index_url))
        return pages

    def explain(self, subject: Subject, pages: Mapping[str, PageExplanation]) -> RulesExplanation:
        """Return what decides about each file of a subject, and its alarms.

        `pages` has the explanations of `pages_of`, by index.
        """
        report, *others = (
            self._explain(guard, subject, pages.get(guard.catalog.index_url))
            for guard in self._guards.all()
        )
        for other in others:
            report["files"] += [row for row in other["files"] if row not in report["files"]]
            report["alarms"] += [row for row in other["alarms"] if row not in report["alarms"]]
        # A file may be known both from a page and without one.
        decided = {row["sha256"] for row in report["files"] if row["decision"] != "unlisted"}
        report["files"] = [
            row
            for row in report["files"]
            if row["decision"] != "unlisted" or row["sha256"] not in decided
        ]
        quarantines = self._guard.policy.quarantines.of_project(subject.name)
        return {
            **report,
            "quarantines": list(map(describe_quarantine, quarantines)),
            "sources": [{"source": page.source, "remark": page.remark} for page in pages.values()],
        }

    def _explain(
        self, guard: Guard, subject: Subject, page: PageExplanation | None
    ) -> IndexExplanation:
        name, known = _files(guard, subject)
        rules, listed = guard.rules(name), listed_files(guard.catalog.project(name))
        decided = {notice.filename: notice for notice in guard.decide(rules, listed)}
        uploads = {file.key for file in listed_files(guard.catalog.project(uploads_of(name)))}
        outcomes = page.files if page else {}
        # The catalog does not know a file that a layer has removed before the page was stored.
        known += [
            (key, key, filename)
            for key, filename in sorted(outcomes.keys() - {(row[0], row[2]) for row in known})
            if subject.sha256 in {"", key} and subject.covers(version_of(name, filename))
        ]
        usual = "no rule applies"
        if guard.policy.longest_cooldown:
            usual = (
                "it is older than the cooldown" if rules.cooldown else "exempt from the cooldown"
            )
        files: list[ExplainedFile] = []
        unknown = set(guard.of_unknown_age(name))
        for key, sha256, filename in known:
            notice = guard.about_file(key, filename) or decided.get(filename)
            reason = age_unknown(name).message if filename in unknown else usual
            if key in uploads:
                reason = UPLOADED
            row = _decision(outcomes.get((key, filename)), notice, reason)
            if row["decision"] == "unlisted" and page and not page.has_page:
                row |= {"decision": "left out", "reason": page.remark}
            files.append({"filename": filename, "sha256": sha256, **row})
        names = {"", *(row["filename"] for row in files)}
        block = rules.block(subject.version, "", subject.sha256)
        return {
            "subject": str(subject),
            "blocked": block.message if block else None,
            "files": list({(row["filename"], row["sha256"]): row for row in files}.values()),
            "alarms": [
                notice_json(alarm) for alarm in guard.alarms(name) if alarm.filename in names
            ],
        }

    def _with_malware(self) -> set[str]:
        """Return the requested projects that are, or were, known to have malware."""
        projects = self._with_alarm(NoticeKind.MALWARE_SERVED)
        return projects | self.history.requested_among(self._guard.policy.with_malware())

    def _with_alarm(self, kind: NoticeKind) -> set[str]:
        return {alarm.project for alarm in self.alarms() if alarm.kind is kind}

    def _requested_with(self, blocks: Collection[RuleEntry]) -> set[str]:
        """Return the requested projects that some blocks are about, by name or by hash."""
        subjects = [block.subject for block in blocks]
        by_hash = self._guard.catalog.projects_of([each.sha256 for each in subjects if each.sha256])
        names = {each.name for each in subjects}.union(*by_hash.values())
        return self.history.requested_among(map(project_of, names))

    def _already_served(self, name: str) -> Iterator[Notice]:
        """Yield an alarm for each forbidden release that a client or an environment has."""
        holders: dict[tuple[NoticeKind, Notice], list[str]] = {}
        for guard in self._guards.all(name):
            malicious = dict(self._malicious_copies(guard, name))
            for copy, block in (dict(self._blocked_copies(guard, name)) | malicious).items():
                kind = NoticeKind.MALWARE_SERVED if copy in malicious else NoticeKind.BLOCKED_SERVED
                holders.setdefault((kind, block), []).append(copy.place)
        for (kind, block), places in holders.items():
            yield already_served(kind, block, list(dict.fromkeys(places)))

    def _blocked_copies(self, guard: Guard, name: str) -> Iterator[tuple[Holding, Notice]]:
        """Yield this machine's copies, outside the store, of what somebody has blocked by hand.

        Those of other machines raise no alarm on a server: whoever has made the block knows of it.
        """
        rules = replace(guard.rules(name), malicious=(), quarantine=None)
        subjects = [entry.subject for entry in rules.rule_entries]
        if rules.hashes:
            hashes = (sha256 for _, sha256, _ in guard.known_files(name))
            subjects += [Subject(sha256=sha256) for sha256 in hashes if sha256 in rules.hashes]
        for subject in subjects:
            for copy in self._copies(guard, subject):
                block = rules.block(copy.release.partition("==")[2], sha256=subject.sha256)
                if block and (copy.kind == "installed" or copy.is_own_download):
                    yield copy, block

    def _malicious_copies(self, guard: Guard, name: str) -> Iterator[tuple[Holding, Notice]]:
        """Yield the copies outside the store that a feed or the guard's index calls malware."""
        rules = replace(guard.rules(name), rule_entries=(), hashes={})
        if not rules.names_project:
            return
        files = rules.quarantine.files if rules.quarantine else ()
        if rules.quarantine and guard is not self._guard:
            # An extra index can list any file, so only those count that have come from it alone.
            files = tuple(
                file
                for file in files
                if self._guard.quarantines.of_file(name, file.filename, file.sha256)
            )
            # A quarantine that has ended covers its `files`, and not the whole project.
            only_these = msgspec.structs.replace(rules.quarantine, files=files, ended_at=0.0)
            rules = replace(rules, quarantine=only_these)
        filenames = {version_of(name, file.filename): file.filename for file in files}
        for copy in self._copies(guard, Subject(name)):
            version = copy.release.partition("==")[2]
            if copy.kind != "stored" and (
                block := rules.block(version, filenames.get(version, ""))
            ):
                yield copy, msgspec.structs.replace(block, filename="")


def _decision(outcome: FileOutcome | None, notice: Notice | None, usual: str) -> FileDecision:
    """Return a row of `explain`. `usual` is why a file that nothing concerns is served."""
    why = outcome and outcome.why
    if why and why.step in WITHHELD:
        return {"decision": why.step, "step": "", "reason": why.text, "hint": why.hint}
    # A block also refuses the download of a file that is on no page, or that has the hash of a
    # blocked one. The other notices, such as an exception from the cooldown, matter only if no step
    # has changed the file.
    if notice and (notice.kind in WITHHELD or not why):
        return {"decision": notice.kind, "step": "", "reason": notice.message, "hint": notice.hint}
    if outcome is None:
        reason = "the page no longer lists it"
        return {"decision": "unlisted", "step": "", "reason": reason, "hint": ""}
    step, reason, hint = why or ("", usual, "")
    return {"decision": outcome.state, "step": step, "reason": reason, "hint": hint}


def _files(guard: Guard, subject: Subject) -> tuple[str, list[tuple[str, str, str]]]:
    """Return the project of a subject, and its files as `Guard.known_files` does."""
    if sha256 := subject.sha256:
        for name, filename in guard.listings(sha256):
            known = [row for row in guard.known_files(name) if row[1] == sha256]
            return name, known or [(sha256, sha256, filename)]
        return "", []
    name, files = subject.name, guard.known_files(subject.name)
    return name, [row for row in files if subject.covers(version_of(name, row[2]))]
