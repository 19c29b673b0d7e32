"""What the owner has decided about signing in: the trust rules, and the people who were removed.

Removing a rule or a person is logged as a revocation, so it outlasts a restore as that of a token
does (`store/state/revocations.py`). Each removal of a person has an ID of its own, and lifting it
names that ID. So the result depends neither on clocks, nor on the order in which members return
lost entries. Members return only removals: after a restore, the owner has to lift one again.

Functions raise the errors of `State`. Those that take `databases` are changes for commands: see
`client/node/changes.py`.
"""

from __future__ import annotations

import json
import secrets
import time
from typing import TYPE_CHECKING, Any, NamedTuple

import msgspec

from dpip.base.errors import DpipError, UsageError
from dpip.features.identity.protocol import IdentityRefused
from dpip.features.identity.rules import TrustRule, VerifiedIdentity, check_rule
from dpip.simple.routing import PRIVATE, normalize_route
from dpip.store.state import owner_log
from dpip.store.state.notes import Note, Notes
from dpip.store.state.owner_log import Step
from dpip.store.state.revocations import PERSON_NOTES, PERSON_PREFIX
from dpip.store.state.sql import insert_into

if TYPE_CHECKING:
    from dpip.store.databases import Databases
    from dpip.store.state.sql import SqlConnection
    from dpip.store.state.state import State

_COLUMNS = ("id", "name", "issuer", "client_id", "claims", "projects", "callback_port")

_MAX_ADDRESSES = 20
"""Earlier addresses of one person. None is forgotten, so a further one is refused."""


class NoSuchTrustRule(DpipError):
    """No trust rule has this name."""

    slug = "no-such-trust-rule"
    default_hint = "see `dpip private trust list`"


class Removals(NamedTuple):
    """The IDs of all removals of one person, and of those that nobody has lifted."""

    ever: frozenset[str]
    in_force: frozenset[str]


class KnownPerson(VerifiedIdentity, frozen=True, omit_defaults=True):
    """A person who has signed in or was removed. Records may have their `earlier_addresses`."""

    earlier_addresses: tuple[str, ...] = ()


def trust_rules(state: State, ids: list[str] | None = None) -> list[TrustRule]:
    """Return all rules, or those with some IDs, sorted by name. It never waits for the network."""
    query = f"SELECT {', '.join(_COLUMNS)} FROM trust_rules"
    if ids is not None:
        query += f" WHERE id IN ({','.join('?' * len(ids))})"
    rows = state.read(f"{query} ORDER BY name", *(ids or ()))
    return [
        TrustRule(
            id_, name, issuer, client_id, json.loads(claims), tuple(json.loads(projects)), port
        )
        for id_, name, issuer, client_id, claims, projects, port in rows
    ]


def add_trust_rule(
    databases: Databases, fields: dict[str, Any], user: str, vouched_claim: str = ""
) -> dict[str, object]:
    """Store a `TrustRule`, given its fields without the ID; return it. Raises UsageError.

    `vouched_claim` is explained at `check_rule`.
    """
    projects = sorted({normalize_route(each, PRIVATE)[0] for each in fields["projects"]})
    # A new ID for the same name keeps the tokens of an earlier rule from coming back.
    fields = {"id": f"rule-{secrets.token_hex(4)}", **fields, "projects": projects}
    rule = msgspec.convert(fields, TrustRule)
    check_rule(rule, vouched_claim)
    claims = json.dumps(rule.claims)
    row = (rule.id, rule.name, rule.issuer, rule.client_id, claims, json.dumps(projects))
    with databases.state.transaction() as database:
        if database.execute("SELECT 1 FROM trust_rules WHERE name=?", (rule.name,)).fetchone():
            hint = f"choose another name, or first run `dpip private trust remove {rule.name}`"
            raise UsageError(f"there is already a trust rule {rule.name!r}", hint=hint)
        port = _share_callback_port(database, rule)
        database.execute(insert_into("trust_rules", _COLUMNS), (*row, port))
        # The log outlasts the rule, so it has all that the rule gives.
        client = f" (client {rule.client_id})" if rule.client_id else ""
        rights = f"may upload {', '.join(projects)}" if projects else "read-only"
        detail = f"{rule.name}, for {claims} of {rule.issuer}{client}, {rights}"
        if vouched_claim:
            detail += f", vouching for the claim {vouched_claim}"
        owner_log.add(database, Step.TRUST, rule.id, user, detail)
    return msgspec.structs.asdict(msgspec.structs.replace(rule, callback_port=port))


def _share_callback_port(database: SqlConnection, rule: TrustRule) -> int:
    """Give the port of a new rule to all rules of its client, or else take theirs; return it."""
    of_client, client = "WHERE issuer=? AND client_id=?", (rule.issuer, rule.client_id)
    if rule.callback_port:
        statement = f"UPDATE trust_rules SET callback_port=? {of_client}"
        database.execute(statement, (rule.callback_port, *client))
        return rule.callback_port
    query = f"SELECT coalesce(max(callback_port), 0) FROM trust_rules {of_client}"
    return int(database.execute(query, client).fetchone()[0])


def remove_trust_rule(databases: Databases, name: str, user: str) -> None:
    """Remove a rule, which ends the rights that tokens have by it. Raises NoSuchTrustRule."""
    with databases.state.transaction() as database:
        row = database.execute("SELECT id FROM trust_rules WHERE name=?", (name,)).fetchone()
        if row is None:
            raise NoSuchTrustRule(f"there is no trust rule {name!r}")
        database.execute("DELETE FROM trust_rules WHERE id=?", row)
        owner_log.add(database, Step.REVOKE, row[0], user, name)


class People:
    """The people who have signed in, so that the owner can remove them by name."""

    def __init__(self, state: State) -> None:
        self._state = state
        # These are never forgotten: a laptop in a drawer may still have a refresh token.
        self._notes = Notes(state, PERSON_NOTES)

    def remember(self, person: VerifiedIdentity) -> None:
        """Store a person's name, and keep their earlier addresses. Raises IdentityRefused.

        Otherwise they could hide from `dpip team remove` by changing their name.
        """
        earlier = next(iter(self.known(person.key)), None)
        addresses: tuple[str, ...] = ()
        if earlier is not None and earlier.has_verified_address:
            if person.name == earlier.name:
                return
            if not person.has_verified_address:
                # Anybody can ask the provider for an ID token without their address.
                return
            addresses = tuple(dict.fromkeys([*earlier.earlier_addresses, earlier.name.casefold()]))
            if len(addresses) > _MAX_ADDRESSES:
                message = f"{earlier.name} has changed their address too often"
                raise IdentityRefused(message, hint="go back to that address, or use a new account")
        known = KnownPerson(person.issuer, person.subject, person.name, earlier_addresses=addresses)
        self._notes.write([_note_about(known)])

    def remember_if_new(self, person: VerifiedIdentity) -> None:
        """Store a person's name, unless one is known."""
        self._notes.add_if_new(_note_about(person))

    def known(self, key: str = "") -> list[KnownPerson]:
        """Return who has signed in or was removed, sorted by name; only one for their `key`."""
        notes = self._notes.read(containing=key)
        people = (msgspec.json.decode(note.body, type=KnownPerson) for note in notes)
        return sorted(people, key=lambda person: person.name)

    def removals(self, person: VerifiedIdentity) -> Removals:
        """Return the removals of a person. It never waits for the network."""
        query = "SELECT step, subject FROM owner_log WHERE step IN (?,?) AND subject GLOB ?"
        rows = self._state.read(query, Step.REVOKE, Step.READMIT, f"{PERSON_PREFIX}{person.key}-*")
        ever = frozenset(removal for step, removal in rows if step == Step.REVOKE)
        return Removals(ever, ever - {removal for step, removal in rows if step == Step.READMIT})

    def remove(self, person: VerifiedIdentity, user: str) -> None:
        """End a person's tokens, and refuse new ones."""
        self.remember_if_new(person)
        removal = f"{PERSON_PREFIX}{person.key}-{secrets.token_hex(4)}"
        with self._state.transaction() as database:
            owner_log.add(database, Step.REVOKE, removal, user, person.name)

    def readmit(self, person: VerifiedIdentity, user: str) -> None:
        """Let a person sign in again."""
        removals = self.removals(person).in_force
        with self._state.transaction() as database:
            for removal in removals:
                owner_log.add(database, Step.READMIT, removal, user, person.name)


def _note_about(person: VerifiedIdentity) -> Note:
    return Note(person.key, time.time(), msgspec.json.encode(person).decode())
