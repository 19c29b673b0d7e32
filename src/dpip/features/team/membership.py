"""A member keeps the rules of its team current.

It asks before it serves packages, unless it has just done so. So a laptop that was asleep has the
rules before its first install, and nothing has to reach it. In the background it leaves a query
open, which the team server answers when the rules change: so they are recent when the network is
gone. The last rules hold until newer ones arrive. If those cannot be stored, nothing is served.

Nothing is served either once the server has refused the token, because new rules would never
arrive. That is stored, so that no restart or outage ends it, but only the server's next answer.

Away from the office, the team server often does not refuse a connection: the packets are just
dropped. Then each request of an install would wait for a time-out. So after one such wait the node
counts as *unresponsive*. It is then asked less often and waited for only briefly, until it answers
again or the machine has slept.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from typing import TYPE_CHECKING

import msgspec

from dpip.base.errors import DiskFull, DpipError, HomeNotWritable, UsageError
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.system.clock import is_recent
from dpip.features.guard.rules import Subject, short_line
from dpip.features.guard.team_rules import TeamRules, decode_rules
from dpip.features.team.client import InvitationRefused, TeamError, machine_name
from dpip.features.team.protocol import (
    MAX_COPIES,
    AskRules,
    AwaitEvents,
    CopiesReport,
    CopiesWanted,
    ReceiptWanted,
    ReturnReceipt,
    RulesAnswer,
)
from dpip.features.team.receipts import dropped
from dpip.features.team.stored_rules import REFUSED, KeptRules
from dpip.simple.routing import DEFAULT_SOURCE, TEAM, Routes
from dpip.store.state.shared_state import FROM_PRIMARY

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.base.http.invitation import Invitation
    from dpip.features.guard.inventory import Holding
    from dpip.features.team.answers import TeamContact
    from dpip.features.team.client import TeamClient
    from dpip.features.team.protocol import Answer, MemberReport
    from dpip.features.team.stored_rules import Teams

log = logging.getLogger(__name__)
MAX_AGE = 2.0
"""Seconds for which packages are served without asking for the rules again."""
INTERVAL = 15.0
"""Seconds between queries in the background, unless the team server says when to ask."""
POLL_DELAY = 0.25
"""Seconds between an answer and the next open query, so that many changes cost few requests."""
SAVE_INTERVAL = 300.0
"""Seconds after which a confirmation is written to disk again."""


class OlderRules(TeamError):
    """The team server has sent rules that are older than those of this member."""

    slug = "older-team-rules"
    default_hint = "if the team server was restored from a backup, repeat the lost changes there"


async def ask_for_rules(client: TeamClient, query: AskRules, teams: Teams | None) -> Answer:
    """Ask for the rules; first return the receipt of the stored ones, if the node has lost them.

    `teams` is None if the home has no state yet. Raises TeamError and the errors of `State`.
    """
    key = client.invitation.key
    serial = query.known
    if serial is None and teams and (stored := await asyncio.to_thread(teams.of, key)):
        serial = stored[0].serial
    if serial is None or teams is None:
        return await client.ask(query)
    query = msgspec.structs.replace(query, stored=serial)
    answer = await client.ask(msgspec.structs.replace(query, offers_receipt=True))
    if not isinstance(answer, ReceiptWanted):
        return answer
    stored = await asyncio.to_thread(teams.of, key)
    if stored and (receipt := (await asyncio.to_thread(decode_rules, stored[1])).receipt):
        # If this fails, the node does not vouch for its rules, and `keep_rules` compares them.
        with contextlib.suppress(TeamError):
            await client.ask(ReturnReceipt(receipt))
    return await client.ask(query)


def keep_rules(
    teams: Teams, invitation: Invitation, answer: RulesAnswer, confirmed_at: float
) -> TeamRules:
    """Store the rules in a verified answer, and return them. Raises TeamError."""
    try:
        rules = decode_rules(answer.rules)
        if not Routes.from_patterns(rules.routes).sources <= {TEAM, DEFAULT_SOURCE}:
            raise UsageError("unknown source of a route")
        PublicHosts(rules.public_hosts)
        stored = None if answer.follows_yours else teams.of(invitation.key)
        lost = dropped(decode_rules(stored[1]), stored[0].serial, rules) if stored else []
    except (msgspec.DecodeError, UsageError) as error:
        message = f"cannot read the rules of the team server {invitation.url}: {error}"
        raise TeamError(message, hint="update dpip") from None
    if lost:
        raise OlderRules(
            f"the team server {invitation.url} has older rules than this machine: it lacks"
            f" {short_line(', '.join(lost))}"
        )
    if not teams.keep(invitation.key, answer.serial, rules.routes, answer.rules, confirmed_at):
        raise OlderRules(f"the team server {invitation.url} has older rules than this machine")
    return rules


def adopt_rules_of_primary(teams: Teams, invitation: Invitation) -> None:
    """On a secondary machine, store the primary's rules if they are newer and lack nothing.

    Otherwise the secondary keeps its own, and can return them to the team server. Raises the errors
    of `State`.
    """
    own = teams.kept()
    if own is None or (of_primary := teams.of(FROM_PRIMARY + invitation.key)) is None:
        return
    (serial, confirmed_at), rules = of_primary
    if serial > own.serial:
        try:
            keep_rules(teams, invitation, RulesAnswer(serial, rules, index=""), confirmed_at)
        except TeamError as error:
            log.warning("%s", error.message)


class Membership:
    """`apply` puts the rules in `teams` in force. `copies` answers the team's `who-has`.

    `report` returns what the team server shows about this member.
    """

    def __init__(
        self,
        client: TeamClient,
        teams: Teams,
        apply: Callable[[], Awaitable[None]],
        copies: Callable[[Subject], Awaitable[list[Holding]]],
        report: Callable[[], MemberReport],
    ) -> None:
        self._report = report
        self._timeouts = client.settings.timeouts
        self._copies = copies
        self._machine = machine_name(client.settings)
        self._client = client
        self._teams = teams
        self._apply = apply
        self._stored_rules = teams.kept()
        """The serial of the rules in force, and when it was confirmed; None without any."""
        self._saved_at = self._asked_at = 0.0
        self._asking: asyncio.Task[None] | None = None
        self._problem: DpipError | None = None
        """Why the last query has failed."""
        self._is_unresponsive = False

    async def require_rules(self) -> None:
        """Return when the rules are current, or cannot be had.

        Raises TeamError without any, and InvitationRefused.
        """
        max_age = INTERVAL if self._is_unresponsive else MAX_AGE
        if self._client.has_slept or not is_recent(self._asked_at, max_age):
            await self.refresh()
        if self.refusal is not None:
            raise self.refusal
        if self._stored_rules is None:
            # Old rules will do, but without any the team's names are unknown, and would be
            # requested from the public index.
            problem = self._problem or self._client.why_not()
            message = f"the rules of the team are not known yet: {problem.message}"
            # This one keeps its status, which uv neither retries nor hides.
            kind = InvitationRefused if isinstance(problem, InvitationRefused) else TeamError
            raise kind(message, hint=problem.hint)

    @property
    def refusal(self) -> InvitationRefused | None:
        """Why a member that has rules serves nothing; None if it does."""
        is_refused = self._stored_rules is not None and self._stored_rules.is_refused
        return self._client.access_ended() if is_refused else None

    def forget_rules(self) -> None:
        """Note that the stored rules were deleted, so that the next request asks for them."""
        self._stored_rules, self._asked_at = None, 0.0

    async def refresh(self, pushed: RulesAnswer | None = None) -> None:
        """Ask for the rules, and wait a while for them. Concurrent callers share one query.

        `pushed` are rules that have just arrived, which then need not be asked for.
        """
        if self._client.notice_sleep():
            # The machine may be in another network now.
            self._is_unresponsive, self._asked_at, pushed = False, 0.0, None
            if self._asking is not None:
                self._asking.cancel()
            self._asking = None
        if self._asking is None or self._asking.done():
            self._asking = asyncio.create_task(self._ask(pushed))
        asking, seconds = self._asking, self._timeouts.team_rules
        if self._is_unresponsive and self._stored_rules is not None:
            # Without rules the request would fail, so then it is worth waiting in full.
            seconds = self._timeouts.team_rules_after_silence
        # The query goes on after the time-out, and a late answer is still applied.
        await asyncio.wait([asking], timeout=seconds)
        if not asking.done():
            self._is_unresponsive, self._asked_at = True, time.time()

    async def reload(self) -> None:
        """Notice rules that were stored from elsewhere, and are in force."""
        self._stored_rules = await asyncio.to_thread(self._teams.kept)

    async def follow(self) -> None:
        """Keep the rules current, until this is cancelled."""
        pushed = None
        while True:
            # An answer without rules may mean that the team wants something else, such as a report
            # for `who-has`. The ordinary query finds out.
            await self.refresh(pushed if isinstance(pushed, RulesAnswer) else None)
            pushed, next_time = None, time.monotonic() + INTERVAL
            await asyncio.sleep(POLL_DELAY)
            if self._stored_rules is not None and self._problem is None:
                pushed = await self._client.await_events(
                    AwaitEvents(self._stored_rules.serial, self._machine)
                )
            if pushed is None:
                # The query was not held open, so the member polls.
                await asyncio.sleep(next_time - time.monotonic())

    def describe(self) -> TeamContact:
        """Return the `url`, the `age` of the rules in seconds or None, and a `problem` or None."""
        problem = self._problem or (self._client.why_not() if self._is_unresponsive else None)
        age = None
        if self.refusal is not None:
            problem = self.refusal
        elif self._stored_rules:
            age = max(0.0, time.time() - self._stored_rules.confirmed_at)
        return {
            "url": self._client.invitation.url,
            "age": age,
            "problem": problem.as_dict() if problem else None,
        }

    async def aclose(self) -> None:
        """Stop asking, and save the time of the last confirmation."""
        if self._asking is not None:
            self._asking.cancel()
            await asyncio.wait([self._asking])
        # `_saved_at` is 0 if the team server has confirmed nothing since this node started.
        if self._stored_rules is not None and self._stored_rules.confirmed_at > self._saved_at > 0:
            with contextlib.suppress(DpipError):
                await asyncio.to_thread(self._teams.confirm, self._stored_rules.confirmed_at)

    async def _ask(self, pushed: RulesAnswer | None) -> None:
        """Update the rules. A failure is not raised, but kept as `_problem`."""
        began = time.monotonic()
        try:
            await self._update(pushed)
        except DpipError as error:
            # Once for each kind of failure, or a laptop on a train would log it all day.
            if self._problem is None or self._problem.slug != error.slug:
                log.warning("%s", error.message)
            self._problem = error
            if isinstance(error, InvitationRefused):
                await self._note_refusal()
        else:
            self._problem = None
        was_slow = time.monotonic() - began > self._timeouts.team_rules_after_silence
        # A quick failure, such as a refused connection, delays nobody, so it does not count.
        self._is_unresponsive = was_slow and not self._client.is_connected
        self._asked_at = time.time()

    async def _note_refusal(self) -> None:
        if (kept := self._stored_rules) is not None and not kept.is_refused:
            self._stored_rules, self._saved_at = KeptRules(kept.serial, REFUSED), 0.0
            # After a restart, the server is asked before anything is served.
            with contextlib.suppress(DiskFull, HomeNotWritable):
                await asyncio.to_thread(self._teams.confirm, REFUSED)

    async def _update(self, pushed: RulesAnswer | None) -> None:
        """Apply new rules or confirm the stored ones, and answer the team's `who-has`."""
        kept, now = self._stored_rules, time.time()
        answer: Answer | None = pushed
        # Pushed rules count only if they are newer: another query may have overtaken them.
        if (
            pushed is None
            or kept is None
            or pushed.serial <= kept.serial
            or not pushed.follows_yours
        ):
            query = AskRules(kept.serial if kept else None, self._machine, self._report())
            answer = await ask_for_rules(self._client, query, self._teams)
        if isinstance(answer, RulesAnswer):
            await self._adopt(answer, now)
            self._stored_rules, self._saved_at = KeptRules(answer.serial, now), now
        elif kept is not None:
            self._stored_rules = KeptRules(kept.serial, now)
            # The rules are confirmed every few seconds, which is too often to write to disk.
            if abs(now - self._saved_at) > SAVE_INTERVAL:
                self._saved_at = now
                # On a full disk the rules are still current; they only look older after a restart.
                with contextlib.suppress(DiskFull, HomeNotWritable):
                    await asyncio.to_thread(self._teams.confirm, now)
        if isinstance(answer, CopiesWanted):
            # The team server cannot reach a member, so its query comes as an answer.
            for subject in answer.subjects:
                copies = await self._copies(Subject.parse(subject))
                # If there are too many, those in the store matter least.
                copies.sort(key=lambda copy: copy.kind == "stored")
                if len(copies) > MAX_COPIES:
                    first, more = copies[MAX_COPIES - 1], len(copies) - MAX_COPIES
                    summary = msgspec.structs.replace(first, where=f"{first.where} and {more} more")
                    copies[MAX_COPIES - 1 :] = [summary]
                await self._client.ask(CopiesReport(self._machine, subject, copies))

    async def _adopt(self, answer: RulesAnswer, now: float) -> None:
        """Store new rules and put them in force. If this home cannot, it has no rules any more."""
        try:
            await asyncio.to_thread(keep_rules, self._teams, self._client.invitation, answer, now)
            await self._apply()
        except TeamError:
            # The answer is at fault, and must not take away the rules that hold.
            raise
        except DpipError as error:
            # The stored rules are known to lack something, perhaps a block. So nothing is served.
            self._stored_rules = None
            message = f"the team's new rules cannot be stored: {error.message}"
            raise TeamError(message, hint=error.hint) from None
