"""Network graph: the known nodes and the subscriptions between them.

Edges point in the direction of the events: from `source` to `target`. The graph is built once
from the cache and then updated in place. Objects with invalid profiles are left out.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any, Literal, Protocol

from ..cache import Cache
from ..errors import InvalidContents
from ..model import convert
from ..protocol.edge import EdgeProfile, EdgeStatus
from ..protocol.node import NodeProfile
from ..rid import RID, KoiNetEdge, KoiNetNode, RIDType
from .directed import DirectedGraph, Edges

if TYPE_CHECKING:
    from collections.abc import Container

    from ..cache import BundleCache

Direction = Literal["in", "out"]


class _Identity(Protocol):
    @property
    def rid(self) -> KoiNetNode: ...


class NetworkGraph:
    """Queries on the graph; `dg` is the graph in the form of networkx."""

    cache: BundleCache
    identity: _Identity
    dg: DirectedGraph

    def __init__(self, cache: BundleCache, identity: _Identity) -> None:
        self.cache = cache
        self.identity = identity
        self._nodes: dict[KoiNetNode, NodeProfile] = {}
        self._edges: dict[KoiNetEdge, EdgeProfile] = {}
        self._pairs: Edges = {}
        self._touching: dict[KoiNetNode, dict[KoiNetEdge, None]] = {}
        self._vouched: set[KoiNetEdge] = set()
        self._first_hand: set[KoiNetNode] = set()
        self.dg = DirectedGraph(self._nodes, self._pairs)
        self._keyed = _Keyed(self._nodes)

    def generate(self) -> None:
        """Rebuild the graph from the cache."""
        self._nodes.clear()
        self._edges.clear()
        self._pairs.clear()
        self._touching.clear()
        self._vouched.clear()
        self._first_hand.clear()
        for rid in self.cache.list_rids([KoiNetNode, KoiNetEdge]):
            bundle = self.cache.read(rid)
            if bundle is not None:
                self.apply(rid, bundle.contents, sender=self._introducer(rid))

    def _introducer(self, rid: RID) -> RID | None:
        record = self.cache.record(rid) if isinstance(self.cache, Cache) else None
        if record is None:
            return None
        return self.identity.rid if record.source is None else record.source_node

    def apply(
        self, rid: RID, contents: dict[str, Any] | None, *, sender: RID | None = None
    ) -> None:
        """Update the graph after a change of the cache; None means that the object was deleted.

        `sender` is the node that signed the change, or this node. Any node may send edges
        between other nodes. An edge that was sent by one of its own two nodes is *vouched for*,
        and takes precedence.
        """
        if isinstance(rid, KoiNetNode):
            profile = None if contents is None else _profile(contents, NodeProfile)
            if profile is None:
                self._nodes.pop(rid, None)
            else:
                self._nodes[rid] = profile
            if profile is not None and sender == rid:
                self._first_hand.add(rid)
            else:
                self._first_hand.discard(rid)
        elif isinstance(rid, KoiNetEdge):
            vouched = self._edges[rid] if rid in self._vouched else None
            self._unlink(rid)
            edge = None if contents is None else _profile(contents, EdgeProfile)
            if edge is not None:
                ends = (edge.source, edge.target)
                if sender in ends or (vouched and (vouched.source, vouched.target) == ends):
                    self._vouched.add(rid)
                self._link(rid, edge)

    def _link(self, rid: KoiNetEdge, edge: EdgeProfile) -> None:
        self._edges[rid] = edge
        for end in (edge.source, edge.target):
            self._touching.setdefault(end, {})[rid] = None
        other = self.edge_between(edge.source, edge.target)
        if other is None or rid in self._vouched or other not in self._vouched:
            self._pairs[edge.source, edge.target] = {"rid": rid}

    def _unlink(self, rid: KoiNetEdge) -> None:
        old = self._edges.pop(rid, None)
        self._vouched.discard(rid)
        if old is None:
            return
        for end in {old.source, old.target}:
            del self._touching[end][rid]
            if not self._touching[end]:
                del self._touching[end]
        if self._pairs[old.source, old.target]["rid"] != rid:
            return
        del self._pairs[old.source, old.target]
        # There can be several edges between the same two nodes.
        for other in self.edges_of(old.source):
            edge = self._edges[other]
            if (edge.source, edge.target) == (old.source, old.target):
                self._pairs[old.source, old.target] = {"rid": other}

    def get_edges(self, direction: Direction | None = None) -> list[KoiNetEdge]:
        """Return this node's edges: incoming ("in"), outgoing ("out"), or all."""
        me = self.identity.rid
        edges = []
        for rid in self.edges_of(me):
            edge = self._edges.get(rid)
            if edge is None or self.edge_between(edge.source, edge.target) != rid:
                continue
            if (direction != "in" and edge.source == me) or (
                direction != "out" and edge.target == me
            ):
                edges.append(rid)
        return edges

    def get_neighbors(
        self,
        direction: Direction | None = None,
        status: EdgeStatus | None = None,
        allowed_type: RIDType | None = None,
    ) -> list[KoiNetNode]:
        """Return the nodes connected to this node, each once.

        `status` and `allowed_type` select edges of that status, or edges for that RID type.
        """
        me = self.identity.rid
        neighbors: dict[KoiNetNode, None] = {}
        for rid in self.get_edges(direction):
            edge = self._edges.get(rid)
            if edge is None or (status and edge.status != status):
                continue
            if allowed_type is not None and allowed_type not in edge.rid_types:
                continue
            neighbors[edge.target if edge.source == me else edge.source] = None
        return list(neighbors)

    def get_node_profile(self, rid: KoiNetNode) -> NodeProfile | None:
        """Return the profile of a node, or None."""
        return self._nodes.get(rid)

    def get_edge_profile(
        self,
        rid: KoiNetEdge | None = None,
        source: KoiNetNode | None = None,
        target: KoiNetNode | None = None,
    ) -> EdgeProfile | None:
        """Return the profile of an edge, by its RID or by its two nodes, or None."""
        if rid is None and source is not None and target is not None:
            rid = self.edge_between(source, target)
        return None if rid is None else self._edges.get(rid)

    def delivers(self, source: KoiNetNode, target: KoiNetNode, kind: RIDType) -> bool:
        """Return whether a vouched-for, approved edge carries a type from one node to another."""
        edge = self.vouched_edge(source, target)
        return edge is not None and edge.status == EdgeStatus.APPROVED and kind in edge.rid_types

    def vouched_edge(self, source: KoiNetNode, target: KoiNetNode) -> EdgeProfile | None:
        """Return the edge from one node to another, if it is vouched for."""
        rid = self.edge_between(source, target)
        return self._edges.get(rid) if rid is not None and rid in self._vouched else None

    def is_first_hand(self, node: KoiNetNode) -> bool:
        """Return whether a node has signed its profile itself, so that its URL is its own."""
        return node in self._first_hand

    def edge_between(self, source: KoiNetNode, target: KoiNetNode) -> KoiNetEdge | None:
        """Return the RID of the edge from one node to another."""
        data = self._pairs.get((source, target))
        return None if data is None else data["rid"]

    def get_edge(self, source: KoiNetNode, target: KoiNetNode) -> KoiNetEdge | None:
        """Return the RID of the edge from one node to another, as `edge_between` does."""
        return self.edge_between(source, target)

    def edges_of(self, node: KoiNetNode) -> list[KoiNetEdge]:
        """Return all edges from or to a node."""
        return list(self._touching.get(node, ()))

    def profiles(self) -> list[tuple[KoiNetNode, NodeProfile]]:
        """Return all nodes with their profiles."""
        return list(self._nodes.items())

    @property
    def keyed(self) -> Container[KoiNetNode]:
        """The nodes that sign: those with a key in their profile, or its hash in their RID."""
        return self._keyed

    def nodes_at(self, url: str) -> list[KoiNetNode]:
        """Return the nodes whose profile has this base URL."""
        wanted = url.rstrip("/")
        return [
            rid
            for rid, profile in self.profiles()
            if (profile.base_url or "").rstrip("/") == wanted
        ]


class _Keyed:
    __slots__ = ("_nodes",)

    def __init__(self, nodes: dict[KoiNetNode, NodeProfile]) -> None:
        self._nodes = nodes

    def __contains__(self, node: object) -> bool:
        if not isinstance(node, KoiNetNode):
            return False
        profile = self._nodes.get(node)
        return node.names_key or (profile is not None and profile.public_key is not None)


def _profile(contents: dict[str, Any], kind: type[Any]) -> Any:
    try:
        return convert(contents, kind)
    except InvalidContents:
        return None
