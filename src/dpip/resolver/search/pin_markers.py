"""Where each pin of a solution is needed, as an environment marker (PEP 508)."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.resolver.markers.algebra import FALSE, and_, or_
from dpip.resolver.solver.pubgrub import ROOT

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.resolver.markers.algebra import Marker
    from dpip.resolver.search.provider import IndexProvider
    from dpip.resolver.solver.incompatibility import Package, Versions


def pin_markers(
    provider: IndexProvider, decided: Mapping[Package, Versions], environments: Marker
) -> dict[str, Marker]:
    """Return the marker under which each pin of a solution is needed, by name.

    A package is needed where a needed package requires it: follow the requirements from the
    root until no marker grows. That ends even if requirements form a cycle, because markers only
    grow, and finitely many can be made from those in the requirements.
    """
    needed: dict[int, Marker] = dict.fromkeys(decided, FALSE)
    needed[ROOT] = environments
    queue = [ROOT]
    while queue:
        package = queue.pop()
        for edge, marker in provider.links(package, decided[package]):
            wider = or_(needed[edge], and_(needed[package], marker))
            # Equivalent markers are the same object.
            if wider is not needed[edge]:
                needed[edge] = wider
                queue.append(edge)
    # An extra has no pin. It links to its project, which therefore has its marker too.
    keys = provider.keys
    return {keys[each].name: where for each, where in needed.items() if not keys[each].extra}
