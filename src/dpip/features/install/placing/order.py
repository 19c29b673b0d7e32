"""The order in which pip installs packages. If two of them have the same file, the later one wins.

pip takes the leaves off its graph of dependencies, round after round, and installs those of one
round in reverse alphabetical order (`get_topological_weights` in its resolver). The graph has more
nodes than there are packages: `lamp[red]` is a node that depends on `lamp`, and Python is a node
that each package with a Requires-Python depends on.

For example, if `desk` requires `bulb` and `lamp`, the order is `lamp`, `bulb`, `desk`. But if only
`lamp` has a Requires-Python, it becomes a leaf one round later: `bulb`, `lamp`, `desk`.

A package that is part of a cycle, or depends on one, never becomes a leaf. Such packages come last,
in an order that differs between versions of pip.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dpip.resolver.installing import applies

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping, Sequence

    from dpip.resolver.installing import PipChoice
    from dpip.resolver.search.facts import Requirement

_Node = tuple[str, frozenset[str]]
"""A project and some of its extras."""
_PYTHON: _Node = ("<Python>", frozenset())


class InstallationOrder(NamedTuple):
    """The names of the projects that are to be installed."""

    certain: list[str]
    """pip installs these first, in this order."""
    uncertain: list[str]
    """pip installs these last, in an unknown order, because of a cycle."""


def installation_order(
    choices: Sequence[PipChoice], new: Collection[str], markers: Mapping[str, str]
) -> InstallationOrder:
    """Return the order in which pip installs the projects whose names are in `new`.

    `choices` has all resolved projects, including those that are installed already and stay.
    `markers` has the values of the environment markers.
    """
    graph = _graph(choices, new, markers)
    certain = []
    while leaves := {node for node, children in graph.items() if not children}:
        names = [name for name, extras in leaves if name in new and not extras]
        certain += sorted(names, reverse=True)
        graph = {node: children - leaves for node, children in graph.items() if children}
    return InstallationOrder(certain, sorted(set(new).difference(certain)))


def _graph(
    choices: Sequence[PipChoice], new: Collection[str], markers: Mapping[str, str]
) -> dict[_Node, set[_Node]]:
    """Return pip's graph: for each node, the nodes that it depends on."""
    by_name = {choice.metadata.name: choice for choice in choices}
    nodes: set[_Node] = {(name, frozenset()) for name in by_name}
    nodes |= {_node(each) for choice in choices for each in choice.requires}
    graph: dict[_Node, set[_Node]] = {_PYTHON: set()}
    for name, extras in nodes:
        choice = by_name[name]
        provided = extras.intersection(choice.metadata.extras)
        children = {_node(each) for each in choice.requires if applies(each, markers, provided)}
        if extras:
            children.add((name, frozenset()))
        elif name in new and choice.metadata.requires_python:
            children.add(_PYTHON)
        graph[name, extras] = children
    return graph


def _node(requirement: Requirement) -> _Node:
    return requirement.name, frozenset(requirement.extras)
