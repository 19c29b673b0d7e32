"""`graph.dg`: a read-only view of the network graph with the interface of networkx."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from ..rid import KoiNetEdge, KoiNetNode

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..protocol.node import NodeProfile

Pair = tuple[KoiNetNode, KoiNetNode]
Edges = dict[Pair, dict[str, KoiNetEdge]]


class NodeView(list[KoiNetNode]):
    """The nodes; can also be called, as `dg.nodes()`."""

    def __call__(self) -> NodeView:
        """Return the nodes."""
        return self

    def items(self) -> list[tuple[KoiNetNode, dict[str, Any]]]:
        """Return each node with its attributes, which are always empty."""
        return [(node, {}) for node in self]


class EdgeView(Edges):
    """A dict of (source, target) to `{"rid": edge RID}`; callable, as `dg.edges(data=True)`."""

    def __call__(self, *, data: bool | str = False) -> list[Any]:
        """Return pairs; with `data`, triples with the edge's dict, or one value of it."""
        if data is False:
            return list(self)
        return [
            (*pair, dict(attributes) if data is True else attributes.get(str(data)))
            for pair, attributes in self.items()
        ]


class DirectedGraph:
    """A view of the nodes and edges of a `NetworkGraph`. Edges point from source to subscriber."""

    def __init__(self, nodes: dict[KoiNetNode, NodeProfile], edges: Edges) -> None:
        self._nodes = nodes
        self._edges = edges

    @property
    def nodes(self) -> NodeView:
        """All nodes that have a profile or an edge."""
        ends = [end for pair in list(self._edges) for end in pair]
        return NodeView(dict.fromkeys([*self._nodes, *ends]))

    @property
    def edges(self) -> EdgeView:
        """All edges, by their two nodes."""
        return EdgeView(self._edges)

    # `networkx.DiGraph(dg)` reads the following three attributes.

    @property
    def adj(self) -> dict[KoiNetNode, dict[KoiNetNode, dict[str, KoiNetEdge]]]:
        """Each node with its subscribers and the edges to them."""
        adjacency: dict[KoiNetNode, dict[KoiNetNode, dict[str, KoiNetEdge]]] = {
            node: {} for node in self.nodes
        }
        for (source, target), data in list(self._edges.items()):
            adjacency.setdefault(source, {})[target] = dict(data)
        return adjacency

    @property
    def graph(self) -> dict[str, Any]:
        """The attributes of the graph, which are always empty."""
        return {}

    def is_multigraph(self) -> bool:
        """Return False: there is at most one edge from one node to another."""
        return False

    def out_edges(self, node: KoiNetNode | None = None) -> list[Pair]:
        """Return the outgoing edges of a node, or all edges, as pairs of nodes."""
        return [pair for pair in list(self._edges) if node is None or pair[0] == node]

    def in_edges(self, node: KoiNetNode | None = None) -> list[Pair]:
        """Return the incoming edges of a node, or all edges, as pairs of nodes."""
        return [pair for pair in list(self._edges) if node is None or pair[1] == node]

    def get_edge_data(
        self, source: KoiNetNode, target: KoiNetNode, default: Any = None
    ) -> dict[str, KoiNetEdge] | Any:
        """Return `{"rid": edge RID}` of the edge between two nodes."""
        edge = self._edges.get((source, target))
        return default if edge is None else dict(edge)

    def successors(self, node: KoiNetNode) -> Iterator[KoiNetNode]:
        """Yield the subscribers of a node."""
        return iter([target for _, target in self.out_edges(node)])

    def neighbors(self, node: KoiNetNode) -> Iterator[KoiNetNode]:
        """Yield the subscribers of a node."""
        return self.successors(node)

    def predecessors(self, node: KoiNetNode) -> Iterator[KoiNetNode]:
        """Yield the nodes that a node subscribes to."""
        return iter([source for source, _ in self.in_edges(node)])

    def has_node(self, node: KoiNetNode) -> bool:
        """Return whether the node is in the graph."""
        return node in self._nodes or node in self.nodes

    def has_edge(self, source: KoiNetNode, target: KoiNetNode) -> bool:
        """Return whether there is an edge from `source` to `target`."""
        return (source, target) in self._edges

    def number_of_nodes(self) -> int:
        """Return the number of nodes."""
        return len(self.nodes)

    def number_of_edges(self) -> int:
        """Return the number of edges."""
        return len(self._edges)

    def __contains__(self, node: object) -> bool:
        return node in self.nodes

    def __iter__(self) -> Iterator[KoiNetNode]:
        return iter(self.nodes)

    def __len__(self) -> int:
        return len(self.nodes)
