"""The peer configuration of a node, from its settings and routing table."""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.http.urls import may_hold_token
from dpip.features.peers.koi_node import PeerConfig
from dpip.features.peers.news.trust import BlockedNodes, Trust, key_hash
from dpip.features.peers.operations import contact_url
from dpip.home import Home
from dpip.ipfs.archive import is_sha256
from dpip.simple.routing import DEFAULT_SOURCE
from koinode import KoiError, KoiNetNode
from koinode.network.address import endpoint
from koinode.network.contact import Contact

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dpip.features.peers.news.index_heads import IndexHeads
    from dpip.node.index import Index
    from dpip.settings import Settings
    from dpip.store.state import State


def peer_config(settings: Settings, index: Index, state: State, heads: IndexHeads) -> PeerConfig:
    """Return the peer configuration. Projects with other sources are not shared with peers.

    Raises UsageError for an invalid setting.
    """
    check_settings(settings)
    blocked = BlockedNodes(state)
    table = index.routes().patterns()
    excluded = {f"{name} {source}" for name, source in table.items()}
    if index.is_restricted():
        excluded.add(f"* {DEFAULT_SOURCE} for readers")

    def is_secret_url(url: str, origin: str) -> bool:
        # With `share_upstream on`, the owner has said that upstream is for everybody.
        return not settings.share_upstream and may_hold_token(url, origin or index.upstream.url)

    return PeerConfig(
        home=Home(settings.home).koi,
        name=settings.name,
        trust=Trust.from_settings(
            settings.trusted_nodes,
            index,
            is_followed=heads.is_followed,
            blocked=blocked,
        ),
        heads=heads,
        blocked=blocked,
        always_publish=bool(settings.first_contact) or Home(settings.home).mirror_config.exists(),
        url=settings.public_url,
        contacts=settings.first_contact,
        networks=settings.peer_networks,
        unsigned=settings.allow_unsigned,
        excluded_routes=frozenset(excluded),
        is_secret_url=is_secret_url,
    )


def check_settings(settings: Settings) -> None:
    """Raise UsageError for an invalid setting, which would otherwise be ignored."""
    checks: list[tuple[str, Callable[[str], object], Sequence[str]]] = [
        ("name", lambda text: KoiNetNode(text, "0" * 64), [settings.name]),
        ("public_url", endpoint, [settings.public_url] if settings.public_url else []),
        ("first_contact", _contact, settings.first_contact),
        ("peer_networks", lambda text: ip_network(text, strict=False), settings.peer_networks),
        ("trusted_nodes", _key, settings.trusted_nodes),
    ]
    for name, check, texts in checks:
        for text in texts:
            try:
                check(text)
            except (KoiError, ValueError) as error:
                raise UsageError(f"setting {name}: {error}") from None


def _contact(text: str) -> None:
    endpoint(Contact.parse(contact_url(text)).url)


def _key(text: str) -> None:
    if not is_sha256(key_hash(text)):
        raise ValueError(f"{text[:200]!r} is neither the RID of a node nor the hash at its end")
