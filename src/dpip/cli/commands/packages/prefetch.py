"""`dpip prefetch`: fetch what projects need to be installed offline.

Exit code 1 means that a project cannot be installed offline.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.cli.arguments import add_home, add_json, add_targets
from dpip.cli.output import Progress, print_result
from dpip.client import control, prefetch, projects
from dpip.errors import UsageError

if TYPE_CHECKING:
    import argparse

    from dpip.client.prefetch import PrefetchResult
    from dpip.client.projects import InstallTask
    from dpip.settings import Settings


MAX_LINES = 5
"""Number of missing packages that are printed for each project."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    add = parser.add_argument
    add(
        "places",
        nargs="*",
        metavar="FOLDER",
        type=Path,
        default=[Path()],
        help="Folders with projects, or lock and requirements files (default: this folder)",
    )
    add_targets(add)
    add(
        "--installed",
        action="store_true",
        help="Also fetch what the active environment and those in FOLDER have installed",
    )
    mode = parser.add_mutually_exclusive_group().add_argument
    mode("--check", action="store_true", help="Download nothing, and say what is missing")
    mode("--dry-run", action="store_true", help="Download nothing, and say how much there is to do")
    add("-q", "--quiet", action="store_true", help="Hide progress")
    add_home(parser)
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Fetch what is missing; returns 1 if a project cannot be installed offline."""
    loaded = settings.load()
    tasks = projects.read(args.places, args.python, args.platform, installed=args.installed)
    if not tasks:
        raise UsageError(
            "no lock file, requirements file or pyproject.toml found",
            hint="name the folders with your projects",
        )
    fetched = prefetch.PrefetchResult() if args.check else _fetch(tasks, loaded, args)
    missing = fetched.problems
    if not args.dry_run:
        # The reason why a file could not be fetched says more than its absence.
        now = prefetch.check(tasks, loaded.home)
        known = fetched.problems or now
        missing = [still and (reasons or still) for reasons, still in zip(known, now, strict=True)]
    size = sum(file.size or 0 for file in fetched.files)
    answer = {
        "files": [file.filename for file in fetched.files],
        "bytes": size,
        "imported": fetched.imported,
        "projects": [
            {
                "folder": str(task.project.folder),
                "files": [path.name for path in task.project.files],
                "python": task.target.python,
                "missing": lacks,
            }
            for task, lacks in zip(tasks, missing, strict=True)
        ],
    }
    lines = [
        _printable(f"{task.project}: {each}")
        for task, lacks in zip(tasks, missing, strict=True)
        for each in _shortened(lacks)
    ]
    if not args.check:
        verb = "to download" if args.dry_run else "downloaded"
        more = f", and took {len(fetched.imported)} from pip's cache" if fetched.imported else ""
        lines.append(f"{verb}: {len(fetched.files)} files, {size / 1e6:.1f} MB{more}")
    ready = missing.count([])
    if not args.dry_run:
        lines.append(f"{ready} of {len(tasks)} projects install offline")
    print_result(answer, *lines, as_json=args.json)
    return int(ready < len(tasks))


def _shortened(lines: list[str]) -> list[str]:
    if len(lines) <= MAX_LINES:
        return lines
    return [*lines[:MAX_LINES], f"and {len(lines) - MAX_LINES} more (--json prints all)"]


def _printable(text: str) -> str:
    """Replace control characters: lock files of strangers must not control the terminal."""
    return "".join(letter if letter.isprintable() else "?" for letter in text)


def _fetch(tasks: list[InstallTask], loaded: Settings, args: argparse.Namespace) -> PrefetchResult:
    node = control.ensure_running(loaded)
    if control.health(node.url).get("offline"):
        raise UsageError(
            "the node works offline, so it downloads nothing",
            hint="run `dpip node stop`, or use --check",
        )
    reading = Progress("resolving", quiet=args.quiet)
    loading = Progress("downloading", unit="MB", quiet=args.quiet)
    client = prefetch.PrefetchClient(loaded.home, node.url, reading.show, loading.show)
    try:
        return prefetch.prefetch(
            tasks, client, with_extra=loaded.cache_extra_indexes, dry_run=args.dry_run
        )
    finally:
        client.close()
        reading.clear()
        loading.clear()
