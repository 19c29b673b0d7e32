"""Prints a table: see `__init__.py`."""

from __future__ import annotations

import argparse
from pathlib import Path
from typing import TYPE_CHECKING

from benchmarks import growth
from benchmarks.growth import busy, distant, large_project
from benchmarks.growth.jobs import CONSTANT, PREPARE, STORIES, Row, run_story, wanted_rows
from benchmarks.growth.site import Cost, Site, new_site
from tests.lib import programs
from tests.lib.isolation import isolate

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

SIZES = (500, 5000)
NOISE = 0.05
"""Seconds by which a row may grow and still count as constant."""


def measure(site: Site, texts: Sequence[str]) -> Iterator[tuple[Row, Cost]]:
    """Run each story up to its last row that contains one of `texts`; without any, run all."""
    PREPARE(site)
    for story in STORIES:
        site.hold_node()
        steps = list(story(site)) if callable(story) else story
        if wanted := wanted_rows(steps, texts):
            last = steps.index(wanted[-1]) + 1 if texts else None
            yield from run_story(site, steps[:last], wanted)


def line(row: Row, small: Cost, large: Cost, factor: float) -> str:
    """Return a row of the table. A time that grows faster than its job is bold."""
    allowed = small.seconds * (1.5 if row.needs == CONSTANT else 1.5 * factor) + NOISE
    times = f"{large.seconds / small.seconds:.1f}"
    cells = [
        row.label,
        row.needs,
        *(
            f"{each.seconds:.3f}" if each.seconds < 0.1 else f"{each.seconds:.2f}"
            for each in (small, large)
        ),
        f"**{times}**" if large.seconds > allowed else times,
        _memory(small.command_memory, large.command_memory),
        _memory(small.node_memory, large.node_memory),
    ]
    return f"| {' | '.join(cells)} |"


def _memory(small: float, large: float) -> str:
    return f"{small:.0f} → {large:.0f}" if small and large else ""


def print_growth(sizes: Sequence[int], kept: Path, texts: Sequence[str]) -> None:
    columns = []
    for size in sizes:
        with new_site(size, kept) as site:
            columns.append(list(measure(site, texts)))
    print(f"| what | the job needs | s, {sizes[0]:,} projects | s, {sizes[1]:,} | growth |", end="")
    print(" command, MiB | node, MiB |\n|---|---|---|---|---|---|---|")
    for (row, small), (_, large) in zip(*columns, strict=True):
        print(line(row, small, large, sizes[1] / sizes[0]))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=growth.__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("texts", nargs="*", metavar="TEXT", help="only rows that contain one")
    parts = ["growth", "busy", "distant", "project"]
    parser.add_argument("--part", choices=parts, default="growth")
    parser.add_argument(
        "--sizes", type=int, nargs="+", metavar="PROJECTS", help="two; any number for `project`"
    )
    parser.add_argument("--homes", type=Path, default=programs.bench_data_folder() / "homes")
    args = parser.parse_args()
    isolate()
    sizes = args.sizes or (large_project.SIZES if args.part == "project" else SIZES)
    if args.part == "project":
        large_project.print_tables(sizes, args.texts)
    elif args.part == "growth":
        print_growth(sizes, args.homes, args.texts)
    elif args.part == "busy":
        with new_site(sizes[-1], args.homes) as site:
            busy.print_table(site, args.texts)
    else:
        distant.print_table()


if __name__ == "__main__":
    main()
