"""What a node tells commands about its team.

Installs do not import this module, so the queries about the status are in `status.py`. That of
`dpip team` is in `overview.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NotRequired, TypedDict

from dpip.base.errors import ErrorJson  # noqa: TC001 - msgspec reads the type
from dpip.features.identity.client.renewal import SignedInPerson  # noqa: TC001 - the same
from dpip.ipc.admin import AdminQuery

if TYPE_CHECKING:
    from dpip.features.identity.rules import VerifiedIdentity
    from dpip.features.private.answers import TokenJson


class TeamContact(TypedDict):
    """A member's server, the age of its rules in seconds if it has any, and what is wrong."""

    url: str
    age: float | None
    problem: ErrorJson | None


class TeamStatus(TeamContact):
    """A member's team. `overridden` has own uploads and routes that the team's names replace."""

    name: str
    overridden: list[str]
    signed_in: SignedInPerson | None
    unloaded_feeds: int


class RecoveryJson(TypedDict):
    """A `Recovery`."""

    is_waiting: bool
    backup_created: float | None
    taken_back: list[str]
    to_repeat: list[str]
    lost_cooldown: float


class TeamAttention(TypedDict, total=False):
    """What a server or a member has lost, and the team's servers in one line."""

    recovery: RecoveryJson | None
    lacks_team_setting: bool
    servers: str


class TeamFacts(TeamAttention):
    """What `dpip status` and `dpip doctor` make of the answers. `members` is one line."""

    team: TeamStatus | None
    members: NotRequired[str | None]


class PersonJson(TypedDict):
    """A `VerifiedIdentity`."""

    issuer: str
    subject: str
    name: str
    is_person: bool


def person_json(person: VerifiedIdentity) -> PersonJson:
    """Return the JSON form of a person."""
    return {
        "issuer": person.issuer,
        "subject": person.subject,
        "name": person.name,
        "is_person": person.is_person,
    }


class PersonRemoval(TypedDict):
    """The result of `remove_person`, which explains the keys."""

    is_unknown_subject: bool
    may_still_sign_in: bool
    removed: list[PersonJson]
    revoked: list[TokenJson]
    similar: list[TokenJson]
    similar_people: list[PersonJson]


class Readmission(TypedDict):
    """Who may sign in again."""

    readmitted: list[PersonJson]


TEAM_KEY: AdminQuery[str] = AdminQuery("key")
