"""Makes a command's guard against missed logins (`resolver/login_guard.py`) from settings."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.public_hosts import PublicHosts
from dpip.base.pip.indexes import is_open_to_anybody
from dpip.client.node.own_urls import own_urls
from dpip.home import Home
from dpip.resolver import LoginGuard

if TYPE_CHECKING:
    from collections.abc import Mapping
    from pathlib import Path

    from dpip.base.http.credentials import KnownLogin
    from dpip.settings import Settings


def login_guard(
    settings: Settings,
    *,
    cache_directory: Path | None = None,
    node_url: str | None = None,
    upstream_url: str = "",
    known_logins: Mapping[str, KnownLogin] | None = None,
) -> LoginGuard:
    """Return the guard of a command that reads pages from the resolver's cache, the node, or both.

    `upstream_url` is that of the node. `known_logins` is from the function of
    that name in `projects/indexes.py`.
    """
    folders = [cache_directory / Home.index_proofs.name] if cache_directory else []
    if node_url:
        folders.append(Home(settings.home).index_proofs)

    def is_public(index: str) -> bool:
        if is_open_to_anybody(index) or PublicHosts(settings.public_hosts).lists(index):
            return True
        # The node has the tokens for itself and for its team's server.
        return node_url is not None and bool(own_urls(settings)._replace(node=node_url).find(index))

    return LoginGuard(
        folders, is_public, settings.indexes_without_login, upstream_url, known_logins
    )
