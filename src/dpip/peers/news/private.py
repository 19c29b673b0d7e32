"""Private packages of other nodes: their names and pages.

A listed node can report a name as private if it allows this node to read it. From then on the name
has a single source, the news of its owners, and upstream is never asked for it. A listed node that
has a package of the same name without reporting it as private, such as a mirror of a public index,
is no owner.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.peers.news import records
from dpip.peers.news.records import page_of
from dpip.simple.client.upstream import Fetched, Validators
from dpip.simple.model import ProjectEntry
from dpip.simple.repository import ProjectNotFound, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from dpip.store.state import State
    from koinode import Cache, KoiNetNode


class PeerPrivateNames:
    """Names that are private to other nodes, with the keys of their owners. Thread-safe."""

    def __init__(self, state: State) -> None:
        self._state = state
        self._owners: dict[str, frozenset[str]] = {}
        for name, owner in state.peer_names():
            self._owners[name] = self._owners.get(name, frozenset()) | {owner}

    @property
    def names(self) -> frozenset[str]:
        """All names that are private to other nodes."""
        return frozenset(self._owners)

    def __contains__(self, name: object) -> bool:
        """Return whether a normalized name is private to another node."""
        return name in self._owners

    def owners(self, name: str) -> frozenset[str]:
        """Return the key hashes of the nodes to which a name is private."""
        return self._owners.get(name, frozenset())

    def is_owned_by(self, name: str, node: KoiNetNode | None) -> bool:
        """Return whether a name is private to this node."""
        return node is not None and node.id in self._owners.get(name, ())

    def add(self, name: str, node: KoiNetNode) -> bool:
        """Store that a name is private to a listed node; return whether that is new."""
        if self.is_owned_by(name, node):
            return False
        self._state.add_peer_name(name, node.id)
        new = name not in self._owners
        self._owners[name] = self._owners.get(name, frozenset()) | {node.id}
        return new


class PeerPrivatePages:
    """PageFetcher for private packages of other nodes, from the cache of the KOI node."""

    def __init__(self, cache: Callable[[], Cache | None], names: PeerPrivateNames) -> None:
        self._cache = cache
        self._names = names

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return a project's page from the news of its owner, or that it has not changed."""
        return await asyncio.to_thread(self._fetch, name, known)

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the names of the private packages."""
        for name in sorted(self.names):
            yield ProjectEntry(name)

    @property
    def names(self) -> frozenset[str]:
        """The names of the private packages."""
        return self._names.names

    def _fetch(self, name: str, known: Validators | None) -> Fetched:
        cache = self._cache()
        if cache is None:
            raise UpstreamUnavailable("the node is starting", retry_after=0)
        found = records.project(cache, name)
        if found is None:
            raise ProjectNotFound(f"{name!r} is private to another node, which has deleted it")
        claim, _ = found
        etag = f'"{claim.files}.{claim.status}"'
        if known is not None and known.etag == etag:
            return Fetched(None, Validators(etag))
        project = page_of(claim, records.files(cache, name))
        if project is None:
            raise UpstreamUnavailable(f"the news of {name!r} is still incomplete", retry_after=0)
        return Fetched(project, Validators(etag))
