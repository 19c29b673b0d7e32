"""The changes of `dpip team remove`, for people who were invited or have signed in.

See `client/node/changes.py`.
"""

from __future__ import annotations

from collections import Counter
from enum import IntEnum, auto
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.features.identity.rules import VerifiedIdentity, shown
from dpip.features.identity.server.trust import People, trust_rules
from dpip.features.private.packages import NoSuchToken, PrivatePackages
from dpip.features.team.answers import PersonRemoval, Readmission, person_json

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.identity.rules import TrustRule
    from dpip.features.identity.server.trust import KnownPerson
    from dpip.store.databases import Databases


class _Fit(IntEnum):
    """How a name that the administrator has typed fits a person. The best comes first."""

    PRESENT_NAME = auto()
    """Their name in records: an address, or `user#suffix`."""
    SUBJECT = auto()
    """Their claim `sub`, or any name with their suffix: they may have had another user name."""
    FORMER_ADDRESS = auto()
    USER_NAME = auto()
    """`bob` for `bob#3f9c1a`. Anybody can choose that, so it is only ever suggested."""


def remove_person(databases: Databases, name: str, user: str, issuer: str = "") -> PersonRemoval:
    """End the sign-in of `NAME`, and revoke the tokens called `NAME` or `NAME/anything`.

    Returns the fields of the `removed` people and the `revoked` tokens. `similar_people` and the
    `similar` tokens, such as `NAME-upload`, may be somebody else, and stay valid. With
    `may_still_sign_in`, people can sign in with a provider or a client at which nobody was removed.
    `is_unknown_subject`: nobody has signed in with the subject that was given with `issuer`.
    Raises NoSuchToken and UsageError.
    """
    state = databases.state
    private, people, rules = PrivatePackages(state), People(state), trust_rules(state)
    known, tokens = people.known(), private.tokens()
    removed: Sequence[VerifiedIdentity]
    if issuer:
        removed, revoked = [_with_subject(known, rules, issuer, name)], []
    else:
        revoked = [token for token in tokens if _is_token_of(token.name, name)]
        # At some providers, people can choose the name of an invitation as their subject.
        namesakes = [x for x in known if x.subject == name and _fit(x, name) is _Fit.SUBJECT]
        removed = _people_meant([x for x in known if not (revoked and x in namesakes)], name)

    for person in removed:
        people.remove(person, user)
    for token in revoked:
        private.drop_token(token.id, user)

    similar_tokens = [x for x in tokens if x not in revoked and _resembles(x.name, name)]
    similar_people = [
        person
        for person in known
        if (_resembles(person.name, name) or _fit(person, name))
        and not people.removals(person).in_force
    ]
    if not (removed or revoked):
        names = " or ".join(person.name for person in similar_people[:5])
        hint = (
            f"did you mean {names}?" if names else "see `dpip team`, or `dpip private token list`"
        )
        raise NoSuchToken(f"no person, invitation or token has the name {name!r}", hint=hint)
    return {
        "is_unknown_subject": any(person not in known for person in removed),
        "may_still_sign_in": _has_other_ways_in(rules, removed),
        "removed": list(map(person_json, removed)),
        "revoked": [token.as_dict() for token in revoked],
        "similar": [token.as_dict() for token in similar_tokens],
        "similar_people": list(map(person_json, similar_people)),
    }


def readmit_person(databases: Databases, name: str, user: str, issuer: str = "") -> Readmission:
    """Let `NAME` sign in again; return the fields of the `readmitted`. Raises UsageError."""
    people = People(databases.state)
    known = people.known()
    meant: Sequence[VerifiedIdentity]
    if issuer:
        meant = [_with_subject(known, trust_rules(databases.state), issuer, name)]
    else:
        # Who has the name now is meant before anybody who was removed and has had it.
        meant = [x for x in known if _fit(x, name) is _Fit.PRESENT_NAME]
        meant = meant or _people_meant([x for x in known if people.removals(x).in_force], name)
    removed = [person for person in meant if people.removals(person).in_force]
    if not removed:
        hint = "`dpip team` lists the removed people. For a revoked invitation, make a new one"
        raise UsageError(f"nobody with the name {name!r} was removed after signing in", hint=hint)
    if len({person.issuer for person in removed}) < len(removed):
        # At one provider, the address has passed to somebody else. Only one of the two is meant.
        raise _ambiguous(removed, name)
    for person in removed:
        people.readmit(person, user)
    return {"readmitted": list(map(person_json, removed))}


def _fit(person: KnownPerson, name: str) -> _Fit | None:
    own, wanted = person.name.casefold(), name.casefold()
    if wanted == own:
        return _Fit.PRESENT_NAME
    if name == person.subject or name.endswith(person.suffix):
        return _Fit.SUBJECT
    if wanted in person.earlier_addresses:
        return _Fit.FORMER_ADDRESS
    if wanted == own.removesuffix(person.suffix):
        return _Fit.USER_NAME
    return None


def _people_meant(known: Sequence[KnownPerson], name: str) -> list[KnownPerson]:
    """Return those whom a name fits best. Raises UsageError if they are not the same person."""
    for fit in (_Fit.PRESENT_NAME, _Fit.SUBJECT, _Fit.FORMER_ADDRESS):
        meant = [person for person in known if _fit(person, name) is fit]
        # Only with one verified address are several accounts one person.
        if len(meant) > 1 and fit is not _Fit.PRESENT_NAME:
            raise _ambiguous(meant, name)
        if meant:
            return meant
    return []


def _with_subject(
    known: Sequence[KnownPerson], rules: Sequence[TrustRule], issuer: str, subject: str
) -> VerifiedIdentity:
    """Return the person with a subject, who need not have signed in yet. Raises UsageError."""
    for person in known:
        if (person.issuer, person.subject) == (issuer, subject):
            return person
    if issuer not in {rule.issuer for rule in rules}:
        raise UsageError(
            f"no trust rule has the issuer {issuer}", hint="see `dpip private trust list`"
        )
    if any(_fit(person, subject) and person.subject != subject for person in known):
        raise UsageError(
            f"{subject} is a name, but --issuer needs a subject", hint="leave out --issuer"
        )
    return VerifiedIdentity(issuer, subject, shown(subject))


def _is_token_of(token_name: str, name: str) -> bool:
    return f"{token_name.casefold()}/".startswith(f"{name.casefold()}/")


def _resembles(other: str, name: str) -> bool:
    # Alice may have had an invitation as "alice" before she signed in as "alice@acme.example".
    stem = name.partition("@")[0] or name
    return stem.casefold() in other.casefold()


def _has_other_ways_in(rules: Sequence[TrustRule], removed: Sequence[VerifiedIdentity]) -> bool:
    # Some providers, such as Entra ID, give a person another subject for each client.
    clients = {(rule.issuer, rule.client_id) for rule in rules if rule.client_id}
    clients_by_issuer = Counter(issuer for issuer, _ in clients)
    return bool(clients_by_issuer - Counter(person.issuer for person in removed))


def _ambiguous(people: Sequence[VerifiedIdentity], name: str) -> UsageError:
    choices = " or ".join(f"{shown(each.subject)} --issuer {each.issuer}" for each in people)
    return UsageError(f"several people have the name {name!r}", hint=f"name one: {choices}")
