"""The part of a command that makes pins hold on all servers of a team, or ends them there.

On any other home, the functions do nothing. They raise the errors of `TeamPins`.
"""

from __future__ import annotations

import sys
import time
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.cli.output import Progress
from dpip.client.node.servers import warn_of_missed_servers
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.databases import Databases
from dpip.store.team_config import is_server_of_team

if TYPE_CHECKING:
    from collections.abc import Collection
    from contextlib import AbstractContextManager
    from pathlib import Path

    from dpip.features.servers.team_pins import TeamPins
    from dpip.ipfs.disk import Archives, ContentPin
    from dpip.settings import Settings
    from dpip.store.state.state import State

POLL_INTERVAL = 0.1
"""Seconds between looks at the servers that are still fetching."""


def share(home: Path, pins: Collection[ContentPin], *, quiet: bool = False) -> None:
    """Copy pinned content to the bucket, and wait until the running servers have fetched it."""
    if not (pins and is_server_of_team(home)):
        return
    with _opened(home) as team:
        team.state.require_database()
        with Progress("copying to the bucket", unit="B", quiet=quiet) as progress:
            team.share(pins, progress.show)
        _wait_for_servers(team.state, quiet=quiet)
    warn_of_missed_servers(home)


def share_all(home: Path) -> None:
    """Share the pins of a home that has just become a server. After a failure, its node does."""
    if not is_server_of_team(home):
        return
    try:
        with _opened(home) as team, Progress("copying pins and snapshots"):
            failures = list(map(str, team.share_new(lambda: False)))
    except DpipError as error:
        failures = [error.message]
    for failure in failures:
        sys.stderr.write(f"warning: a pin or a snapshot holds only on this server: {failure}\n")


def withdraw(home: Path, pins: Collection[ContentPin]) -> list[ContentPin]:
    """End pins on all servers, and return those of them that the team or this server has had."""
    if not (pins and is_server_of_team(home)):
        return []
    with _opened(home) as team:
        team.state.require_database()
        if ended := sorted(team.holding().intersection(pins), key=str):
            team.withdraw(ended)
            _wait_for_servers(team.state, quiet=False)
    if ended:
        warn_of_missed_servers(home)
    return ended


def holding(home: Path) -> set[ContentPin]:
    """Return the pins of the team and of this server, even those whose content is lost."""
    if not is_server_of_team(home):
        return set()
    with _opened(home) as team:
        return team.holding()


def remove_unused(home: Path) -> int:
    """Delete from the bucket what only withdrawn pins have needed; return its size in bytes."""
    if not is_server_of_team(home):
        return 0
    try:
        with _opened(home) as team:
            return team.remove_unused()
    except DpipError as error:
        sys.stderr.write(f"warning: files of removed pins stay in the bucket: {error.message}\n")
        return 0


def take_from_bucket(loaded: Settings, archives: Archives, arguments: list[str]) -> None:
    """Let this server of a team have the named packages that only others have downloaded."""
    if not is_server_of_team(loaded.home):
        return
    from dpip.client.environments import installed_archives  # noqa: PLC0415 - slow, rarely needed
    from dpip.features.servers.page_entries import PageEntries  # noqa: PLC0415 - obstore is optional

    with Databases(loaded.home) as databases:
        entries = PageEntries(loaded, databases.state)
        for text in arguments:
            if (parsed := installed_archives.parse_filename_or_requirement(text)) is None:
                continue
            name, matches = parsed
            if databases.routes().source_of(name) != DEFAULT_SOURCE:
                continue
            for entry in entries.read(name):
                if matches(entry.file.filename):
                    entry.adopt(databases, archives, loaded.max_file_size)


def _opened(home: Path) -> AbstractContextManager[TeamPins]:
    from dpip.features.servers.team_pins import open_team_pins  # noqa: PLC0415 - obstore is optional

    return open_team_pins(home)


def _wait_for_servers(state: State, *, quiet: bool) -> None:
    """Wait for as long as a server that is still answering has not applied the last change."""
    from dpip.features.servers.postgres.database import database_of  # noqa: PLC0415 - optional

    change_number = database_of(state).position.change_number
    with Progress("waiting for the other servers", quiet=quiet) as progress:
        while True:
            servers = [each for each in state.listed_servers() if not each.has_missed_changes]
            behind = [each for each in servers if each.pins_until < change_number]
            if not any(each.is_answering for each in behind):
                break
            progress.show(len(servers), len(servers) - len(behind))
            time.sleep(POLL_INTERVAL)
    for server in servers:
        if reason := ("it does not answer" if server in behind else server.pins_failure):
            sys.stderr.write(
                f"warning: the server {server.name} lacks pins of the team: {reason}\n"
            )
