"""The request to the solver that a random scenario describes."""

from __future__ import annotations

from tests.resolver import indexes
from tests.resolver.random_scenarios import Scenario

from dpip.resolver.markers import environment as targets
from dpip.resolver.search.request import ALL, FormatControl, ReleaseControl, ResolveRequest


def request_of(asked: Scenario, *, constraints: tuple[str, ...] = ()) -> ResolveRequest:
    options = asked["resolver_options"]
    python, platform = options.get("python", "3.12"), options.get("python_platform", "linux")
    return ResolveRequest(
        indexes.given(*asked["root"]["requires"]),
        targets.target(python, platform),
        constraints=indexes.given(*asked["constraints"], *constraints),
        resolution=options.get("resolution", "highest"),
        releases=ReleaseControl(frozenset([ALL] if options.get("prereleases") else [])),
        formats=FormatControl(
            frozenset(options.get("no_binary", ())), frozenset(options.get("no_build", ()))
        ),
        universal=options.get("universal", False),
        requires_python=f">={python}" if options.get("universal") else "",
    )
