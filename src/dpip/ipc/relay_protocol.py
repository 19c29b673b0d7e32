"""What the proxy of a command tells the node with each request of a tool."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.http.connection_settings import ConnectionSettings

if TYPE_CHECKING:
    from collections.abc import Iterable

COMMAND_ID = "dpip-command"
"""Has the process ID of the dpip command whose proxy has sent a request."""
RELAY = "dpip-relay"
"""Header with a `RelayContext` as JSON."""
INDEX_AUTHORIZATION = "dpip-index-authorization"
"""Header with the `Authorization` that the tool has sent to the host."""
LOCKED_HASHES = "dpip-locked"
"""Header with SHA-256 hashes that a command allows for a project; a long list takes several."""
WITHHELD_RELEASES = "dpip-withheld"
"""Header of a page with the releases that rules have removed: quoted, separated by spaces."""
FOLLOWED_FILES = "/dpip-followed-index/"
"""Start of the paths of files that only a followed index has; key and file name follow."""
FOLLOWED_PROJECT = "dpip-followed"
"""Header of a page that links to files which only a followed index has: the project's name."""
SKIPPED_INDEXES = "dpip-skipped"
"""Header of a page with `Page.skipped_indexes`: quoted, separated by spaces."""
ROUTED = "dpip-routed"
"""Header with the name of a project whose route has kept the tool's index from being asked."""
OWN_SOURCE = "dpip-own-source"
"""Header of a page from a source that the node asks by itself, such as its team server."""
OLDER_PAGE = "dpip-older-page"
"""Header with the name of a project of which the index has sent an older page than before."""
OLDER_RELEASE = "dpip-older-release"
"""Header with the quoted `Page.older_release`, if an outage hides the newest release on a page."""
MEMBER_MACHINE = "dpip-machine"
"""Header of a member's node, with the quoted name under which it answers `dpip rules who-has`."""
HAS_TEAM_RULES = "dpip-has-team-rules"
"""Header of a member's node, which applies the team's rules to all that it gets."""
PUBLIC_ONLY = "dpip-public-only"
"""Header of a node that will pass a file on to others. It gets no private one, even as a reader."""
ASKED_SERVERS = "dpip-asked"
"""Header of a request of a command that writes a debug log. In the response, it has the servers
that the node has asked for that request, separated by commas."""
PASS_THROUGH = 421
"""The status with which the node tells the proxy to ask the host itself."""
DO_NOT_RETRY = 424
"""The status for an outage at which uv and poetry stop: they ask neither again nor elsewhere."""
PASSED_ON = "dpip-passed-on"
"""Header of a host's response that the node has only checked for blocks, and has not stored."""


class RelayContext(NamedTuple):
    """Where a request was going, and how the tool would have connected without dpip.

    `indexes` are those that the command is known to use on this host, for pages or for files;
    `explicit` those that the user has chosen for certain packages. `started` is when a single
    install began, in seconds since the epoch: a page confirmed since then is current. `timeout`
    is for how many seconds the user has told the tool to wait for data, or 0.

    For the request of a file, `read_from` are the indexes from which the command has got the page
    of its project. `sha256` is the hash that the command itself gives for the URL, as in its lock
    file, or an empty string. `is_direct`: the URL is a requirement, as in `lamp @ URL`.
    `link_pages` are the URLs of the command's `--find-links`.

    `is_own_command`: the client is `dpip resolve`, `pack` or `prefetch`. Unlike other tools that
    write lock files, they get names with another source from any index that they ask, because they
    write down the true source.

    `are_hashes_public`: peers may be asked for the `LOCKED_HASHES`, see
    `client/command/locked_hashes.py`.

    `extra_indexes` are those on any host that the command asks for every project.

    `writes_pylock`: the command writes the URLs of files down, though its User-Agent does not tell.
    """

    scheme: str
    connection: ConnectionSettings = ConnectionSettings()
    indexes: tuple[str, ...] = ()
    explicit: tuple[str, ...] = ()
    started: float | None = None
    timeout: float = 0.0
    read_from: tuple[str, ...] = ()
    is_own_command: bool = False
    sha256: str = ""
    is_direct: bool = False
    link_pages: tuple[str, ...] = ()
    are_hashes_public: bool = False
    extra_indexes: tuple[str, ...] = ()
    writes_pylock: bool = False


def plan_headers(indexes: Iterable[str]) -> dict[str, str]:
    """Return the headers with which `/upstream/` adds what a proxy must know before it starts.

    That is `has_rules`, and `file_origins`: where each of the extra `indexes` has had its files.
    """
    return {RELAY: json.dumps(RelayContext("http", indexes=tuple(set(indexes))))}
