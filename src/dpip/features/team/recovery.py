"""A team's server that has gone back in time: it takes back what members return, and waits.

`receipts.py` explains the idea, and decides what was lost. This module writes that to `state.db`,
where it applies at once, and keeps a list for the owner until `dpip team resume` has shown it.
Functions raise the errors of `State`.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING, Any

import msgspec

from dpip.base.times import moment
from dpip.base.units import format_days
from dpip.features.guard.rules import Action
from dpip.features.team import receipts
from dpip.features.team.stored_rules import Teams
from dpip.simple.routing import TEAM
from dpip.store.state import lost_changes, owner_log, revocations
from dpip.store.state.owner_log import LoggedStep, Step
from dpip.store.state.restores import RESUME_HINT, WAITING

if TYPE_CHECKING:
    from dpip.features.guard.policy.policy import GuardPolicy
    from dpip.features.team.answers import RecoveryJson, TeamAttention
    from dpip.features.team.receipts import Receipt
    from dpip.settings import Settings
    from dpip.store.databases import Databases
    from dpip.store.state.state import State

log = logging.getLogger(__name__)
_AUTHOR = "a member's copy of the rules"


class Recovery(msgspec.Struct, frozen=True):
    """What the owner of a server has not yet acknowledged with `dpip team resume`."""

    is_waiting: bool
    backup_created: float | None
    """In seconds since the epoch, if it is known."""
    taken_back: list[str]
    """The lost changes that apply again."""
    to_repeat: list[str]
    """The lost changes that only the owner can make again."""
    lost_cooldown: float
    """The seconds of a longer cooldown that members have; 0 if there is none."""

    def as_dict(self) -> RecoveryJson:
        """Return the JSON form."""
        return {
            "is_waiting": self.is_waiting,
            "backup_created": self.backup_created,
            "taken_back": self.taken_back,
            "to_repeat": self.to_repeat,
            "lost_cooldown": self.lost_cooldown,
        }

    def details(self) -> list[str]:
        """Return what was lost, as lines for people."""
        lines = [f"recovered: {text}" for text in self.taken_back]
        if self.lost_cooldown:
            cooldown = format_days(self.lost_cooldown)
            lines.append(f"lost: a cooldown of {cooldown}, which `dpip team resume` sets again")
        lines += [f"still missing: {text}" for text in self.to_repeat]
        lines = lines or ["So far, no member has returned anything that this node lacks."]
        if self.backup_created is not None:
            lines.insert(0, f"backup: made at {moment(self.backup_created)}")
        return lines


def pending(state: State) -> Recovery | None:
    """Return what needs the owner's attention; None if nothing does."""
    [(is_waiting, backup_created, cooldown)] = state.read(
        "SELECT is_waiting, backup_created, lost_cooldown FROM team_recovery"
    )
    rows = state.read("SELECT description, is_taken_back FROM lost_changes ORDER BY description")
    if not (is_waiting or rows or cooldown):
        return None
    taken_back = [text for text, is_taken_back in rows if is_taken_back]
    to_repeat = [text for text, is_taken_back in rows if not is_taken_back]
    return Recovery(bool(is_waiting), backup_created, taken_back, to_repeat, cooldown)


def attention(state: State, settings: Settings) -> TeamAttention:
    """Return what a server or a member has lost, as facts for `dpip status` and `dpip doctor`."""
    recovery = pending(state)
    return {
        "recovery": recovery.as_dict() if recovery else None,
        "lacks_team_setting": not settings.team and state.has_team(),
    }


def resume_team(databases: Databases, seen: dict[str, Any] | None, user: str) -> None:
    """End the wait. `seen` is the `Recovery` that the owner is shown; what came since is kept."""
    if seen is None:
        return  # The owner has seen no wait, so one that has begun since goes on.
    shown = msgspec.convert(seen, Recovery)
    with databases.state.transaction(even_if_behind=True) as database:
        database.execute(
            "UPDATE team_recovery SET is_waiting=0, backup_created=NULL, resumed_at=?",
            (time.time(),),
        )
        database.execute(
            "UPDATE team_recovery SET lost_cooldown=0 WHERE lost_cooldown=?", (shown.lost_cooldown,)
        )
        descriptions = [(text,) for text in (*shown.taken_back, *shown.to_repeat)]
        database.executemany("DELETE FROM lost_changes WHERE description=?", descriptions)
        owner_log.add(database, Step.RESUME, TEAM, user)


def take_back(state: State, policy: GuardPolicy, returned: Receipt, own: Receipt) -> None:
    """Merge a verified receipt into the state, whose present decisions are `own`.

    The caller then has the node apply the routes and rules.
    """
    with state.transaction() as database:
        if lost_changes.start_waiting(database, returned.issued_at):
            log.warning("%s: %s", WAITING, RESUME_HINT)
        lost_changes.take_back_names(database, returned, own, _AUTHOR)
    _take_rule_entries(state, policy, returned)
    _take_quarantines(state, policy, returned)
    _take_revocations(state, returned, own)
    _note_settings(state, returned, own)
    # This comes last: after a crash, the receipt is asked for again, and the rest is merged.
    Teams(state).add_known_serial(returned.serial)


def _take_rule_entries(state: State, policy: GuardPolicy, returned: Receipt) -> None:
    own = [*policy.log.latest(), *policy.rule_entries]
    candidates = []
    for entry in receipts.newer_rule_entries(returned.rule_entries, own):
        if policy.trusts(entry.issuer):
            candidates.append(entry)
        elif entry.action is Action.BLOCK:
            # The trust in its issuer was lost too. As the owner's block, it holds all the same.
            candidates.append(msgspec.structs.replace(entry, issuer=""))
    for entry in receipts.newer_rule_entries(candidates, own):
        text = f"{entry.action} {entry.subject}" + (f" ({entry.why})" if entry.why else "")
        if entry.action is Action.UNBLOCK and entry.at > time.time():
            # The clock has gone back as well, so a block that looks older may be the later one.
            _note(state, text)
        else:
            _note(state, text, is_taken_back=True)
            policy.log.add(msgspec.structs.replace(entry, by=_AUTHOR))


def _take_quarantines(state: State, policy: GuardPolicy, returned: Receipt) -> None:
    known = {(each.source, each.project) for each in policy.quarantines.in_force}
    policy.add_quarantines_of_team(returned.quarantines)
    new = [each for each in policy.quarantines.in_force if (each.source, each.project) not in known]
    _note(state, *(f"the quarantine of {each.project}" for each in new), is_taken_back=True)


def _take_revocations(state: State, returned: Receipt, own: Receipt) -> None:
    for revoked_id in returned.revoked.keys() - own.revoked.keys():
        with state.transaction() as database:
            kind, name = revocations.find(database, revoked_id) or ("", "")
            if name:
                text = f"the revocation of {kind} {name} ({revoked_id})"
                lost_changes.note(database, text, is_taken_back=True)
            revocations.delete(database, revoked_id)
            entry = LoggedStep(returned.revoked[revoked_id], Step.REVOKE, revoked_id, _AUTHOR, name)
            owner_log.add_entry(database, entry)


def _note_settings(state: State, returned: Receipt, own: Receipt) -> None:
    """List lost settings. They are in `config.toml`, which only commands write."""
    if (cooldown := returned.cooldown) > own.cooldown:
        statement = "UPDATE team_recovery SET lost_cooldown=? WHERE lost_cooldown<?"
        state.write(statement, cooldown, cooldown)
    if returned.feed_count > own.feed_count:
        _note(state, "the setting osv_feeds had more feeds")
    for name, entries in returned.lists.items():
        if lost := [entry for entry in entries if entry not in own.lists.get(name, ())]:
            _note(state, f"the setting {name} also had {', '.join(lost)}")


def _note(state: State, *descriptions: str, is_taken_back: bool = False) -> None:
    with state.transaction() as database:
        lost_changes.note(database, *descriptions, is_taken_back=is_taken_back)
