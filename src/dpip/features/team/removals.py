"""The changes of `dpip team remove`, for people who were invited or have signed in.

See `client/node/changes.py`.
"""

from __future__ import annotations

from collections import Counter
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.features.identity.rules import VerifiedIdentity, shown
from dpip.features.identity.server.trust import People, trust_rules
from dpip.features.private.packages import NoSuchToken, PrivatePackages
from dpip.features.team.answers import PersonRemoval, Readmission, person_json

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.store.databases import Databases
    from dpip.store.state.state import State


def remove_person(databases: Databases, name: str, user: str, issuer: str = "") -> PersonRemoval:
    """End the sign-in of `NAME`, and revoke the tokens called `NAME` or `NAME/anything`.

    Returns the fields of the `removed` people and the `revoked` tokens. `similar_people` and the
    `similar` tokens, such as `NAME-upload`, may be somebody else, and stay valid. With
    `may_still_sign_in`, people can sign in with a provider or a client at which nobody was removed.
    Raises NoSuchToken and UsageError.
    """
    state, wanted = databases.state, name.casefold()
    private, people = PrivatePackages(state), People(state)
    # Alice may have had an invitation as "alice" before she signed in as "alice@acme.example".
    stem = wanted.partition("@")[0] or wanted
    similar = [token for token in private.tokens() if stem in token.name.casefold()]
    revoked = [token for token in similar if f"{token.name.casefold()}/".startswith(f"{wanted}/")]
    removed = _people_named(state, name, issuer)
    if issuer:
        revoked = []
    elif exact := _with_present_name(removed, name):
        # One verified address at two providers is one person.
        removed = exact
    elif former := [person for person in removed if "@" in name and person.has_verified_address]:
        # Nobody has this address now, but these have had it. An invitation may have it too.
        _require_at_most_one(former, name)
        removed = former
    elif revoked:
        # Somebody else may have chosen the name of an invitation as their user name.
        removed = []
    else:
        _require_at_most_one(removed, name)
    for person in removed:
        people.remove(person, user)
    for token in revoked:
        private.drop_token(token.id, user)
        similar.remove(token)
    similar_people = [
        person
        for person in people.known()
        if (stem in person.name.casefold() or person.is_called(name))
        and not people.removals(person).in_force
    ]
    if not (removed or revoked):
        names = " or ".join(person.name for person in similar_people[:5])
        hint = (
            f"did you mean {names}?" if names else "see `dpip team`, or `dpip private token list`"
        )
        raise NoSuchToken(f"no person, invitation or token has the name {name!r}", hint=hint)
    # Some providers, such as Entra ID, give a person another subject for each client.
    clients = {(rule.issuer, rule.client_id) for rule in trust_rules(state) if rule.client_id}
    not_removed = Counter(at for at, _ in clients) - Counter(each.issuer for each in removed)
    return {
        "may_still_sign_in": bool(not_removed),
        "removed": list(map(person_json, removed)),
        "revoked": [token.as_dict() for token in revoked],
        "similar": [token.as_dict() for token in similar],
        "similar_people": list(map(person_json, similar_people)),
    }


def readmit_person(databases: Databases, name: str, user: str, issuer: str = "") -> Readmission:
    """Let `NAME` sign in again; return the fields of the `readmitted`. Raises UsageError."""
    people = People(databases.state)
    named = _people_named(databases.state, name, issuer)
    exact = _with_present_name(named, name)
    removed = [person for person in exact or named if people.removals(person).in_force]
    if not removed:
        hint = "`dpip team` lists the removed people. For a revoked invitation, make a new one"
        raise UsageError(f"nobody with the name {name!r} was removed after signing in", hint=hint)
    # An address may have passed to somebody else, and only one of the two is meant.
    _require_at_most_one(removed, name)
    people.readmit(removed[0], user)
    return {"readmitted": list(map(person_json, removed))}


def _with_present_name(people: Sequence[VerifiedIdentity], name: str) -> list[VerifiedIdentity]:
    """Return those who have a name now. They are meant before anybody who has had it."""
    return [person for person in people if person.name.casefold() == name.casefold()]


def _require_at_most_one(people: Sequence[VerifiedIdentity], name: str) -> None:
    if len(people) > 1:
        choices = " or ".join(f"{shown(each.subject)} --issuer {each.issuer}" for each in people)
        raise UsageError(f"several people have the name {name!r}", hint=f"name one: {choices}")


def _people_named(state: State, name: str, issuer: str) -> Sequence[VerifiedIdentity]:
    """Return the people with a name or a subject. With `issuer`, it is the subject of anybody."""
    known = People(state).known()
    if not issuer:
        return [person for person in known if person.is_called(name)]
    if found := [person for person in known if (person.issuer, person.subject) == (issuer, name)]:
        return found
    if issuer not in {rule.issuer for rule in trust_rules(state)}:
        raise UsageError(
            f"no trust rule has the issuer {issuer}", hint="see `dpip private trust list`"
        )
    if any(person.is_called(name) and person.subject != name for person in known):
        raise UsageError(
            f"{name} is a name, but --issuer needs a subject", hint="leave out --issuer"
        )
    return [VerifiedIdentity(issuer, name, shown(name))]
