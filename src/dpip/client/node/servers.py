"""Warnings and notes for a command whose effect does not reach all machines of a team.

A team has one or more *servers*, and *members*: machines that get their packages from those
servers. Several servers share the team's state in PostgreSQL, and each keeps a local copy of it.
So a change may not have reached every server yet, may belong to one server alone, or may have been
made on a member, where it does nothing for the team. Administrative commands call these functions
to say so.
"""

from __future__ import annotations

import contextlib
import hashlib
import sys
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.files import toml
from dpip.base.files.text import read_text
from dpip.base.http.invitation import Invitation
from dpip.client.once import is_first
from dpip.home import Home
from dpip.ipc.admin import SERVERS, Admin
from dpip.store.databases import Databases
from dpip.store.state.roles import Role, role_of
from dpip.store.state.state import State

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.settings import Settings
    from dpip.store.state.listed_server import ListedServer

_WARNED_OF_RULES = "warned of mirror rules"
"""Key in the catalog for the hash of the mirror's rules that the last warning was about."""


def listed_servers(home: Path) -> list[ListedServer]:
    """Return the servers of a home's team. Raises the errors of `Admin` and of `State`."""
    # The node is preferred, because this command may lack the password of the database.
    if (admin := Admin.find(home)) is not None:
        return admin.get(SERVERS)
    with contextlib.closing(State(home)) as state:
        return state.listed_servers()


def warn_of_missed_servers(home: Path) -> None:
    """Name the servers on which a change that has just been made does not apply yet."""
    if role_of(home) is not Role.SERVER:
        return
    try:
        missed = [server for server in listed_servers(home) if server.has_missed_changes]
    except DpipError as error:
        sys.stderr.write(f"warning: cannot tell if all servers have this change: {error.message}\n")
        return
    # A command may make several changes, but warns only once of each server.
    missed = [server for server in missed if is_first(f"missed by {server.id}")]
    for server in missed:
        reason = f"its rules are {server.age} old"
        # A server is ahead if the database was restored from a backup that is older than its copy.
        if server.is_ahead and server.is_answering:
            reason = "it keeps its rules from before the restore until you run `dpip team resume`"
        sys.stderr.write(f"warning: the server {server.name} has missed this change; {reason}\n")
    if silent := [server for server in missed if server.is_silent]:
        sys.stderr.write(
            "hint: if it is running, reconnect it to the database or stop it. If it is gone, run"
            f" `dpip team forget {silent[0].name}`\n"
        )


def note_only_here(home: Path, what: str) -> None:
    """On a team server, say that `what`, such as "a mirror", is not shared with the others."""
    if role_of(home) is Role.SERVER:
        sys.stderr.write(
            f"note: {what} belongs to this server alone, and is lost with its data directory\n"
        )


def warn_that_members_ignore_mirror_rules(home: Path) -> None:
    """Warn that most rules of a mirror do not restrict members, if a home has a mirror and members.

    The rules in `mirror.toml` select the packages that the home mirrors, and an administrator could
    take them for a policy of the team. The warning is printed once for each version of the rules,
    and not at every invitation or hourly sync.
    """
    try:
        rules = toml.parse(read_text(Home(home).mirror_config)).get("mirror")
    except (OSError, ValueError):
        return  # There is no mirror, or its own commands report the error.
    if not isinstance(rules, dict) or not rules.keys() - {"publish", "deny"}:
        return  # The mirror has no rule that selects packages.
    version = hashlib.sha256(repr(rules).encode()).hexdigest()
    # A database that is full or damaged is for the command itself to report.
    with contextlib.suppress(DpipError), Databases(home) as databases:
        if not databases.state.admits_members():
            return
        if databases.catalog.get_mark(_WARNED_OF_RULES) == version:
            return
        sys.stderr.write(
            "warning: except for deny, the mirror's rules only choose what is stored, and do not"
            " bind the members of a team: they get from the index what the mirror leaves out\n"
            "hint: what binds them is deny, `dpip block`, the settings cooldown and osv_feeds, and"
            " `dpip rules route`\n"
        )
        databases.catalog.set_mark(_WARNED_OF_RULES, version).result()


def on_the_server(settings: Settings) -> str:
    """Return the hint for a command that does nothing for the team when a member runs it."""
    return f"for the team, run this command on its server, {Invitation.parse(settings.team).url}"


def note_on_member(settings: Settings) -> None:
    """On a member, say that an administrative command has applied only to this machine."""
    if settings.team:
        sys.stderr.write(
            f"note: this is only about this machine's node; {on_the_server(settings)}\n"
        )
