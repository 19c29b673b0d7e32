"""The guard in a running node: its background tasks, and its answers to commands."""

from __future__ import annotations

import asyncio
import contextlib
import os
import sys
import time
from collections import Counter
from typing import TYPE_CHECKING, Any

import msgspec
from prometheus_client.core import GaugeMetricFamily

from dpip.base.errors import DpipError, ErrorJson, UsageError
from dpip.base.files.cache_directory import state
from dpip.base.system.clock import is_recent
from dpip.base.system.processes import start_time
from dpip.features.guard.alarm_monitor import AlarmMonitor
from dpip.features.guard.alarms import ALARMS, SERVED
from dpip.features.guard.answers import (
    EXPLAIN,
    GUARD_STATUS,
    PRIVATE_SUBJECTS,
    Dismissal,
    GuardStatus,
    InstallWarnings,
    RulesExplanation,
    notice_json,
)
from dpip.features.guard.copies.copies import (
    COOLDOWN,
    EXAMINE_COPIES,
    FORBIDDEN_COPIES,
    SUSPECTS,
    Copy,
)
from dpip.features.guard.copies.judge import RulesJudge
from dpip.features.guard.copies.tool_runs import NOTE_INSTALLS, SET_LOCKED_HASHES, WARNINGS
from dpip.features.guard.copies.uv_sweeper import UvSweeper
from dpip.features.guard.explanation import explain, pages_to_explain
from dpip.features.guard.feeds.advisories import NoOsvData
from dpip.features.guard.feeds.feeds import local_place
from dpip.features.guard.feeds.overdue import MAX_FEED_AGE, restart_after_sleep
from dpip.features.guard.inventory import Holding, Inventory
from dpip.features.guard.policy.events import SignedRuleEvents
from dpip.features.guard.policy.policy import MAX_REMEMBERED, ClientActivity
from dpip.features.guard.policy.store import EndedCommand, Install, add_rulings
from dpip.features.guard.rules import (
    WITHHELD,
    Action,
    NoticeKind,
    Subject,
    cooldown_hint,
    issuer_name,
    short_line,
)
from dpip.ipc.admin import ANOTHER_VERSION
from dpip.node.for_commands.page_explanation import explain_page
from dpip.node.interfaces.explainer import Explainer, Refusal
from dpip.node.interfaces.service import Service
from dpip.simple.names import version_in
from dpip.simple.page import PageRequest
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE, TEAM, uploads_of
from dpip.store.catalog.file_records import PUBLIC_URLS
from koinode.errors import UnreadableState

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from prometheus_client import Metric

    from dpip.features.guard.copies.copies import Judgement, Suspects
    from dpip.features.guard.inventory import SharedDownloads
    from dpip.features.guard.rules import Notice
    from dpip.features.guard.serving.release_rules import GuardRules
    from dpip.features.peers.koi_node import KoiConnection
    from dpip.node.core import NodeCore

INTERVAL = 2.0
REREAD_INTERVAL = 60.0
"""Seconds between looks at the environments that have a blocked release, if nobody asks."""
MAX_WAITS = 10
"""How often alarms are put off because there was no pause between requests."""
LOCK_AGE = 3600.0
"""Seconds after which the lock files of a command no longer count."""
_FEEDS_TASK = "guard: OSV feeds"


class GuardService(Service, Explainer):
    """The guard of a node. `koi` has the KOI node, by which blocks reach other nodes.

    In the operations of the admin API, a subject is text, as in `dpip block`.
    """

    def __init__(
        self,
        core: NodeCore,
        rules: GuardRules,
        koi: KoiConnection,
        shared_downloads: SharedDownloads | None,
    ) -> None:
        self._core = core
        self._koi = koi
        self._reviewing, self._publishing = asyncio.Lock(), asyncio.Lock()
        self._locked: dict[tuple[int, str | None], tuple[float, frozenset[str]]] = {}
        """By process ID and start time of a command: since when it has locked which hashes."""
        self._fetching_feeds: asyncio.Task[None] | None = None
        self._feeds_error = ""
        """Why the last attempt to load the feeds has failed; empty if it has not."""
        self._created_at = time.monotonic()
        self._reread_at = 0.0
        self._downloaded: set[str] = set()
        self.guards = rules.guards
        self.guard = rules.guards.main
        self.policy = self.guard.policy
        self.events = SignedRuleEvents(self.policy, self.is_private)
        self.inventory = Inventory(self.guards, core.settings, shared_downloads)
        self.alarm_monitor = AlarmMonitor(self.guards, self.inventory)
        core.changes.after_reloading(self._spread_rules)
        self._sweeper = UvSweeper(self.guards, core)
        self.admin_handlers = [
            GUARD_STATUS.handled_by(self.status),
            COOLDOWN.handled_by(self._cooldown),
            EXPLAIN.handled_by(self._explain),
            PRIVATE_SUBJECTS.handled_by(self._private_subjects),
            WARNINGS.handled_by(self._warnings),
            SUSPECTS.handled_by(self._suspects),
            FORBIDDEN_COPIES.handled_by(self._forbidden_copies),
            EXAMINE_COPIES.handled_by(self._examine_copies),
            NOTE_INSTALLS.handled_by(self._note_installs),
            SET_LOCKED_HASHES.handled_by(self._set_locked_hashes),
            # Also on a member, a block holds for plain uv when `dpip block` returns.
            core.changes.operation(add_rulings, lambda _: self._sweeper.sweep_if_due()),
        ]

    def is_private(self, subject: Subject) -> bool:
        """Return whether only readers may learn of a project, a release or a file. Blocks."""
        if self._core.index.is_restricted():
            # `share_upstream` is off, as it is if upstream needs credentials: any name may be a
            # secret.
            return True
        if subject.sha256:
            return self._may_be_private_file(subject.sha256)
        return self.is_private_release(subject)

    def is_private_release(self, subject: Subject) -> bool:
        """Return whether a project or a release comes from elsewhere than upstream. Blocks."""
        index, name = self._core.index, subject.name
        if index.routes().extends(name):
            return self._is_only_uploaded(subject)
        return index.is_private(name) or self.guards.is_only_on_extra_index(name)

    def _may_be_private_file(self, sha256: str) -> bool:
        """Return whether a file is private, or unknown to a node that may lack private ones."""
        index, stored = self._core.index, self._core.stored
        if index.private_files.is_private(sha256):
            return True
        # A node knows all its uploads. But it knows the files of a route only from the pages that
        # it has fetched, and other servers of its team may have fetched more.
        has_routes = bool(index.routes().sources - {DEFAULT_SOURCE, PRIVATE})
        if not (has_routes or stored.state.is_in_postgres):
            return False
        catalogs = stored.catalog, stored.catalog.for_index(PUBLIC_URLS)
        return not any(catalog.files_with_hash(sha256) for catalog in catalogs)

    def _is_only_uploaded(self, subject: Subject) -> bool:
        """Return whether a subject is a release of a public project that upstream does not have."""
        name = subject.name

        def is_on(page: str) -> bool:
            files = self.guard.catalog.known_files(page)
            releases = (Subject(name, version_in(file.filename, name)) for file in files)
            return any(release.key == subject.key for release in releases)

        # A local version, such as 1.0+acme1, may be blocked before anybody has uploaded it.
        return ("+" in subject.version or is_on(uploads_of(name))) and not is_on(name)

    def start(self, url: str) -> None:
        """Start the background tasks."""
        supervisor = self._core.supervisor
        supervisor.start("guard: rules", self._maintain, every=INTERVAL)
        supervisor.start("guard: alarms", self._review_when_quiet, every=INTERVAL)
        # For signed rules of peers, new caches, and rules that were made without a node.
        supervisor.start("guard: caches of uv", self._sweeper.sweep_if_due, every=INTERVAL)
        # Another server of the team may add a feed later.
        if self.policy.settings.osv_feeds or self._core.stored.state.is_in_postgres:
            self.policy.overdue_feeds.start_fetch = self._start_fetching_feeds
            supervisor.start(_FEEDS_TASK, self._follow_feeds, longest_backoff=60.0)
            supervisor.include(self._unloaded_feeds, NoOsvData.default_hint)

    async def aclose(self) -> None:
        """Save the last activity and close the history."""
        if self._fetching_feeds is not None:
            self._fetching_feeds.cancel()
            await asyncio.wait([self._fetching_feeds])
        await asyncio.to_thread(self._close)

    def _close(self) -> None:
        activity = self.guard.activity
        if activity.requests or activity.downloads or activity.ended_commands:
            with contextlib.suppress(DpipError):
                self.inventory.save(activity.requests, activity)
        self.inventory.history.close()

    async def _set_locked_hashes(self, pid: int, hashes: list[str]) -> None:
        """Exempt the files in the lock files of a command from the cooldown while it runs."""
        self._locked[pid, start_time(pid)] = time.monotonic(), frozenset(hashes)
        await self._update_locked()

    async def _maintain(self) -> None:
        """Forget commands that were killed, and publish blocks once the network is joined."""
        await self._update_locked()
        await self._publish()

    async def _update_locked(self) -> None:
        for (pid, started), (since, hashes) in list(self._locked.items()):
            is_running = started is not None and start_time(pid) == started
            if not (hashes and is_running and time.monotonic() < since + LOCK_AGE):
                del self._locked[pid, started]
        before = self.policy.locked
        self.policy.locked = frozenset().union(*(each for _, each in self._locked.values()))
        if before or self.policy.locked:
            await asyncio.to_thread(self.policy.reload)

    async def _spread_rules(self) -> None:
        """Apply changed rules beyond this node: in the network, and in uv's caches."""
        # On a full disk the rule holds here and in the team, and `_maintain` tells peers later.
        with contextlib.suppress(UnreadableState):
            await self._publish()
        if self._core.settings.team:
            # Requests wait while the team's rules are applied, and a large cache takes seconds.
            self._core.supervisor.start("guard: new rules for uv", self._sweeper.sweep_if_due)
        else:
            await self._sweeper.sweep_if_due()

    async def judge(self) -> RulesJudge:
        """Return a judge of copies, once the feeds are loaded and all pages are stored."""
        await self.policy.wait_for_feeds()
        await self._core.pages.writes.finish_all()
        return RulesJudge(self.guards, self._core)

    async def _publish(self) -> None:
        async with self._publishing:
            if self.policy.rule_entries and (node := self._koi.node) is not None:
                await asyncio.to_thread(self.events.publish, node)

    async def review(self, *, rereads_environments: bool = True) -> None:
        """Bring the history and the alarms up to date.

        Only with `rereads_environments` does an alarm end because its copies have been removed.
        """
        async with self._reviewing:
            if rereads_environments:
                self._reread_at = time.time()
                await asyncio.to_thread(self.alarm_monitor.note_installed_copies)
            await self._core.pages.writes.finish_all()
            activity, self.guard.activity = self.guard.activity, ClientActivity()
            try:
                self._downloaded |= await asyncio.to_thread(self.alarm_monitor.review, activity)
            except DpipError:
                # The history may not have been written, so the next review gets this again.
                newer = self.guard.activity
                newer.requests.update(activity.requests)
                newer.downloads = activity.downloads | newer.downloads
                newer.ended_commands[:0] = activity.ended_commands[-MAX_REMEMBERED:]
                raise

    async def holdings(self, subject: Subject) -> list[Holding]:
        """Return the copies that this node knows of."""
        # An environment may be back, such as one on another disk, and with it the alarm.
        async with self._reviewing:
            self.alarm_monitor.note_due(subject.name)
        await self.review()
        return await asyncio.to_thread(self.inventory.who_has, subject)

    async def status(self) -> GuardStatus:
        """Return the cooldown in seconds, the numbers of blocks and quarantines, and the alarms."""
        with contextlib.suppress(DpipError):
            await self.review()
        alarms, policy = await asyncio.to_thread(self.alarm_monitor.alarms), self.policy
        return {
            "cooldown": policy.longest_cooldown,
            "blocks": len(policy.blocks),
            "quarantines": len(policy.quarantines.in_force),
            "alarms": list(map(notice_json, alarms)),
        }

    async def _explain(self, subject: str, other_index: str = "") -> RulesExplanation:
        """Return the decisions and alarms about a subject, after asking its index.

        `other_index` is not empty if the caller's pip has another index than upstream.
        """
        wanted = Subject.parse(subject)
        await self.policy.wait_for_feeds()
        pages = {
            index_url: await explain_page(
                self._core, name, index_url, asks_upstream=not other_index
            )
            for name, index_url in await asyncio.to_thread(pages_to_explain, self.guards, wanted)
        }
        with contextlib.suppress(DpipError):
            await self.review()
        await self._sweeper.sweep_for_withdrawals()
        return await asyncio.to_thread(explain, self.guards, wanted, pages)

    async def dismiss(
        self, subjects: list[Subject], holdings: Callable[[Subject], Awaitable[list[Holding]]]
    ) -> Dismissal:
        """Dismiss the alarms and untraced copies of subjects; without any, those of all alarms.

        `holdings` returns this node's copies as `dpip rules who-has` shows them. Raises UsageError,
        and dismisses nothing, if a subject has neither.
        """
        for subject in subjects:
            async with self._reviewing:
                self.alarm_monitor.note_due(subject.name)
        await self.review()
        current = await asyncio.to_thread(self.alarm_monitor.alarms)
        alarms: list[Notice] = []
        untraced: dict[Subject, list[Holding]] = {}
        for subject in subjects or dict.fromkeys(Subject(alarm.project) for alarm in current):
            about = [
                alarm
                for alarm in current
                if alarm.project == subject.name and subject.covers(alarm.version)
            ]
            # Whoever ends an alarm has not looked for the copies of other releases, nor for any if
            # the alarm is not about copies.
            served = [
                Subject(alarm.project, alarm.version) for alarm in about if alarm.kind in SERVED
            ]
            for release in served if about else [subject]:
                untraced[release] = [copy for copy in await holdings(release) if copy.is_untraced]
            if not (about or untraced[subject]):
                raise UsageError(
                    f"there is no alarm about {subject}, and this node lists no download of it",
                    hint="see `dpip status` and `dpip rules who-has`",
                )
            alarms += [alarm for alarm in about if alarm not in alarms]
        for release, copies in untraced.items():
            await asyncio.to_thread(self.inventory.dismiss, release, copies)
        await asyncio.to_thread(self.alarm_monitor.dismiss, alarms)
        dismissed = dict.fromkeys(copy for copies in untraced.values() for copy in copies)
        return {
            "alarms": list(map(notice_json, alarms)),
            "copies": [copy.as_dict("") for copy in dismissed],
        }

    async def _note_installs(
        self, command: str, started_at: float, installs: dict[str, list[list[str]]]
    ) -> None:
        """Note into which environments a command has installed the files that it has got."""
        by_file = {name: [Install(*row) for row in rows] for name, rows in installs.items()}
        self.guard.activity.ended_commands.append(EndedCommand(command, started_at, by_file))

    async def _private_subjects(self, subjects: list[str]) -> list[str]:
        private = (each for each in subjects if self.is_private(Subject.parse(each)))
        return await asyncio.to_thread(list, private)

    async def _warnings(self, since: str, client: str) -> InstallWarnings:
        """Return the warnings about files that the caller got since a time of `time.time`.

        `alarms` are about malware that was served earlier. Each is returned to one command only.
        `feeds` are sentences about the feeds that are overdue.
        """
        core, began = self._core, time.monotonic() - (time.time() - float(since))
        await core.pages.writes.wait_for_urgent(began, core.settings.timeouts.deletion_check)
        await self._sweeper.sweep_for_withdrawals()
        warnings = [
            notice for at, to, notice in self.guard.warnings if at >= began and to == client
        ]
        alarms: list[Notice] = []
        # A full disk must not keep the warnings from the user.
        with contextlib.suppress(DpipError):
            alarms = await asyncio.to_thread(self.alarm_monitor.untold_alarms)
        feeds = self.policy.overdue_feeds.warnings()
        if not core.settings.offline:
            feeds = [f"{line}; to try again, run `dpip rules osv update`" for line in feeds]
        return {
            "warnings": list(map(notice_json, warnings)),
            "alarms": list(map(notice_json, alarms)),
            "feeds": feeds,
            "has_rules": self.policy.has_rules,
        }

    # What `NodeJudge` asks. Each copy is given as the fields of `Copy`.

    async def _suspects(self, names: list[str]) -> Suspects:
        return await asyncio.to_thread((await self.judge()).suspects, names)

    async def _forbidden_copies(self, copies: list[list[Any]]) -> list[Judgement]:
        judge, given = await self.judge(), [Copy(*each) for each in copies]
        return await asyncio.to_thread(judge.forbidden, given)

    async def _examine_copies(
        self, copies: list[list[Any]], seen_at: dict[str, str], *, are_new: bool
    ) -> list[Judgement]:
        judge, given = await self.judge(), [Copy(*each) for each in copies]
        # A full disk must not keep the judgements from the user.
        with contextlib.suppress(DpipError):
            await asyncio.to_thread(self.inventory.note_installed, given)
        return await asyncio.to_thread(judge.examine, given, seen_at, are_new=are_new)

    async def _cooldown(self) -> float:
        return self.policy.longest_cooldown

    def left_out(self, names: list[str]) -> Refusal | None:
        """Return why releases are withheld, for the first of these projects that has any."""
        for name in names:
            for guard in self.guards.all(name):
                withheld = {n.version: n for n in guard.decisions(name) if n.kind in WITHHELD}
                if withheld:
                    newest, *others = reversed(withheld.values())
                    message = "; ".join(notice.message for notice in (*others[:2], newest))
                    hint = newest.hint
                    if unnamed := others[2:]:
                        message += f"; {len(unnamed)} more withheld"
                    if unnamed and newest.kind is NoticeKind.COOLDOWN:
                        # The node cannot tell which one the tool has wanted.
                        hint = cooldown_hint(Subject(newest.project, "VERSION"))
                    return Refusal(newest.project, newest.kind, message, hint)
            if refusal := self._left_out_by_team(name):
                return refusal
        return None

    def _left_out_by_team(self, name: str) -> Refusal | None:
        """Return the blocks of a team's package, whose pages come without the blocked files."""
        if self.guard.source_of(name) != TEAM:
            return None
        messages = [
            f"{entry.subject} is blocked by {issuer_name(entry)}: {short_line(entry.why)}"
            for entry in self.guard.rules(name).rule_entries
            if entry.action is Action.BLOCK
        ]
        hint = f"{ANOTHER_VERSION}; see `dpip rules`"
        return (
            Refusal(name, NoticeKind.BLOCKED, "; ".join(messages[-3:]), hint) if messages else None
        )

    async def metrics(self) -> list[Metric]:
        """Return the numbers of blocks and alarms."""
        text = "Blocks by the owner and by trusted nodes."
        blocks = GaugeMetricFamily("dpip_guard_blocks", text, len(self.policy.blocks))
        text = "Alarms of the last 30 days; see `dpip status`."
        alarms = GaugeMetricFamily("dpip_guard_alarms", text, labels=["kind"])
        with contextlib.suppress(DpipError):
            counts = Counter(
                alarm.kind for alarm in await asyncio.to_thread(self.alarm_monitor.alarms)
            )
            for kind in ALARMS:
                alarms.add_metric([kind.value], counts[kind])
        return [blocks, alarms]

    async def _review_when_quiet(self) -> None:
        # An install that is running gets the processor first.
        seen, timeouts = 0, self._core.settings.timeouts
        for _ in range(MAX_WAITS):
            activity = self.guard.activity
            before, seen = seen, activity.requests.total() + activity.files
            if seen == before:
                break
            await asyncio.sleep(timeouts.quiet_guard)
        await self.review(rereads_environments=not is_recent(self._reread_at, REREAD_INTERVAL))
        # Installs from a lock file request no pages, so a quarantine would go unnoticed.
        while self._downloaded:
            record = self.guard.catalog.page_record(name := self._downloaded.pop())
            # A node that was killed may have a file without its page.
            if record is None or 0 < record.confirmed_at < time.time() - timeouts.served_page:
                with contextlib.suppress(DpipError):
                    await self._core.pages.update(PageRequest(name))

    async def _follow_feeds(self) -> None:
        """Load the feeds as often as pages expire, and when a local one changes."""
        loaded, loaded_at = None, 0.0
        while True:
            settings = self.policy.settings
            places = {feed: local_place(settings.home, feed) for feed in settings.osv_feeds}
            states = {feed: place and state(str(place)) for feed, place in places.items()}
            interval = min(max(settings.page_max_age, INTERVAL), MAX_FEED_AGE / 2)
            if states and (states != loaded or not is_recent(loaded_at, interval)):
                if self._fetching_feeds is not None:
                    # One that a request has started may have read a file before its change.
                    await asyncio.wait([self._fetching_feeds])
                await self._start_fetching_feeds()
                loaded, loaded_at = states, time.time()
            await asyncio.sleep(INTERVAL / 2)

    def _unloaded_feeds(self) -> dict[str, str]:
        """Return why a feed has no copy, by the name of its task.

        The supervisor takes a task for healthy during an attempt, which lasts minutes if the
        feed's host hangs.
        """
        policy = self.policy
        if policy.advisories.is_complete:
            return {}
        is_late = time.monotonic() - self._created_at > policy.settings.timeouts.first_feeds
        if is_late and not policy.feeds_tried.is_set():
            # Requests no longer wait for it, so they may get malware.
            return {_FEEDS_TASK: "the first download of a feed has not ended yet"}
        return {_FEEDS_TASK: self._feeds_error}

    def _start_fetching_feeds(self) -> asyncio.Task[None]:
        """Return the task that loads the feeds: the running one, or else a new one."""

        def note_end(task: asyncio.Task[None]) -> None:
            if not task.cancelled():
                task.exception()  # If only requests have waited, `_follow_feeds` reports it later.
            policy = self.policy
            policy.overdue_feeds.note_attempt(was_awaited=not policy.feeds_tried.is_set())
            policy.feeds_tried.set()

        if self._fetching_feeds is None or self._fetching_feeds.done():
            self._fetching_feeds = asyncio.create_task(restart_after_sleep(self._load_feeds))
            self._fetching_feeds.add_done_callback(note_end)
        return self._fetching_feeds

    async def _load_feeds(self) -> None:
        """Run `dpip rules osv update`: in this process, a large feed would slow down requests."""
        settings, pipes = self._core.settings, asyncio.subprocess
        environ = {
            **os.environ,
            "DPIP_HOME": str(settings.home),
            "DPIP_OSV_FEEDS": ",".join(settings.osv_feeds),
            "DPIP_OFFLINE": str(settings.offline),
        }
        command = (sys.executable, "-P", "-m", "dpip", "rules", "osv", "update", "--json")
        child = await asyncio.create_subprocess_exec(
            *command, stdin=pipes.DEVNULL, stdout=pipes.DEVNULL, stderr=pipes.PIPE, env=environ
        )
        try:
            _, errors = await child.communicate()
        finally:
            if child.returncode is None:
                child.kill()
                await child.wait()
        await self._core.rules.reload()
        await self._spread_rules()
        if child.returncode:
            self._feeds_error = _error_message(errors)[-500:] or "loading was interrupted"
            raise NoOsvData(self._feeds_error)
        self._feeds_error = ""


def _error_message(stderr: bytes) -> str:
    """Return the message of a command that has failed under `--json`, from its standard error."""
    text = stderr.decode(errors="replace").strip()
    try:
        return msgspec.json.decode(text.rpartition("\n")[2], type=ErrorJson)["message"]
    except msgspec.DecodeError:
        # It has crashed or was killed, so this is a traceback or nothing.
        return text
