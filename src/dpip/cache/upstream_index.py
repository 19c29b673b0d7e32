"""Which index is a node's upstream, and whether a command means the same one.

A node keeps the upstream with which it was started. A later command may have another index, for
example by PIP_INDEX_URL or the pip.conf of a virtual environment. It must not get the node's
packages of the same names in place of those.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Any, TypedDict

from dpip.base.http.connection_settings import ConnectionSettings, Identity
from dpip.base.http.own_urls import OwnUrls
from dpip.base.http.urls import index_root, origin_of, split_credentials
from dpip.base.pip.config import connection_settings
from dpip.base.pip.indexes import PipIndexes, is_public_index, pip_index, pip_indexes
from dpip.base.pip.program import PipMissing
from dpip.base.pip.variables import user_environment
from dpip.home import Home
from dpip.tools import command_line
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.settings import Settings

UNVERIFIED_HINT = (
    "remove that host from trusted-host, give pip its certificate with `cert` if necessary, and run"
    " `dpip node restart`. For uv, you can also list the host as allow-insecure-host in your own"
    " uv.toml"
)


class NodeUpstream(TypedDict):
    """A node's settings `offline` and `index_url`, and what it takes from pip."""

    offline: bool
    index_url: str | None
    url: str
    """With its credentials; empty if the node has found none."""
    connection: Sequence[Any]
    """The fields of `ConnectionSettings`, in order."""
    sources_digest: str
    """See `Index.sources_digest`."""


def upstream_of(settings: Settings) -> PipIndexes:
    """Return the configured index, else where the user's pip would look without dpip."""
    if settings.index_url:
        return PipIndexes(settings.index_url, connection_settings())
    return pip_indexes(settings.url)


def why_unverified(url: str, tool: str) -> str:
    """Return why a tool that checks certificates gets nothing from the index at a URL."""
    return (
        f"pip's trusted-host keeps dpip's node from checking the certificate of"
        f" {origin_of(url).host}, which {tool} would check"
    )


def is_trusted_by_uv(url: str) -> bool:
    """Return whether the user's own uv.toml turns off uv's check of the certificate of a URL."""
    # A variable such as UV_INSECURE_HOST may have been meant for a single command.
    environ = {name: value for name, value in os.environ.items() if not name.startswith("UV_")}
    # At the root of the file system, uv finds no project.
    hosts = UV.trusted_hosts(command_line(["uv"], Path(os.path.abspath(os.sep)), environ))  # noqa: PTH100
    return ConnectionSettings().trusting(hosts).is_trusted(url)


def is_of_one_command(own_url: str) -> bool:
    """Return whether a variable or the active environment overrides the user's own index."""
    return pip_index(own_url, os.environ) != pip_index(own_url, user_environment(os.environ))


def own_index_after_setup(settings: Settings, environment: Path | None = None) -> str | None:
    """Return the index that a variable or an environment gives pip in place of `dpip setup`'s.

    There, the setting `index_url` only stands for the index in the user's pip.conf.
    """
    if not (settings.index_url and Home(settings.home).setup_record.is_file()):
        return None
    url = pip_index(settings.url, os.environ, environment=environment)
    if url is None or url == pip_index(settings.url, user_environment(os.environ)):
        return None
    is_upstream_too = is_public_index(url) or index_root(url) == index_root(settings.index_url)
    return None if is_upstream_too else url


def is_upstream(settings: Settings, node_url: str, node: NodeUpstream) -> bool:
    """Return whether a node's upstream is the index of a command that names none.

    That is `upstream_of`, or an index that the user has put in its place. `node` is the answer of
    the node at `node_url` to the admin query "upstream".
    """
    if settings.index_url:
        # The setting `index_url` replaces pip's index, for commands as for the node.
        return True
    if OwnUrls(node_url).is_node(pip_index("", os.environ) or ""):
        # pip itself would ask this node, whatever its upstream is.
        return True
    if node["index_url"] and not is_of_one_command(settings.url):
        # The node was started with --index-url, in place of the user's index, and this command has
        # none of its own.
        return True
    try:
        ours, theirs = upstream_of(settings).index_url, node["url"]
    except PipMissing:
        return True  # without pip, there is no other index to prefer
    # With other credentials, an index may show other packages.
    has_same_credentials = split_credentials(ours)[1] == split_credentials(theirs)[1]
    return index_root(ours) == index_root(theirs) and has_same_credentials


def lacks_connection(node: NodeUpstream, url: str) -> bool:
    """Return whether this command reaches an index by settings of its own, which a node lacks.

    `node` is its answer to the admin query "upstream".
    """

    def way(connection: ConnectionSettings) -> tuple[object, ...]:
        return Identity.of(None, connection, url), *connection.certificates, connection.https_proxy

    ours, inherited = connection_settings(), connection_settings(user_environment(os.environ))
    if ours == inherited:
        # The command has no settings that a node would not inherit from it.
        return False
    # Only what matters for this URL counts: a trusted host that is not the index's does not.
    return way(ours) not in {way(inherited), way(ConnectionSettings(*node["connection"]))}
