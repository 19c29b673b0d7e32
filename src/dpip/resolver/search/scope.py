"""Where a solution holds, besides the Python and platform that it was made for.

A solution stays right as long as every marker that the solver met has the same result, and every
Requires-Python admits the version. Most markers are decided by few variables: on Linux,
`sys_platform == "win32" and platform_machine == "x86"` is false because of the first alone. The
values of these deciding variables are what a packed executable compares at its first start. Python
versions are tried one by one, because they are few.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.packages.requires_python import RequiresPython
from dpip.resolver.markers import parser
from dpip.resolver.search.facts import DirectReference

if TYPE_CHECKING:
    from collections.abc import Mapping

    from dpip.resolver.search.facts import Facts
    from dpip.resolver.search.request import ResolveRequest
    from dpip.resolver.search.result import Solution

    Decision = tuple[bool, frozenset[str]]

PythonVersion = tuple[int, int, int]
VOLATILE = frozenset({"platform_release", "platform_version"})
"""Variables that differ between machines of one platform."""


def dotted(version: tuple[int, ...]) -> str:
    """Return a version as text, such as "3.12" for `(3, 12)`."""
    return ".".join(map(str, version))


class SolutionScope:
    """The conditions under which the solution of a request for one environment is right.

    `facts` are those of that run, which have the sources of direct references.
    """

    def __init__(self, request: ResolveRequest, solution: Solution, facts: Facts) -> None:
        given = (*request.requirements, *request.constraints, *request.overrides)
        markers = {(each.requirement.marker, "") for each in given}
        markers |= {(source.marker, "") for source in request.sources}
        for pin in solution.pins:
            strings = [requirement.marker for requirement in pin.record.requires]
            if pin.url and isinstance(project := facts.direct(pin.url), DirectReference):
                strings += [source.marker for source in project.sources]
            markers |= {(text, extra) for text in strings for extra in ("", *pin.extras)}
        self._markers = [(parser.parse(text), extra) for text, extra in markers if text]
        self._target = request.target.variables
        self._decisions = self._decide(self._target)
        self._bounds = {
            bounds: f"{pin.name} {pin.version}"
            for pin in solution.pins
            for bounds in (pin.file.requires_python, pin.record.requires_python)
            if bounds and not request.ignore_requires_python
        }

    @property
    def variables(self) -> dict[str, str]:
        """The marker variables that must have the target's values, apart from versions."""
        return {name: self._target[name] for _, names in self._decisions for name in names}

    def holds_for(self, version: PythonVersion) -> bool:
        """Return whether the solution is right for another Python. Upper bounds are ignored."""
        full = dotted(version)
        changed = dict.fromkeys(parser.VERSIONS, full) | {"python_version": dotted(version[:2])}
        return (
            all(RequiresPython.parse(bounds).admits(full) for bounds in self._bounds)
            and self._decide({**self._target, **changed}) == self._decisions
        )

    def upper_bound_against(self, version: PythonVersion) -> str:
        """Return which package declares that a Python is too new for it, or ""."""
        for bounds, release in self._bounds.items():
            pythons = RequiresPython.parse(bounds)
            if pythons.admits(dotted(version)) and not pythons.admits_as_pip(dotted(version)):
                return f"{release} requires Python {bounds}"
        return ""

    def _decide(self, variables: Mapping[str, str]) -> list[Decision]:
        return [decide(node, variables, extra) for node, extra in self._markers]


def decide(node: parser.Node, variables: Mapping[str, str], extra: str) -> Decision:
    """Return the result of a marker, and the fewest variables that determine it.

    Versions of Python and extras are not counted.
    """
    if isinstance(node, parser.Comparison):
        counts = node.variable in variables and node.variable not in parser.VERSIONS
        return parser.evaluate(node, variables, extra), frozenset([node.variable] if counts else [])
    parts = [decide(part, variables, extra) for part in node.parts]
    decisive = isinstance(node, parser.Or)
    enough = [names for result, names in parts if result is decisive]
    if enough:
        return decisive, min(enough, key=lambda names: (len(names & VOLATILE), len(names)))
    return not decisive, frozenset().union(*(names for _, names in parts))
