"""Time the commands of an ordinary day, and print a table. Options take lists with commas."""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import shutil
import sys
import tempfile
import venv
from collections import defaultdict
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from benchmarks.day.commands import COMMANDS, PROJECTS, Command, result_in, write_project
from benchmarks.day.machines import (
    FROM_NOTHING,
    INDEXES,
    LIVE,
    PLAIN,
    WAYS,
    Machine,
    Usage,
    index_variables,
)
from benchmarks.runs import add_pip
from benchmarks.servers import free_port

if TYPE_CHECKING:
    from collections.abc import Iterator

NODES = ("new", "warm", "expired")
"""A warm node has served the command before. An expired one has too, but an hour ago."""
CACHES = ("empty", "warm")
COLUMNS = (
    "index", "project", "command", "tool's cache", "way", "node", "plain, s", "share of its time",
    "share of its processor time", "nodes' processor, s", "requests", "result",
)  # fmt: skip


class Row(NamedTuple):
    index: str
    project: str
    command: str
    cache: str
    way: str
    node: str

    @property
    def is_possible(self) -> bool:
        command = COMMANDS[self.command]
        if self.way in FROM_NOTHING:
            # The node of a job is its server.
            has_such_node = self.way == "job" or self.node == "new"
            return has_such_node and self.cache == "empty" and not command.is_repeated
        if command.plain:
            return self.way in {"run", "member"}
        return not (command.needs_dpip_run and self.way == "setup")

    @property
    def setting(self) -> tuple[str, bool]:
        """The index, and whether its pages have expired."""
        return self.index, self.node == "expired"


_NEAR = "no validators"
SHORT = (
    Row(_NEAR, "large", "uv lock", "empty", "setup", "new"),
    Row(_NEAR, "large", "uv lock", "empty", "setup", "warm"),
    Row(_NEAR, "large", "uv lock", "empty", "member", "warm"),
    Row(_NEAR, "large", "uv lock", "empty", "run", "warm"),
    Row(_NEAR, "large", "uv lock", "empty", "first run", "new"),
    Row(_NEAR, "large", "uv pip compile", "empty", "setup", "warm"),
    Row(_NEAR, "large", "uv pip compile", "empty", "run", "warm"),
    Row(_NEAR, "large", "uv sync", "empty", "setup", "warm"),
    Row(_NEAR, "large", "uv sync", "empty", "run", "warm"),
    Row(_NEAR, "pandas", "uv pip install --compile-bytecode", "warm", "run", "warm"),
    Row(_NEAR, "pandas", "dpip install --no-compile", "empty", "first run", "new"),
    Row("like PyPI", "large", "uv lock", "empty", "setup", "warm"),
    Row("like PyPI", "small", "uv sync", "empty", "job", "warm"),
)


class Measurement(NamedTuple):
    usage: Usage
    result: frozenset[str]


class Day:
    """Measures rows for one index, and keeps the machines, locks and caches that they share."""

    def __init__(self, index: dict[str, str], stack: contextlib.ExitStack) -> None:
        self._index = index
        self._folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        self._ports = {way: (free_port(), free_port()) for way in (PLAIN, *WAYS)}
        self._machines: dict[str, Machine] = {}
        self._served: dict[str, set[tuple[str, str]]] = defaultdict(set)
        """By way, the projects and commands that its machine has run with an empty cache."""
        stack.callback(self._close)

    def measure(self, row: Row) -> Measurement:
        """Bring about the situation of a row, and run its command."""
        command = COMMANDS[row.command]
        warm_cache = self._folder / f"cache of {row.way}, {row.project}, {row.command}"
        lacks_cache = row.cache == "warm" and not warm_cache.exists()
        is_new = row.node == "new" or row.way == PLAIN
        if lacks_cache or not (is_new or (row.project, row.command) in self._served[row.way]):
            shutil.rmtree(warm_cache, ignore_errors=True)
            self._run(row, command, self._project(row), warm_cache)
            self._served[row.way].add((row.project, row.command))
        folder = self._project(row)
        if command.is_repeated:
            self._run(row, command, folder, warm_cache, keeps_folder=True)
        if row.node == "new":
            self._replace_machine(row.way)
        elif row.node == "expired":
            self._machine(row.way).expire_pages()
        if row.cache == "warm":
            return self._run(row, command, folder, warm_cache)
        with tempfile.TemporaryDirectory(dir=self._folder) as empty:
            measured = self._run(row, command, folder, Path(empty))
        if not command.is_repeated:
            self._served[row.way].add((row.project, row.command))
        return measured

    def _run(
        self, row: Row, command: Command, folder: Path, cache: Path, *, keeps_folder: bool = False
    ) -> Measurement:
        measured = Measurement(
            self._machine(row.way).run(command, folder, cache), result_in(folder)
        )
        if not keeps_folder:
            shutil.rmtree(folder)
        return measured

    def _project(self, row: Row) -> Path:
        """Return a new folder with the project, its lock file if needed, and an environment."""
        command, folder = COMMANDS[row.command], self._folder / "project"
        # Only a server's URL gets into lock files.
        machine = self._machine(row.way if row.way == "server" else PLAIN)
        original = self._folder / f"{row.project} for {machine.way}, after {command.lock}"
        if not original.exists():
            venv.create(original / ".venv", symlinks=True)
            write_project(original, row.project, machine.index_url)
            if command.lock:
                machine.run(Command(command.lock), original, self._folder / "cache of locks")
            shutil.rmtree(original / ".venv")
        shutil.copytree(original, folder)
        venv.create(folder / ".venv", symlinks=True)
        if command.plain or " -m pip " in command.line:
            add_pip(folder / ".venv")
        return folder

    def _machine(self, way: str) -> Machine:
        if way not in self._machines:
            self._machines[way] = Machine(way, self._index, self._ports[way])
            self._machines[way].set_up()
        return self._machines[way]

    def _replace_machine(self, way: str) -> None:
        if way in self._machines:
            self._machines.pop(way).close()
        self._served[way].clear()

    def _close(self) -> None:
        for way in list(self._machines):
            self._replace_machine(way)


def lines(day: Day, rows: list[Row], rounds: int) -> Iterator[str]:
    """Yield the lines for rows with the same plain command, which takes turns with them."""
    plain = rows[0]._replace(way=PLAIN, node="warm")
    # This records what the index lacks, and has it encode its pages.
    day.measure(plain._replace(cache="empty"))
    measured: dict[Row, list[Measurement]] = defaultdict(list)
    for _, row in itertools.product(range(rounds), (plain, *rows)):
        measured[row].append(day.measure(row))
        print(*row, measured[row][-1].usage, sep=", ", file=sys.stderr)
    of_plain = _medians(measured[plain])
    for row in rows:
        usage = _medians(measured[row])
        cells = (
            *row._replace(command=f"`{row.command}`"),
            f"{of_plain.seconds:.2f}",
            f"{usage.seconds / of_plain.seconds:.2f}",
            f"{usage.processor / of_plain.processor:.2f}",
            f"{usage.of_nodes:.2f}",
            f"{usage.requests:.0f}",
            _verdict(row, measured[row], measured[plain][0].result),
        )
        yield f"| {' | '.join(cells)} |"


def _medians(measured: list[Measurement]) -> Usage:
    return Usage._make(map(median, zip(*(one.usage for one in measured), strict=True)))


def _verdict(row: Row, measured: list[Measurement], expected: frozenset[str]) -> str:
    # A tool with a warm cache, or with nothing to do, may rightly ask nobody.
    must_ask = row.cache == "empty" and not COMMANDS[row.command].is_repeated
    if must_ask and not all(one.usage.requests for one in measured):
        return "BYPASSED"
    return "same" if all(one.result == expected for one in measured) else "DIFFERS"


def chosen_rows() -> tuple[list[Row], int]:
    """Return the rows that the command line selects, and the number of rounds."""
    choices = {
        "indexes": [*INDEXES],
        "projects": [*PROJECTS],
        "commands": [*COMMANDS],
        "caches": [*CACHES],
        "ways": [*WAYS],
        "nodes": [*NODES],
    }
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--short", action="store_true", help="select among the README's rows")
    parser.add_argument("--rounds", type=int, default=3)
    for name, values in choices.items():
        parser.add_argument(f"--{name}", default=",".join(values), help="default: %(default)s")
    args = parser.parse_args()
    chosen = [getattr(args, name).split(",") for name in choices]
    for values, known in zip(chosen, choices.values(), strict=True):
        if unknown := set(values) - {*known, LIVE}:
            parser.error(f"unknown: {', '.join(unknown)}")
    rows = [row for row in map(Row._make, itertools.product(*chosen)) if row.is_possible]
    return [row for row in SHORT if row in rows] if args.short else rows, args.rounds


def main() -> int:
    """Print the table. Fails if a command has bypassed its node, or has had another result."""
    rows, rounds = chosen_rows()
    groups: dict[tuple[str, bool], dict[tuple[str, ...], list[Row]]] = defaultdict(dict)
    for row in rows:
        groups[row.setting].setdefault((row.project, row.command, row.cache), []).append(row)
    print(f"| {' | '.join(COLUMNS)} |\n" + "|---" * len(COLUMNS) + "|")
    is_right = True
    for (index, has_expired), by_command in groups.items():
        with contextlib.ExitStack() as stack:
            day = Day(stack.enter_context(index_variables(index, has_expired=has_expired)), stack)
            for group in by_command.values():
                for line in lines(day, group, rounds):
                    print(line, flush=True)
                    is_right &= line.endswith("| same |")
    print(f"\nRounds: {rounds}. Load: {os.getloadavg()[0]:.1f} on {os.cpu_count()} cores.")
    return 0 if is_right else 1


if __name__ == "__main__":
    sys.exit(main())
