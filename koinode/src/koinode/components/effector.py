"""The components `effector` and `resolver`, which find the bundle of a RID."""

from __future__ import annotations

import logging
import urllib.request
from dataclasses import dataclass, field
from http.client import HTTPException
from typing import TYPE_CHECKING, Any
from urllib.error import HTTPError

import msgspec

from ..bundle import Bundle
from ..errors import KoiError
from ..rid import HTTP, HTTPS, RID, KoiNetNode, RIDType

if TYPE_CHECKING:
    from ..node import NodeInterface
    from .queues import KobjQueue

logger = logging.getLogger(__name__)

MAX_PAGE_BYTES = 16 << 20
FETCH_SECONDS = 30.0


class NetworkResolver:
    """Finds objects at other nodes."""

    def __init__(self, node: NodeInterface) -> None:
        self._network = node.network

    def get_state_providers(self, rid_type: RIDType) -> list[KoiNetNode]:
        """Return the full nodes that answer queries about a type."""
        return self._network.get_state_providers(rid_type)

    def fetch_remote_bundle(self, rid: RID) -> tuple[Bundle | None, KoiNetNode | None]:
        """Return the bundle and the node that supplied it, or (None, None)."""
        for node in self.get_state_providers(type(rid)):
            try:
                payload = self._network.request_handler.fetch_bundles(node=node, rids=[rid])
            except KoiError as error:
                logger.info("%s: %s", node, error)
                continue
            for bundle in payload.bundles:
                if bundle.rid == rid:
                    return bundle, node
        return None, None


@dataclass
class DerefHandler:
    """Obtains objects of `rid_types` from an external source, for `effector.deref`."""

    log: logging.Logger
    effector: Effector

    rid_types: tuple[RIDType, ...] = field(init=False, default=())

    def __post_init__(self) -> None:
        self.effector.register_handler(self)

    def handle(self, rid: Any) -> Bundle | None:
        """Return the bundle, or None if there is no such object."""
        raise NotImplementedError


class Effector:
    """Dereferences RIDs: from the cache, with a handler for the type, or from other nodes."""

    def __init__(
        self, node: NodeInterface, resolver: NetworkResolver, kobj_queue: KobjQueue
    ) -> None:
        self._cache = node.cache
        self._resolver = resolver
        self._queue = kobj_queue
        self.deref_handlers: list[DerefHandler] = []

    def register_handler(self, handler: DerefHandler) -> None:
        """Add a handler; the first one registered for a type is used."""
        self.deref_handlers.append(handler)

    def deref(
        self,
        rid: RID,
        refresh_cache: bool = False,
        use_network: bool = False,
        handle_result: bool = True,
        write_through: bool = False,
    ) -> Bundle | None:
        """Return the bundle of a RID, or None.

        `refresh_cache` skips the cache, `use_network` also asks other nodes. With
        `handle_result`, an object that was not in the cache is processed; with `write_through`,
        before this returns.
        """
        bundle = None if refresh_cache else self._cache.read(rid)
        if bundle is not None:
            return bundle
        source = None
        for handler in self.deref_handlers:
            if type(rid) in handler.rid_types:
                bundle = handler.handle(rid)
                break
        if bundle is None and use_network:
            bundle, source = self._resolver.fetch_remote_bundle(rid)
        if bundle is not None and handle_result:
            self._queue.push(bundle=bundle, source=source)
            if write_through:
                self._queue.wait()
        return bundle


@dataclass
class HTTPDerefHandler(DerefHandler):
    """Dereferences web addresses whose page is a JSON object."""

    rid_types = (HTTP, HTTPS)

    def handle(self, rid: RID) -> Bundle | None:
        """Fetch the page; return None if that fails or the page is not a JSON object."""
        try:
            with urllib.request.urlopen(str(rid), timeout=FETCH_SECONDS) as page:
                contents = msgspec.json.decode(page.read(MAX_PAGE_BYTES))
        except (OSError, ValueError, HTTPException) as error:
            if isinstance(error, HTTPError):
                error.close()  # it is the open response
            self.log.info("cannot fetch %s: %s", rid, error)
            return None
        return Bundle.generate(rid, contents) if isinstance(contents, dict) else None
