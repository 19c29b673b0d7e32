"""What a node's settings and routing table mean for its peers."""

from __future__ import annotations

from ipaddress import ip_network
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.packages.hashes import is_sha256
from dpip.base.secrets.url_secrets import hide_secrets_in_log, may_hold_token
from dpip.features.peers.events.trust import key_hash
from dpip.features.peers.operations import contact_url
from dpip.simple.routing import DEFAULT_SOURCE
from koinode import KoiError, KoiNetNode
from koinode.network.address import endpoint
from koinode.network.contact import Contact

if TYPE_CHECKING:
    from collections.abc import Callable, Sequence

    from dpip.node.index.index import Index
    from dpip.settings import Settings


def withheld_routes(index: Index) -> frozenset[str]:
    """Return the rows of the routing table, as text, that keep names out of the network."""
    # The rows are written to the ledger, which needs no working URL.
    routes = index.routes().patterns()
    rows = {f"{name} {hide_secrets_in_log(source)}" for name, source in routes.items()}
    if index.is_restricted():
        rows.add(f"* {DEFAULT_SOURCE} for readers")
    return frozenset(rows)


def is_secret_url(settings: Settings, index: Index, url: str, origin: str) -> bool:
    """Return whether the URL of a file, from a page of the index `origin`, may not be in events."""
    # With `share_upstream on`, the owner has said that upstream is for everybody.
    return not settings.share_upstream and may_hold_token(url, origin or index.upstream.url)


def check_settings(settings: Settings) -> None:
    """Raise UsageError for an invalid setting, which would otherwise be ignored."""
    checks: list[tuple[str, Callable[[str], object], Sequence[str]]] = [
        ("name", lambda text: KoiNetNode(text, "0" * 64), [settings.name]),
        ("public_url", endpoint, [settings.public_url] if settings.public_url else []),
        ("first_contact", _contact, settings.first_contact),
        ("peer_networks", lambda text: ip_network(text, strict=False), settings.peer_networks),
        ("trusted_nodes", _key, settings.trusted_nodes),
    ]
    for name, check, strings in checks:
        for text in strings:
            try:
                check(text)
            except (KoiError, ValueError) as error:
                raise UsageError(f"setting {name}: {error}") from None


def _contact(text: str) -> None:
    endpoint(Contact.parse(contact_url(text)).url)


def _key(text: str) -> None:
    if not is_sha256(key_hash(text)):
        raise ValueError(f"{text[:200]!r} is neither the RID of a node nor the hash at its end")
