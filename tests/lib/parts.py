"""A plugin that splits the selected tests into parts of about the same cost: `--part=2/5`.

A file of tests stays whole, so that its fixtures are made once. `part_costs.json` has the seconds
that the full level has spent in each file. `python -m tests.lib.parts FILE ...` updates that table
from the files that `--costs` has written.
"""

from __future__ import annotations

import json
import sys
from collections import Counter, defaultdict
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

TABLE = Path(__file__).with_name("part_costs.json")
DEFAULT_SECONDS = 5
"""The guess for each case of a file that is not in the table."""


def split(cases: Mapping[str, int], recorded: Mapping[str, int], count: int) -> list[set[str]]:
    """Return the files of each of `count` parts, given the cases and the seconds of each file."""
    seconds = {file: recorded.get(file, cases[file] * DEFAULT_SECONDS) for file in cases}
    parts: list[set[str]] = [set() for _ in range(count)]
    for file in sorted(seconds, key=lambda file: (-seconds[file], file)):
        cheapest = min(parts, key=lambda part: sum(seconds[member] for member in part))
        cheapest.add(file)
    return parts


def _file_of(test: str) -> str:
    return test.partition("::")[0]


def _part(text: str) -> tuple[int, int]:
    number, count = map(int, text.split("/"))
    if not 1 <= number <= count:
        raise ValueError(text)
    return number, count


def pytest_addoption(parser: pytest.Parser) -> None:
    """Declare `--part`."""
    parser.addoption("--part", type=_part, metavar="N/COUNT", help="run one part of the tests")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Keep one part. This comes before `--pairs`, so that the parts do not depend on the seed."""
    if config.getoption("part") is None:
        return
    number, count = config.getoption("part")
    cases = Counter(_file_of(item.nodeid) for item in items)
    files = split(cases, json.loads(TABLE.read_bytes()), count)[number - 1]
    config.hook.pytest_deselected(
        items=[item for item in items if _file_of(item.nodeid) not in files]
    )
    items[:] = [item for item in items if _file_of(item.nodeid) in files]


def record(runs: Iterable[Path], table: Path) -> None:
    """Update a table from the costs of some runs. The latest run of a file counts."""
    recorded = json.loads(table.read_bytes())
    for run in sorted(runs, key=lambda path: path.stat().st_mtime_ns):
        seconds = defaultdict[str, float](float)
        for cost in map(json.loads, run.read_text("utf-8").splitlines()):
            seconds[_file_of(cost["test"])] += cost["seconds"]
        recorded |= {file: round(total) for file, total in seconds.items()}
    existing = {file: total for file, total in recorded.items() if Path(file).exists()}
    table.write_text(json.dumps(existing, indent=2, sort_keys=True) + "\n", "utf-8")


if __name__ == "__main__":
    record(map(Path, sys.argv[1:]), TABLE)
