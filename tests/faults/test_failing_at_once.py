"""What is not stored, during an outage and just after it."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urljoin

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import LocalNode, node
from tests.lib.programs import require
from tests.lib.timeouts import expiring
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process
UV, POETRY = "uv/0.14.1", "poetry/2.5.4"
PROJECT = """
[project]
name = "shed"
version = "1"
requires-python = ">=3.11"
dependencies = ["lamp"]
[[tool.uv.index]]
url = "{first}"
[[tool.uv.index]]
url = "{second}"
default = true
[[tool.poetry.source]]
name = "first"
url = "{first}"
[[tool.poetry.source]]
name = "second"
url = "{second}"
"""


@pytest.fixture
def running(tmp_path: Path, index: FixtureIndex) -> Iterator[LocalNode]:
    """A node that takes the second failure for an outage, and finds nothing out by itself."""
    index.add("lamp", wheel("lamp", "1.0"))
    variables = expiring(outage=0, upstream_check=3600, page_retry=3600)
    variables |= {"DPIP_PUBLIC_SERVICES": "public-packages", "DPIP_SHARE_UPSTREAM": "on"}
    with node(tmp_path / "node", "--index-url", index.url, **variables) as started:
        yield started


def test_only_local_tools_that_stop_get_a_final_status(
    running: LocalNode, index: FixtureIndex
) -> None:
    index.stop()
    assert running.ask("/simple/lamp/", user_agent=UV).status == 503, "it may be over in a moment"
    for agent, status in {UV: 424, POETRY: 424, "pip/26.0": 503, "pdm/2.29": 503}.items():
        assert running.ask("/simple/lamp/", user_agent=agent).status == status
    assert running.ask("/simple/lamp/").status == 503
    assert running.ask("/simple/lamp/", user_agent=UV, x_forwarded_for="192.0.2.7").status == 503


def test_an_index_that_answers_with_errors_is_retried(
    running: LocalNode, index: FixtureIndex
) -> None:
    index.switches.status = 500
    assert [running.ask("/simple/lamp/", user_agent=UV).status for _ in range(3)] == [503] * 3


@pytest.mark.parametrize("tool", ["uv", "poetry"])
def test_a_tool_neither_retries_nor_goes_on_to_its_next_index(
    running: LocalNode, index: FixtureIndex, tmp_path: Path, tool: str
) -> None:
    index.stop()
    running.ask("/simple/desk/")
    machine = Machine.create(tmp_path / "user", POETRY_KEYRING_ENABLED="false")
    machine.create_environment(activate=True)
    with FixtureIndex() as second:
        second.add("lamp", wheel("lamp", "9.0"))
        machine.write({"pyproject.toml": PROJECT.format(first=running.simple, second=second.url)})
        done = machine.call(require(tool), "lock", code=None)
    assert done.returncode != 0
    assert "not available offline" in done.stderr
    assert second.requests == []
    assert b'dpip_errors_total{error="upstream-unavailable"} 2.0' in running.ask("/metrics").body


def test_uv_fails_at_once_under_dpip_run_too(machine: Machine, index: FixtureIndex) -> None:
    machine.environ |= expiring(outage=0) | {"UV_DEFAULT_INDEX": index.url}
    index.stop()
    install = ("run", "--", require("uv"), "pip", "install", "lamp")
    machine.dpip(*install, code=2)
    said = machine.dpip(*install, code=2).stderr
    assert "424 not available offline" in said
    assert "retries" not in said


def test_the_first_request_after_an_outage_succeeds(
    running: LocalNode, index: FixtureIndex
) -> None:
    index.add("desk", wheel("desk", "1.0"))
    [file] = running.ask("/simple/desk/").json()["files"]
    for path in (urljoin("/simple/desk/", file["url"]), "/simple/lamp/"):
        index.switches.hangs_up = True
        assert all(running.ask(path, user_agent=UV).status > 400 for _ in range(2))
        index.switches.hangs_up = False
        assert running.ask(path, user_agent=UV).status == 200
