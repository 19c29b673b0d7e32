"""The `OwnUrls` of a home, and pip's index in their light."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.http.invitation import Invitation
from dpip.base.http.own_urls import OwnUrls
from dpip.base.pip.indexes import pip_index
from dpip.ipc.process import read_record

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.settings import Settings


def own_urls(settings: Settings) -> OwnUrls:
    """Return where a home's node listens, or will, and where its team's server is."""
    running = read_record(settings.home)
    team = Invitation.parse(settings.team).url if settings.team else ""
    node = running.url if running else settings.url
    return OwnUrls(node, team, settings.allowed_hosts, settings.public_url)


def index_behind_pip(settings: Settings, environ: Mapping[str, str]) -> str | None:
    """Return the index from which pip gets public packages, with credentials; None for PyPI.

    If pip names the node, that is the node's upstream.
    """
    named, urls = pip_index("", environ), own_urls(settings)
    own = urls.find(named or "")
    if own and own.is_on_node and own.is_default_index:
        return settings.index_url or pip_index(urls.node, environ)
    return named
