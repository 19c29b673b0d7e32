"""Record the pins of twenty resolves for `test_resolves.py`: `python -m tests.contract.resolves`.

The small indexes are written down with the pins, so that both stay what they were.
"""

from __future__ import annotations

import json

from tests.contract.make_home import HERE
from tests.resolver.indexes import scenario_world
from tests.resolver.random_scenarios import Scenario, scenario
from tests.resolver.search.scenario_requests import request_of

from dpip.resolver.search.result import Impossible

RECORD = HERE / "resolves.json"


def pins(asked: Scenario) -> list[str] | None:
    """Return the pins of a scenario as lines of a lock, or None if it has no solution."""
    outcome = scenario_world(asked).solve(request_of(asked))
    if isinstance(outcome, Impossible):
        return None
    return [
        f"{pin.name}=={pin.version}" + (f" ; {pin.marker}" if pin.marker else "")
        for pin in outcome.pins
    ]


def main() -> None:
    """Write down the first scenarios that take more than two pins, and two without a solution."""
    kept: list[dict[str, object]] = []
    failed = 0
    for number in range(10_000):
        asked = scenario(number, universal=bool(number % 3 == 0))
        found = pins(asked)
        if found is None and failed < 2:
            failed += 1
        elif found is None or len(found) < 4:
            continue
        kept.append({"scenario": asked, "pins": found})
        if len(kept) == 20:
            break
    rows = ",\n".join(json.dumps(each, sort_keys=True) for each in kept)
    RECORD.write_text(f"[\n{rows}\n]\n", "utf-8")


if __name__ == "__main__":
    main()
