"""Whose word for a page a home takes. `store/catalog/senders.py` forgets what others have said."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.invitation import Invitation
from dpip.features.peers.news.trust import key_hash
from dpip.store.catalog.senders import PEER_SENDER, TEAM_SENDER, cluster_sender, forget_senders

if TYPE_CHECKING:
    from concurrent.futures import Future

    from dpip.settings import Settings
    from dpip.store.databases import Databases


def forget_untrusted(settings: Settings, databases: Databases) -> Future[None]:
    """Delete the pages from a former team, a former cluster, and peers that are not trusted."""
    peers = set(map(key_hash, settings.trusted_nodes)) - set(databases.state.blocked_nodes())
    trusted = {PEER_SENDER + peer for peer in peers}
    if settings.team:
        trusted.add(TEAM_SENDER + Invitation.parse(settings.team).key)
    if settings.cluster_secret:
        trusted.add(cluster_sender(settings.cluster_secret))
    return forget_senders(databases.catalog, trusted.__contains__)
