"""The address by which the delegated router names this node as the provider of its blocks."""

from __future__ import annotations

import ipaddress
import logging
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.features.published.ipfs_content import keys
from dpip.ipfs.errors import InvalidKey
from dpip.ipfs.gateway import RoutingPeer
from dpip.ipfs.ipns import SELF, peer_id

if TYPE_CHECKING:
    from dpip.settings import Settings

log = logging.getLogger(__name__)


def own_provider(settings: Settings, port: int) -> RoutingPeer | None:
    """Return the ID and addresses of this node as a provider of blocks.

    None if its address is unknown (it listens on all addresses and has no `public_url`) or its key
    is damaged.
    """
    if settings.public_url:
        candidates = [multiaddr(settings.public_url)]
    else:
        plain = f"http://{_bracketed(settings.host)}:{port}"
        candidates = [] if settings.https_only else [multiaddr(plain)]
        if settings.tls_files:
            candidates.insert(0, multiaddr(settings.https_url))
    addresses = tuple(address for address in candidates if address is not None)
    if not addresses:
        return None
    try:
        # Helia ignores providers whose ID is not in base58.
        return RoutingPeer(peer_id(keys(settings).get(SELF).name), addresses)
    except InvalidKey as error:
        log.warning("IPFS clients cannot find this node as a provider: %s", error)
        return None


def multiaddr(url: str) -> str | None:
    """Convert a base URL to a multiaddr; None if it has a path or no specific host."""
    try:
        parts = urlsplit(url)
        port = parts.port or (443 if parts.scheme == "https" else 80)
    except ValueError:
        return None
    if parts.scheme not in {"http", "https"} or not parts.hostname or parts.path.strip("/"):
        return None
    try:
        address = ipaddress.ip_address(parts.hostname)
    except ValueError:
        kind = "dns"
    else:
        if address.is_unspecified:
            return None
        kind = f"ip{address.version}"
    tail = "tls/http" if parts.scheme == "https" else "http"
    return f"/{kind}/{parts.hostname}/tcp/{port}/{tail}"


def _bracketed(host: str) -> str:
    return f"[{host}]" if ":" in host else host
