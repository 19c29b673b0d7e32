"""The node as a delegated router of IPFS, and as the provider of its own blocks."""

from __future__ import annotations

import ipaddress
import logging
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.features.published.ipfs_content import keys, records
from dpip.ipfs.errors import InvalidKey
from dpip.ipfs.gateway import DelegatedRouter, RoutingPeer
from dpip.ipfs.ipns import SELF, peer_id

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.ipfs import CID, Blockstore
    from dpip.settings import Settings

log = logging.getLogger(__name__)


@dataclass(frozen=True, slots=True)
class ContentRouting:
    """Delegated routing for readers (`full`) and for everybody else (`public`).

    Without a provider, see `set_provider`, the answers are empty.
    """

    full: DelegatedRouter
    public: DelegatedRouter

    def router(self, *, for_reader: bool) -> DelegatedRouter:
        """Return the router for one kind of caller."""
        return self.full if for_reader else self.public

    def set_provider(self, peer: RoutingPeer | None) -> None:
        """Set the address of this node, the provider of its blocks."""
        self.full.peer = self.public.peer = peer


def routing(
    settings: Settings,
    blocks: Blockstore,
    public_blocks: Blockstore,
    follows: Callable[[str], bool],
) -> ContentRouting:
    """Return the delegated routing of a home.

    Anybody may publish IPNS records here, so only a few are kept of names that are not followed.
    """
    names = records(settings)

    def keep(name: CID, raw: bytes, now: int) -> None:
        names.put(name, raw, now, guest=not follows(name.encode("k")))

    return ContentRouting(
        DelegatedRouter(blocks, names, keep=keep), DelegatedRouter(public_blocks, names, keep=keep)
    )


def own_provider(settings: Settings, port: int) -> RoutingPeer | None:
    """Return the ID and addresses of this node as a provider of blocks.

    None if its address is unknown (it listens on all addresses and has no `public_url`) or its key
    is damaged.
    """
    if settings.public_url:
        found = [multiaddr(settings.public_url)]
    else:
        found = [multiaddr(f"http://{_bracketed(settings.host)}:{port}")]
        if settings.tls_files:
            secure = f"https://{_bracketed(settings.host)}:{settings.tls_port}"
            found.insert(0, multiaddr(secure))
    addresses = tuple(address for address in found if address is not None)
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
