"""A plugin that ends a run with what its tests have cost: the slowest tests and folders.

Elapsed time depends on what else the machine does. Processor time and the number of processes
hardly do, so use those to judge a change. A shared fixture counts for the first test that needs it.
`--costs FILE` keeps the cost of every test.
"""

from __future__ import annotations

import json
import os
import sys
import time
from collections import defaultdict
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, Any, NamedTuple

import pytest
from tests.lib import warm_start

if TYPE_CHECKING:
    from collections.abc import Generator, Iterable, Iterator, Mapping

ROWS = 10
_SHORTEST_RUN = 30
"""Seconds. A run that is over sooner gets no report, which would push its failures out of sight."""

_started_processes = 0


class Cost(NamedTuple):
    """What some work has taken."""

    seconds: float
    processor_seconds: float
    """Also those of children and forks that have ended, but not of a node that is detached."""
    processes: int
    """Those that this process has started itself, without their own children."""

    def since(self, before: Cost) -> Cost:
        """Return the cost between an earlier result of `so_far` and this one."""
        return Cost._make(now - then for now, then in zip(self, before, strict=True))


def _count_processes(event: str, _: tuple[Any, ...]) -> None:
    global _started_processes
    if event in {"subprocess.Popen", "os.fork", "os.forkpty"}:
        _started_processes += 1


sys.addaudithook(_count_processes)


def so_far() -> Cost:
    """Return the running totals of this process."""
    processor = sum(os.times()[:4]) + warm_start.processor_seconds()
    return Cost(time.monotonic(), processor, _started_processes)


def _total(costs: Iterable[Cost]) -> Cost:
    """Return the sum of some costs."""
    return Cost._make(map(sum, zip(Cost(0, 0, 0), *costs, strict=True)))


def _table(title: str, groups: Mapping[str, list[Cost]]) -> Iterator[str]:
    """Yield the lines of a table with the slowest groups, and with the sum of all."""
    slowest = sorted(groups.items(), key=lambda group: _total(group[1]), reverse=True)[:ROWS]
    everything = [cost for costs in groups.values() for cost in costs]
    yield f"seconds  processor  processes  cases  {title}"
    for name, costs in (*slowest, ("in all", everything)):
        seconds, processor, processes = _total(costs)
        yield f"{seconds:7.1f}  {processor:9.1f}  {processes:9}  {len(costs):5}  {name}"


def _record(costs: Mapping[str, Cost], path: Path) -> None:
    """Add a line for each test to a file, which may have those of other runs."""
    path.parent.mkdir(parents=True, exist_ok=True)
    with path.open("a", encoding="utf-8") as file:
        for case, cost in sorted(costs.items()):
            file.write(json.dumps({"test": case, **cost._asdict()}) + "\n")


_BEFORE = pytest.StashKey[Cost]()


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare `--costs`."""
    parser.addoption("--costs", type=Path, metavar="FILE", help="add each test's cost to a file")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """Note the totals before a test's fixtures."""
    item.stash[_BEFORE] = so_far()


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, Any]:
    """Put a test's cost into its last report, which a worker sends to the main process."""
    report = yield
    if report.when == "teardown" and _BEFORE in item.stash:
        report.cost = tuple(so_far().since(item.stash[_BEFORE]))
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the tables. The cases of a parametrized test are added up."""
    if hasattr(terminalreporter.config, "workerinput"):
        return  # The main process gets the reports of all workers.
    tests, folders = defaultdict(list), defaultdict(list)
    reports = (report for of_outcome in terminalreporter.stats.values() for report in of_outcome)
    costs = {report.nodeid: Cost(*report.cost) for report in reports if hasattr(report, "cost")}
    if path := terminalreporter.config.getoption("costs"):
        _record(costs, path)
    for case, cost in costs.items():
        tests[case.partition("[")[0]].append(cost)
        folders[str(PurePosixPath(case.partition("::")[0]).parent)].append(cost)
    if _total(map(_total, tests.values())).seconds < _SHORTEST_RUN:
        return
    terminalreporter.section("costs")
    for line in (*_table("slowest tests", tests), "", *_table("slowest folders", folders)):
        terminalreporter.write_line(line)
