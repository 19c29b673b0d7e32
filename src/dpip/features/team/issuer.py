"""The rules that a team server issues, and takes back from members after it has lost them."""

from __future__ import annotations

import asyncio
import contextlib
import time
from dataclasses import dataclass
from functools import partial
from hashlib import sha256
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from dpip.base.errors import DpipError
from dpip.features.guard.rules import Action
from dpip.features.guard.team_rules import TeamRules, encode_rules
from dpip.features.team import receipts, recovery
from dpip.features.team.denied import Denials
from dpip.features.team.protocol import RulesAnswer, index_id
from dpip.features.team.receipts import Receipt
from dpip.features.team.stored_rules import RulesOutdated, Teams
from dpip.simple.routing import DEFAULT_SOURCE, TEAM
from dpip.store.checks.problems import Problem
from dpip.store.state import owner_log, restores

if TYPE_CHECKING:
    from dpip.features.guard.rules import RuleEntry
    from dpip.features.guard.service import GuardService
    from dpip.features.team.denied import ReadDenied
    from dpip.node.core import NodeCore
    from koinode.signing import PrivateKey

_ISSUING = "issuing rules"


@dataclass(slots=True)
class _Issue:
    """One version of the rules. It is signed when the first member asks for it."""

    rules: TeamRules
    receipt: Receipt
    built_from: tuple[object, str]
    """The version of the state, and the digest of the rules."""
    answer: RulesAnswer | None = None


class RulesIssuer:
    """Builds the rules once for each change. Methods raise the errors of `State`."""

    def __init__(self, core: NodeCore, guard: GuardService, read_denied: ReadDenied) -> None:
        self._core = core
        self._guard = guard
        self._state = core.stored.state
        self._teams = Teams(self._state)
        self._lock = asyncio.Lock()
        """No rules are built while a receipt is only partly merged."""
        self._catching_up = asyncio.Lock()
        """Anybody can name an unknown serial, and so must not occupy more than one thread."""
        self._issue: _Issue | None = None
        """None while the node waits for its owner."""
        self._built_for: object = None
        self._waiting: tuple[object, bool] = None, False
        """`is_waiting`, with the version of the state for which it was read."""
        self._denials = Denials(core.stored.home.mirror_config, read_denied, self._teams)
        core.problems.include(self._denials.problem)

    def version(self) -> object:
        """Return a value that changes whenever the rules may have changed."""
        index = self._core.index
        health = index.upstream.health
        roots = () if health.has_ever_answered else index.snapshot_roots
        snapshots = roots and (roots, health.failure is None)
        mirror = self._denials.version()
        return index.routes(), self._guard.policy.version, self._changes(), snapshots, mirror

    def _changes(self) -> object:
        # The position also changes when another server issues rules.
        database = self._state.database
        return self._core.changes.count, database and database.position

    async def is_waiting(self) -> bool:
        """Return whether the node waits for its owner after a restore. Each request asks this."""
        if self._waiting[0] != (changes := self._changes()):
            self._waiting = changes, await asyncio.to_thread(restores.is_waiting, self._state)
        return self._waiting[1]

    async def serial(self) -> int | None:
        """Return the serial of the rules that members get now; None if they get none."""
        issue = await self._current()
        return issue.receipt.serial if issue else None

    async def rules(self, key: PrivateKey) -> RulesAnswer | None:
        """Return the rules; None while the node waits for its owner after a restore."""
        if (issue := await self._current()) is None:
            return None
        async with self._lock:
            if issue.answer is None:
                issue.answer = await asyncio.to_thread(self._signed, issue, key)
        return issue.answer

    async def knows(self, serial: int) -> bool:
        """Return whether all rules from now on take account of those with a serial."""
        if self._issue is not None and serial == self._issue.receipt.serial:
            return True
        if await asyncio.to_thread(self._teams.knows_serial, serial):
            return True
        if not self._state.is_in_postgres:
            return False
        # A member can bring a serial from another server before this one has looked at the
        # database again. That must not pass for a loss, after which the whole team would wait.
        async with self._catching_up:
            await asyncio.to_thread(self._state.require_database)
        return await asyncio.to_thread(self._teams.knows_serial, serial)

    async def take_back(self, returned: Receipt) -> None:
        """Merge a verified receipt and apply the result, unless its serial is known."""

        def merge() -> None:
            recovery.take_back(self._state, self._guard.policy, returned, self._decisions())

        async with self._lock:
            if await self.knows(returned.serial):
                return
            self._built_for = None
            try:
                await asyncio.to_thread(self._state.even_if_full, merge)
            finally:
                await self._core.changes.reload_rules()

    @property
    def has_failed(self) -> bool:
        """Whether the last attempt to issue rules has failed."""
        return self._core.problems.has_failed(_ISSUING)

    async def _current(self) -> _Issue | None:
        try:
            issue = await self._issue_if_changed()
        except DpipError as error:
            database = self._state.database
            # An outage of the database is listed already.
            if database is None or database.failure is None:
                message = "The team's rules cannot be issued, so changes do not reach its members."
                hint = error.hint or "see `dpip node logs`"
                problem = Problem("rules", message, hint, f"({error.message})", is_degraded=True)
                self._core.problems.note(_ISSUING, problem)
            raise
        self._core.problems.note(_ISSUING, None)
        return issue

    async def _issue_if_changed(self) -> _Issue | None:
        await self._guard.policy.wait_for_feeds()
        await self._core.index.upstream.prepare()
        async with self._lock:
            while True:
                # Another server may have imported a snapshot, which this one has yet to follow.
                state_version = await self._core.changes.apply_latest()
                if self._built_for == (version := self.version()):
                    return self._issue
                build = partial(self._build, await self._snapshots(), state_version)
                with contextlib.suppress(RulesOutdated):
                    self._issue, self._built_for = await asyncio.to_thread(build), version
                    return self._issue

    async def _snapshots(self) -> tuple[str, ...]:
        """Return the snapshots that members are to use."""
        # Not those of a connected node: it can compare them with its index, but a member that
        # reaches the index only through that node would take all their files on trust.
        index = self._core.index
        roots = index.snapshot_roots
        return roots if roots and await index.upstream.is_out_of_reach() else ()

    def _build(self, snapshots: tuple[str, ...], state_version: object) -> _Issue | None:
        """Build the rules from a version of the state. Blocks, and raises RulesOutdated."""
        if restores.is_waiting(self._state):
            return None
        now = time.time()
        denied = self._read_denied()
        decisions = self._decisions()
        policy = self._guard.policy
        in_force = (entry for entry in decisions.rule_entries if entry.action is not Action.UNBLOCK)
        rules = TeamRules(
            name=policy.settings.name,
            routes=decisions.routes,
            rule_entries=[*(replace(entry, issuer="") for entry in in_force), *denied],
            # The server of another office passes on the rules of its own team too.
            cooldown=policy.longest_cooldown,
            cooldown_exceptions=policy.common_cooldown_exceptions(),
            malicious={name: policy.malicious(name) for name in sorted(policy.with_malware())},
            unloaded_feeds=len(policy.advisories.never_loaded) + policy.team.unloaded_feeds,
            public_hosts=self._core.defaults.public_hosts.entries,
            quarantines=decisions.quarantines,
            snapshots=snapshots,
            are_snapshots_restricted=bool(snapshots) and self._core.index.is_restricted(),
        )
        body = encode_rules((rules, decisions))
        digest = sha256(body).hexdigest()
        built_from = (state_version, digest)
        if not self._state.is_in_postgres:
            serial = self._teams.own_serial(digest, now, body=body)
        elif other := self._issued_by_another(built_from, snapshots):
            serial, rules, decisions = other
        else:
            serial = self._teams.own_serial(digest, now, state_version, body)
        return _Issue(rules, replace(decisions, serial=serial, issued_at=now), built_from)

    def _read_denied(self) -> list[RuleEntry]:
        """Return the blocks for what a mirror denies. Like the mirror, they spare private names."""
        is_private = self._core.index.is_private
        return [each for each in self._denials.blocks() if not is_private(each.subject.name)]

    def _issued_by_another(
        self, built_from: tuple[object, str], snapshots: tuple[str, ...]
    ) -> tuple[int, TeamRules, Receipt] | None:
        """Return the last rules with their serial, if this server has nothing to add to them.

        Two servers can build different rules from one state, by what each has seen for itself, such
        as an outage. A serial stands for one set of rules, and the two must not outbid each other
        for ever. So a server whose own rules have not changed sends those of the other.
        """
        is_same = self._issue is not None and self._issue.built_from == built_from
        last = self._teams.last_body()
        if not is_same or last is None or self._state.version != built_from[0]:
            return None
        rules, decisions = msgspec.json.decode(last[1], type=tuple[TeamRules, Receipt])
        # Members get no snapshots while any server reaches upstream: see `_snapshots`.
        return None if rules.snapshots and not snapshots else (last[0], rules, decisions)

    def _decisions(self) -> Receipt:
        """Return what the owner has decided, without a serial. Members can read all of it."""
        guard = self._guard.guard
        policy = self._guard.policy
        # The rules must lack nothing that is stored, even if the node has not applied it yet.
        policy.reload()
        if self._state.is_in_postgres:
            self._core.defaults.reload_public_hosts()
        sources = self._core.stored.routes().patterns().items()
        rule_entries = [
            # Members need not know the user name, nor why a block has ended.
            replace(entry, by="", why="" if entry.action is Action.UNBLOCK else entry.why)
            for entry in policy.rule_entries
            if not entry.subject.name
            or guard.applies(entry, is_public=guard.is_public(entry.subject.name))
        ]
        return Receipt(
            routes={key: source if source == DEFAULT_SOURCE else TEAM for key, source in sources},
            made_public=self._last_times(*owner_log.MAKING_PUBLIC),
            rule_entries=rule_entries,
            revoked=self._last_times(owner_log.Step.REVOKE),
            cooldown=policy.cooldown.seconds,
            quarantines=policy.quarantines_for_team(),
            feed_count=policy.feed_count,
            lists={
                "cooldown_exceptions": policy.cooldown.exceptions_without_credentials(),
                "deny of the mirror": tuple(each.subject.name for each in self._read_denied()),
                "public_hosts": self._core.defaults.public_hosts.entries,
            },
        )

    def _last_times(self, *steps: owner_log.Step) -> dict[str, float]:
        return {entry.subject: entry.at for entry in self._state.logged(*steps)}

    def _signed(self, issue: _Issue, key: PrivateKey) -> RulesAnswer:
        encoded = encode_rules(replace(issue.rules, receipt=receipts.sign(issue.receipt, key)))
        return RulesAnswer(issue.receipt.serial, encoded, index_id(self._core.index.upstream.root))
