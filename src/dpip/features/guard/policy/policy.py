"""Gathers the facts for `rules.py` and `alarms.py`: the policy of a home, applied to a catalog."""

from __future__ import annotations

import asyncio
import contextlib
import logging
import threading
import time
from collections import Counter, deque
from dataclasses import dataclass, field, replace
from fnmatch import fnmatchcase
from functools import cache, partial
from math import inf
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from dpip.base.errors import DpipError
from dpip.base.secrets.url_secrets import bare_url
from dpip.base.times import moment
from dpip.base.units import parse_duration
from dpip.features.guard import alarms
from dpip.features.guard.feeds.advisories import Advisories, copy_of
from dpip.features.guard.feeds.overdue import OverdueFeeds
from dpip.features.guard.policy.first_seen import first_seen, has_file_without_time
from dpip.features.guard.policy.quarantines import QuarantineScope
from dpip.features.guard.policy.store import (
    EndedCommand,
    RuleLog,
    SentFile,
    team_rules,
    team_serial,
)
from dpip.features.guard.policy.young_deletions import YoungDeletions, young_deletion
from dpip.features.guard.rules import (
    TEAM_ISSUER,
    Action,
    Cooldown,
    ListedFile,
    Notice,
    NoticeKind,
    PackageBlocked,
    ProjectRules,
    RuleEntry,
    Subject,
    issuer_name,
    listed_files,
    short_line,
)
from dpip.features.guard.team_rules import TeamRules
from dpip.features.peers.events.trust import key_hash
from dpip.home import Home
from dpip.simple.model import Project, is_valid_name
from dpip.simple.names import project_from_filename, version_in
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, project_of, uploads_of
from dpip.store.archives.owner_files import is_private_archive
from dpip.store.catalog import deletions
from dpip.store.catalog.digest_paths import DIGEST_KEY
from dpip.store.catalog.file_records import BY_URL, OWN_INDEX
from dpip.store.catalog.tombstones import Reason, Tombstone
from dpip.store.feed_times import last_fetch
from dpip.store.quarantine import with_report_of_team
from dpip.store.state.quarantine_table import Quarantines
from dpip.store.team_config import with_team_settings

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from dpip.features.guard.feeds.osv import Advisory
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.databases import Databases
    from dpip.store.quarantine import Quarantine
    from dpip.store.state.state import State

    QuarantineOf = Callable[[str, str, str], Quarantine | None]
    """Takes the project, the name and the SHA-256 of a file."""

log = logging.getLogger(__name__)
MAX_REMEMBERED = 20_000
_NO_INDEX = frozenset({PRIVATE, TEAM})
"""Sources that have no cooldown and raise no alarms here."""


class GuardPolicy:
    """The rules of a home, in memory. A node passes the `quarantines` that its pages change.

    With `names`, it is only right about these projects, and about hashes.
    """

    def __init__(
        self,
        settings: Settings,
        state: State,
        quarantines: Quarantines | None = None,
        *,
        names: Collection[str] | None = None,
    ) -> None:
        self._names = names
        self.quarantines = quarantines or Quarantines(state)
        self.first_seen = Home(settings.home).first_seen
        self._stored = state
        self._use_settings(with_team_settings(settings, state))
        self._reloading = threading.Lock()
        self.log = RuleLog(state)
        self.team_serial = 0
        self.team = TeamRules()
        self.rule_entries: list[RuleEntry] = []
        self.blocks: list[RuleEntry] = []
        self.by_name: dict[str, list[RuleEntry]] = {}
        self.by_pattern: list[RuleEntry] = []
        """Blocks of public projects by a shell pattern, from the `deny` of a team's mirror."""
        self.by_hash: dict[str, RuleEntry] = {}
        self.locked: frozenset[str] = frozenset()
        """The hashes in the lock files of the commands that are running."""
        self._version = 0
        self.overdue_feeds = OverdueFeeds()
        self.feeds_tried = asyncio.Event()
        if self.advisories.is_complete:
            self.feeds_tried.set()
        self._position = self.log.position()
        self._state: object = None
        self.reload()

    def _use_settings(self, settings: Settings) -> None:
        self.settings = settings
        """Those in force. With several servers, the team's can change while a node runs."""
        self.feed_count = len(settings.osv_feeds)
        self._issuers = {"", *map(key_hash, settings.trusted_nodes)}
        self.advisories = Advisories(settings.home, settings.osv_feeds, self._stored)
        self.cooldown = Cooldown(parse_duration(settings.cooldown), settings.cooldown_exceptions)

    @property
    def version(self) -> int:
        """A number that grows whenever a rule or a quarantine changes."""
        return self._version + self.quarantines.version

    @property
    def has_rules(self) -> bool:
        """Whether bypassing the node could install something that it withholds."""
        return bool(self.longest_cooldown) or self.has_blocks

    @property
    def has_blocks(self) -> bool:
        """Whether rule entries, quarantines, feeds or a team may block a release."""
        has_sources = self.settings.osv_feeds or self.settings.team or self.team_serial
        return bool(has_sources or self.blocks or self.quarantines.in_force)

    @property
    def longest_cooldown(self) -> float:
        """The seconds of the owner's cooldown, or of the team's if that is longer."""
        return max(self.cooldown.seconds, self.team.cooldown)

    def common_cooldown_exceptions(self) -> tuple[str, ...]:
        """Return the exceptions from `longest_cooldown`, without credentials."""
        own, of_team = self.cooldown.exceptions_without_credentials(), self.team.cooldown_exceptions
        if not self.team.cooldown:
            return own
        if not self.cooldown.seconds:
            return tuple(of_team)
        return tuple(each for each in own if each in of_team)

    def cooldown_of(self, name: str, index: str) -> float:
        """Return the cooldown of a project from an index. Own exceptions do not lift the team's."""
        of_team = Cooldown(self.team.cooldown, self.team.cooldown_exceptions)
        return max(self.cooldown.of(name, index), of_team.of(name, index))

    def malicious(self, name: str) -> list[Advisory]:
        """Return the records about malware in a public project, from feeds and from the team."""
        return [*self.advisories.malicious().get(name, ()), *self.team.malicious.get(name, ())]

    def with_malware(self) -> set[str]:
        """Return the public projects that have such records."""
        return {*self.advisories.malicious(), *self.team.malicious}

    @property
    def malware_version(self) -> object:
        """A value that changes whenever these records may have changed."""
        return self.advisories.version, self.team_serial

    def trusts(self, issuer: str) -> bool:
        """Return whether an issuer is the owner or a trusted node."""
        return key_hash(issuer) in self._issuers

    def add(self, entry: RuleEntry) -> None:
        """Store a rule entry of another node, and apply it."""
        self._stored.even_if_full(lambda: self.log.add(entry))
        self.reload()

    def reload(self) -> None:
        """Apply new rule entries, feeds and `locked` hashes. Thread-safe."""
        with self._reloading:
            if (settings := with_team_settings(self.settings, self._stored)) != self.settings:
                self._use_settings(settings)
            # Read first and used last, so that no request takes old records for current ones.
            times = {feed: last_fetch(copy_of(settings.home, feed)) for feed in settings.osv_feeds}
            self._reload_rules(settings)
            self.overdue_feeds.fetched_at = times
            self.overdue_feeds.never_loaded = self.advisories.never_loaded

    def _reload_rules(self, settings: Settings) -> None:
        self.advisories.reload()
        self.quarantines.reload()
        position = self.log.position()
        serial = team_serial(self._stored)
        # In a restored database, the same position may stand for other entries.
        log_state = (self._stored.copy_id(), position)
        state = (log_state, self.advisories.version, self.locked, serial, settings)
        if state == self._state:
            return
        if serial != self.team_serial:
            self.team, self.team_serial = team_rules(self._stored), serial
            self.add_quarantines_of_team(self.team.quarantines)
        own = [r for r in self.log.latest(self._names) if self.trusts(r.issuer)]
        self._use([*own, *map(_from_team, self.team.rule_entries)])
        for entry in self.log.entries(self._position):
            log.warning("%s", describe(entry))
        self._position, self._state = position, state
        self._version += 1

    def quarantines_for_team(self) -> list[Quarantine]:
        """Return upstream's quarantines, without its URL and the files that it never listed."""
        return [
            msgspec.structs.replace(
                each, origin="", serial=None, files=tuple(f for f in each.files if f.url_digest)
            )
            for each in self.quarantines.of_source(DEFAULT_SOURCE)
        ]

    def add_quarantines_of_team(self, reported: Sequence[Quarantine]) -> None:
        """Store the quarantines of a team as the home's own, so they stay after `dpip leave`."""
        self.quarantines.update(
            {
                (each.source, each.project): partial(with_report_of_team, reported=each)
                for each in reported
                if each.source == DEFAULT_SOURCE
            }
        )

    def period(self) -> tuple[int, float]:
        """Return a value that stays the same for as long as a decision may be reused."""
        return self.version, time.monotonic() // self.settings.timeouts.file_decision

    async def wait_for_feeds(self) -> None:
        """Wait until a new node has tried to load its feeds, or any node its overdue ones."""
        if not self.feeds_tried.is_set():
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self.feeds_tried.wait(), self.settings.timeouts.first_feeds)
        elif not self.settings.offline:
            await self.overdue_feeds.wait(self.settings.timeouts.first_feeds)

    def _use(self, rule_entries: list[RuleEntry]) -> None:
        by_name: dict[str, list[RuleEntry]] = {}
        for entry in rule_entries:
            if entry.subject.name and entry.action is not Action.UNBLOCK:
                by_name.setdefault(entry.subject.name, []).append(entry)
        self.rule_entries, self.by_name = rule_entries, by_name
        self.blocks = [entry for entry in rule_entries if entry.action is Action.BLOCK]
        named = (entry for entry in self.blocks if entry.subject.name)
        self.by_pattern = [entry for entry in named if not is_valid_name(entry.subject.name)]
        by_hash = {entry.subject.sha256: entry for entry in self.blocks if entry.subject.sha256}
        # Pages tell by the identity of this object that no hash was blocked or unblocked.
        if by_hash != self.by_hash:
            self.by_hash = by_hash


def _from_team(entry: RuleEntry) -> RuleEntry:
    return msgspec.structs.replace(entry, issuer=TEAM_ISSUER, why=short_line(entry.why))


def describe(entry: RuleEntry) -> str:
    """Return a rule entry as a line of a log."""
    until = f" until {moment(entry.until)}" if entry.until else ""
    who = issuer_name(entry) if entry.issuer else entry.by
    why = f": {entry.why}" if entry.why else ""
    return f"{entry.action} {entry.subject}{until} by {who}{why}"


@dataclass(slots=True)
class ClientActivity:
    """What clients did since it was last saved: requests by project, and downloads with times."""

    requests: Counter[str] = field(default_factory=Counter)
    downloads: dict[SentFile, float] = field(default_factory=dict)
    ended_commands: list[EndedCommand] = field(default_factory=list)
    files: int = 0
    """Requests for files and their metadata, repeated ones too: they show that an install runs."""


class KnownFile(NamedTuple):
    """A file that a page lists or has listed. If its hash is unknown, `sha256` is its key."""

    key: str
    sha256: str
    filename: str


class _FileIdentity(NamedTuple):
    """What the catalog knows about the file that a client has asked for."""

    sha256: str
    """Its key, if the hash is unknown."""
    names: Mapping[tuple[str, str], Tombstone | None]
    """Its projects and file names, each with a tombstone if it is not listed there any more."""
    is_stored: bool


class Guard:
    """Decides about the files of a catalog. Methods that are not async are thread-safe.

    `source_of` returns the source of a project in the routing table, `upstream` the URL of the
    default one.
    """

    def __init__(
        self,
        policy: GuardPolicy,
        catalog: Catalog,
        source_of: Callable[[str], str],
        upstream: Callable[[], str] = str,
    ) -> None:
        self.policy = policy
        self.catalog = catalog
        self.source_of = source_of
        self.upstream = upstream
        self.quarantines = QuarantineScope(policy.quarantines, catalog, source_of)
        self.young_deletions = YoungDeletions(policy.settings.home, catalog)
        self._checked: dict[tuple[str, str, bool], Notice | None] = {}
        self._checked_at = (0, 0.0)
        self._young: dict[str, tuple[object, Notice | None]] = {}
        """By file name: the rules and the revision of its page, and the notice that they gave."""
        self.activity = ClientActivity()
        self.warnings: deque[tuple[float, str, Notice]] = deque(maxlen=200)
        """Time, client and notice of the last files that were served with a warning."""

    def is_public(self, name: str) -> bool:
        """Return whether a project comes from upstream."""
        return self.source_of(name) == DEFAULT_SOURCE

    def applies(self, entry: RuleEntry, *, is_public: bool) -> bool:
        """Return whether a rule entry about a name is meant for the project that has it here."""
        # Attackers upload private names to the public index. What is said about those uploads
        # must not block the private packages.
        return entry.issuer in {"", TEAM_ISSUER} or is_public

    def rules(self, name: str) -> ProjectRules:
        """Return the rules of the policy for a project."""
        policy, source = self.policy, self.source_of(name)
        quarantine = self.quarantines.of_project(name)
        # What is said about an extended project also holds for its uploads, but not the cooldown.
        name = project_of(name)
        is_public, cooldown = self.is_public(name), 0.0
        if policy.longest_cooldown and source not in _NO_INDEX:
            cooldown = policy.cooldown_of(name, self.upstream() if is_public else source)
        rule_entries = [
            r for r in policy.by_name.get(name, ()) if self.applies(r, is_public=is_public)
        ]
        if is_public:
            rule_entries += [r for r in policy.by_pattern if fnmatchcase(name, r.subject.name)]
        records = policy.malicious(name) if is_public else []
        return ProjectRules(
            name, tuple(rule_entries), policy.by_hash, tuple(records), quarantine, cooldown
        )

    def decide(self, rules: ProjectRules, files: Sequence[ListedFile]) -> list[Notice]:
        """Return the decisions about files of a page."""
        now = time.time()
        if rules.cooldown and (undated := [file for file in files if file.uploaded is None]):
            arrivals = first_seen(self.policy.first_seen, self.catalog, rules.name, undated)
            rules = replace(rules, arrivals=arrivals)
        return rules.decide(files, now)

    def of_unknown_age(self, name: str) -> list[str]:
        """Return the names of the files on the stored page that a cooldown cannot judge."""
        if not self.rules(name).cooldown:
            return []
        return self._without_age(name, listed_files(self.catalog.project(name)))

    def _without_age(self, name: str, listed: Sequence[ListedFile]) -> list[str]:
        files = [file for file in listed if file.uploaded is None]
        arrivals = first_seen(self.policy.first_seen, self.catalog, name, files) if files else {}
        return [file.filename for file in files if file.filename not in arrivals]

    def decisions(self, name: str) -> list[Notice]:
        """Return the decisions about the stored page of a project."""
        rules = self.rules(name)
        if whole := rules.block():
            return [whole]
        return self.decide(rules, listed_files(self.catalog.project(name))) if rules else []

    def notices(self, name: str) -> list[Notice]:
        """Return all decisions and alarms about a project."""
        return [*self.decisions(name), *self.alarms(name)]

    def alarms(self, name: str) -> list[Notice]:
        """Return the alarms that the stored page of a project gives rise to."""
        if self.source_of(name) in _NO_INDEX:
            return []
        gone = [each for each in self.catalog.tombstones(name) if each.has_vanished]
        # No pin is recommended for a file that only a lock file names: it may be a stranger's.
        deleted = (t for t in gone if t.reason is Reason.DELETED and t.was_listed)
        stored = self.catalog.stored_keys(each.key for each in gone)
        kept = {each.key for each in deleted if each.key in stored}
        # A release has one alarm: the last. That should be about the file that the node has.
        gone.sort(key=lambda each: each.key in kept)
        notices = [
            self._young_alarm(each.key)
            or alarms.vanished(
                name, each.filename, is_stored=each.key in stored, is_kept=each.key in kept
            )
            for each in gone
            if self._has_page_of_its_index(name)
        ]
        # The record spares nearly all pages their decoding.
        is_possible = has_file_without_time(self.policy.first_seen, self.catalog, name)
        if is_possible and self.of_unknown_age(name):
            notices.append(alarms.age_unknown(name))
        return notices

    def _young_alarm(self, key: str) -> Notice | None:
        notice = self.young_deletion(key)
        if notice is None:
            return None
        message = f"{notice.message}; {notice.hint}"
        hint = alarms.vanished(notice.project, notice.filename).hint
        return msgspec.structs.replace(notice, kind=NoticeKind.VANISHED, message=message, hint=hint)

    async def check(self, key: str, filename: str, *, by_url: bool = False) -> Notice | None:
        """Raise PackageBlocked if a file must not be served; else return its warning, if any.

        `by_url` is explained at `ReleaseRules.guard_files`.
        """
        await self.policy.wait_for_feeds()
        if (period := self.policy.period()) != self._checked_at:
            self._checked, self._checked_at = {}, period
        asked = key, filename, by_url
        if asked in self._checked:
            notice = self._checked[asked]
        else:
            # The next request may find the page of an unknown file stored, or its hash recorded.
            is_final = self._is_listed(key, filename) and not self.depends_on_download(key)
            quarantine_of = self.quarantines.of_file_at_url if by_url else None
            notice = self.by_rules(key, filename, quarantine_of)
            if is_final:
                self._checked[asked] = notice
        # This is never reused: the page may have been confirmed for this very request.
        notice = self._unless_deleted_young(notice, key)
        if notice is not None and notice.kind is NoticeKind.BLOCKED:
            raise PackageBlocked(notice.message, hint=notice.hint)
        return notice

    def _is_listed(self, key: str, filename: str) -> bool:
        project = project_from_filename(filename) or ""
        with contextlib.suppress(DpipError):
            # The usual case needs no page to be decoded.
            if not self.catalog.is_unsaved(project) and self.catalog.lists(project, key):
                return True
            return bool(self.catalog.files_with_hash(key))
        return False

    def depends_on_download(self, key: str) -> bool:
        """Return whether a file may turn out to be blocked, because its SHA-256 is unknown."""
        return bool(self.policy.by_hash) and key.startswith(("url-", DIGEST_KEY))

    def about_file(
        self, key: str, filename: str, quarantine_of: QuarantineOf | None = None
    ) -> Notice | None:
        """Return why a file is withheld, or that it has vanished. See `by_rules`."""
        return self._unless_deleted_young(self.by_rules(key, filename, quarantine_of), key)

    def young_deletion(self, key: str) -> Notice | None:
        """Return the refusal of a file that has left its index soon after its upload."""
        home = self.policy.settings.home
        if (file := young_deletion(home, self.catalog, key)) is None:
            return None
        # The name alone is not enough: it may have been public when this file vanished.
        is_upload = self.source_of(file.project) in _NO_INDEX and is_private_archive(home, file.key)
        refusal = alarms.vanished_upload if is_upload else alarms.vanished_young
        return refusal(file.project, file.filename, is_stored=self.catalog.is_stored(file.key))

    def _unless_deleted_young(self, notice: Notice | None, key: str) -> Notice | None:
        # A block comes first, because no pin would end it.
        is_blocked = notice is not None and notice.kind is NoticeKind.BLOCKED
        return notice if is_blocked else self.young_deletion(key) or notice

    def by_rules(
        self, key: str, filename: str, quarantine_of: QuarantineOf | None = None
    ) -> Notice | None:
        """Return why a file is blocked, or that it has vanished; under all names that it has.

        `quarantine_of` finds the quarantine of a file. The default is `QuarantineScope.of_file`.
        """
        return self._judge(self._identify(key, filename), quarantine_of)

    def _identify(self, key: str, filename: str) -> _FileIdentity:
        """Look up the file with a key. `filename` is the client's word, and counts last."""
        names: dict[tuple[str, str], Tombstone | None] = {}
        listed: dict[tuple[str, str], Tombstone | None] = {}
        sha256 = key
        with contextlib.suppress(DpipError):
            sha256 = self.catalog.sha256_of(key) or key
            for file in self.catalog.files_with_hash(sha256):
                names[file.project, file.filename] = self.catalog.tombstone(file)
                sha256 = file.sha256 or sha256
                if self.catalog.index_url not in BY_URL and not file.is_from_ipfs:
                    listed[file.project, file.filename] = names[file.project, file.filename]
            if not names or self.catalog.index_url in BY_URL:
                # It is requested by its hash alone, so what any index has done to it counts.
                for each in deletions.tombstones_with_hash(self.catalog, sha256):
                    names[each.project, each.filename] = each
        if not names:
            project = project_from_filename(filename) or ""
            # Clients choose the file name, and must not learn from it which names are private.
            project = project if self.is_public(project) else ""
            names[project, filename] = None
        stored = None
        with contextlib.suppress(DpipError):
            # It may have come from another index, under another name than the client uses.
            if stored := self.catalog.archive(sha256):
                project = project_from_filename(stored.filename) or ""
                names.setdefault((project, stored.filename), None)
        if names.keys() - listed and (true_names := self._names_on_own_index(sha256)):
            # Anybody can publish lamp's wheel under the name of a blocked project, and have it
            # stored first. So a name from a URL or a snapshot gives way to the index, unless the
            # client uses it.
            # The archive's own metadata is no evidence: its author can write any name there.
            used = project_from_filename(filename)
            kept = {name: each for name, each in names.items() if name in listed or name[0] == used}
            names = dict.fromkeys(true_names) | kept
        return _FileIdentity(sha256, names, is_stored=stored is not None)

    def _names_on_own_index(self, sha256: str) -> list[tuple[str, str]]:
        """Return the `listings` on the own index, but not what only a lock or a snapshot claims."""
        own = self.catalog.for_index(OWN_INDEX)
        with contextlib.suppress(DpipError):
            return [
                (file.project, file.filename)
                for file in own.files_with_hash(sha256)
                if not file.is_from_ipfs
                and ((tombstone := own.tombstone(file)) is None or tombstone.was_listed)
            ]
        return []

    def _judge(self, file: _FileIdentity, quarantine_of: QuarantineOf | None) -> Notice | None:
        sha256 = file.sha256
        warning = None
        for (project, listed), tombstone in file.names.items():
            quarantine = (quarantine_of or self.quarantines.of_file)(project, listed, sha256)
            rules = replace(self.rules(project), quarantine=quarantine)
            if rules and (notice := rules.block(version_in(listed, project), listed, sha256)):
                return notice
            if tombstone and tombstone.has_vanished and self._has_page_of_its_index(project):
                warning = alarms.vanished(project, listed, is_stored=file.is_stored)
        return warning

    def _has_page_of_its_index(self, name: str) -> bool:
        """Return whether the stored page of a project is from upstream or its routed index.

        A route replaces the page, but its files have not vanished because of that.
        """
        record, source = self.catalog.page_record(name), bare_url(self.source_of(name))
        stored_from = source if record is None else record.source
        return source not in _NO_INDEX and stored_from in {source, DEFAULT_SOURCE}

    async def cooldown_of(self, filename: str) -> Notice | None:
        """Return the notice of a file that is in cooldown, or whose age is unknown."""
        name = project_from_filename(filename)
        if not self.policy.longest_cooldown or name is None:
            return None
        rules = replace(self.rules(name), hashes={})
        state = rules, self.catalog.revision(name)
        known_state, notice = self._young.get(filename, (None, None))
        has_ended = notice is not None and (notice.until or inf) <= time.time()
        if known_state != state or has_ended:
            notice = await asyncio.to_thread(self._notice_of_age, rules, filename)
            if len(self._young) >= MAX_REMEMBERED:
                self._young.clear()
            self._young[filename] = state, notice
        if notice is None or notice.kind in {NoticeKind.ALLOWED, NoticeKind.BLOCKED}:
            return None
        return notice

    def _notice_of_age(self, rules: ProjectRules, filename: str) -> Notice | None:
        """Return what a cooldown says about one file. Only its own entry on the page is read."""
        if not rules.cooldown:
            return None
        name = rules.name
        files = listed_files(Project(name, tuple(self.catalog.entries_named(name, filename))))
        if self._without_age(name, files):
            return alarms.age_unknown(name, filename)
        return next(iter(self.decide(rules, files)), None)

    def known_files(self, name: str) -> list[KnownFile]:
        """Return all files that a project has or had, sorted by name."""
        files = (*self.catalog.known_files(name), *self.catalog.known_files(uploads_of(name)))
        known = (KnownFile(file.key, file.sha256 or file.key, file.filename) for file in files)
        return sorted(known, key=lambda file: file.filename)

    def files_of(self, subject: Subject) -> tuple[str, list[KnownFile]]:
        """Return the project of a subject, and its known files. An unknown hash has neither."""
        name, sha256 = subject.name, subject.sha256
        if not sha256:
            files = self.known_files(name)
            return name, [file for file in files if subject.covers(version_in(file.filename, name))]
        listings = self.listings(sha256)
        if not listings:
            return "", []
        name, filename = listings[0]
        files = [file for file in self.known_files(name) if file.sha256 == sha256]
        return name, files or [KnownFile(sha256, sha256, filename)]

    def listings(self, sha256: str) -> list[tuple[str, str]]:
        """Return (project, file name) wherever a page lists or listed the file with a hash."""
        files = self.catalog.files_with_hash(sha256)
        return [(project_of(file.project), file.filename) for file in files]


def blocked_uploads(settings: Settings, databases: Databases, names: Collection[str]) -> set[str]:
    """Return the names of the blocked uploads of some projects; without `names`, of all."""
    policy = GuardPolicy(settings, databases.state, names=names or None)
    guard = Guard(policy, databases.catalog, databases.routes().source_of)
    rules_of = cache(guard.rules)
    return {
        filename
        for filename, sha256, _, page in databases.state.each_listed_upload(names)
        if (rules := rules_of(page))
        and rules.block(version_in(filename, project_of(page)), filename, sha256)
    }
