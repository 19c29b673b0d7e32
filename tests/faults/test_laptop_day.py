"""Wherever the laptop is, a tool works after `dpip setup` if it works without dpip."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.faults.laptop_day import AT_PORTAL, DEAD, TOOLS, laptop_day
from tests.lib.namespaces import is_supported
from tests.lib.programs import absent
from tests.lib.timeouts import expiring

pytestmark = [pytest.mark.process, pytest.mark.full, pytest.mark.timeout(900)]
WITHOUT_PYPI = {"a portal", "a train, for what is stored", "a train"}


@pytest.mark.parametrize("tool", TOOLS)
def test_a_laptops_day(tmp_path: Path, tool: str) -> None:
    if not is_supported():
        absent("network namespaces", "they need root, and .ci/peers/iproute2")
    # The node would wait for ever on a dead connection, so only a new one can help it.
    variables = expiring(silent_connection=2, outage=0, confirmed_page=0)
    variables["DPIP_UPSTREAM_TIMEOUT"] = "3600"
    with laptop_day(tmp_path, tool, variables) as day:
        steps = {step.name: step for step in day.steps()}

    for step in steps.values():
        if step.name in WITHOUT_PYPI:
            assert step.plain.installed is None, step
        else:
            assert step.with_dpip.installed == step.plain.installed == step.wanted, step
    [advice] = day.advice.splitlines()
    assert advice.startswith("dpip: The node cannot reach its proxy ")
    assert day.shell_notes == dict.fromkeys(steps, "")
    runs = {name: step.with_dpip for name, step in steps.items()}
    # After a sleep, no old connection is even tried.
    assert runs["a sleep"].events[DEAD] == 0
    # After the first silence, no other host's old connection is. uv asks for two pages at once.
    assert 1 <= runs["a VPN"].events[DEAD] <= 2
    assert runs["a portal"].installed is None
    assert runs["a portal"].events[AT_PORTAL] > 0
    assert runs["signed in"].events[AT_PORTAL] == 0
    stored = steps["a train, for what is stored"]
    assert stored.with_dpip.installed == stored.wanted
    assert runs["a train"].installed is None
    if tool == "uv":
        assert "cannot be trusted" in runs["a portal"].output
        assert "424 not available offline" in runs["a train"].output
        assert "retries" not in runs["a portal"].output + runs["a train"].output
