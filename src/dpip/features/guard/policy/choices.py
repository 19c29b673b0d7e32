"""All that the owner of a home has chosen about packages, so that two homes can be compared."""

from __future__ import annotations

import shlex
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.files.digest import hash_of
from dpip.base.http.invitation import Invitation
from dpip.base.http.urls import index_root
from dpip.base.secrets.url_secrets import bare_url
from dpip.base.system.places import default_home
from dpip.base.units import parse_duration
from dpip.features.guard.policy.policy import GuardPolicy
from dpip.features.guard.rules import TEAM_ISSUER
from dpip.home import Home
from dpip.simple.routing import DEFAULT_SOURCE, project_of
from dpip.store.state.state import State

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.settings import Settings


class OwnerChoice(NamedTuple):
    """Another home has the same choice if `kind` and `value` are equal. `command` makes it."""

    kind: str
    value: str
    description: str
    command: str


def choices_of(settings: Settings) -> Iterator[OwnerChoice]:
    """Yield the team, the index and the rules of a home. Raises the errors of `State`."""
    home = Home(settings.home)
    if settings.team:
        yield _team(Invitation.parse(settings.team).key)
    if url := settings.index_url and (index_root(settings.index_url) or settings.index_url):
        yield OwnerChoice("index", url, "an index", _set("index_url", url))
    if seconds := parse_duration(settings.cooldown):
        yield OwnerChoice(
            "cooldown", str(seconds), "a cooldown", _set("cooldown", settings.cooldown)
        )
    for feed in settings.osv_feeds:
        command = _set("osv_feeds", ",".join(settings.osv_feeds))
        yield OwnerChoice("feed", feed, "a malware feed", command)
    for index in settings.followed_indexes:
        # Root would ask PyPI for the names that this index has.
        command = _set("followed_indexes", ",".join(settings.followed_indexes))
        yield OwnerChoice("followed", index, "a followed index or a snapshot", command)
    if home.mirror_config.is_file():
        digest = hash_of(home.mirror_config)
        # It is read for root, by a process that still has root's HOME.
        of_root = Home(default_home()).mirror_config
        command = shlex.join(["install", "-D", str(home.mirror_config), str(of_root)])
        yield OwnerChoice("mirror", digest, "the rules of a mirror", command)
    if home.has_state():
        with closing(State(settings.home)) as state:
            yield from _stored_choices(settings, state)


def _stored_choices(settings: Settings, state: State) -> Iterator[OwnerChoice]:
    if not settings.team and (key := state.team_key()):
        # It was joined with the variable DPIP_TEAM, which sudo drops.
        yield _team(key)
    for page, url in state.own_routing_table().items():
        if url != DEFAULT_SOURCE:
            name, source = project_of(page), bare_url(url)
            command = shlex.join(["dpip", "rules", "route", "set", name, source])
            yield OwnerChoice("route", f"{name} {source}", f"the source of {name}", command)
    for entry in GuardPolicy(settings, state).blocks:
        if entry.issuer != TEAM_ISSUER:
            command = shlex.join(["dpip", "block", str(entry.subject), "--why", entry.why])
            yield OwnerChoice("block", entry.subject.key, f"the block of {entry.subject}", command)


def _team(key: str) -> OwnerChoice:
    return OwnerChoice("team", key, "a team", "dpip join INVITATION")


def _set(name: str, value: str) -> str:
    return shlex.join(["dpip", "config", "set", name, value])
