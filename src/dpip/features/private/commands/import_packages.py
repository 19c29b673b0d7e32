"""`dpip private import`: copy the packages of another index or a folder into this home."""

from __future__ import annotations

import asyncio
import sys
from dataclasses import asdict
from typing import TYPE_CHECKING

from dpip.base.errors import NotRunning
from dpip.base.units import counted, format_size
from dpip.cli.output import Progress, print_result
from dpip.cli.text import printable
from dpip.client import changes, control
from dpip.client.ipc.admin import Admin
from dpip.features.private.changes import yank_upload
from dpip.features.private.import_sources import open_source
from dpip.features.private.importing import (
    ImportTarget,
    PackageImporter,
    choose_projects,
    import_lock,
)
from dpip.features.private.packages import PrivatePackages
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse

    from dpip.features.private.importing import ProjectResult
    from dpip.features.private.packages import ImportedFile
    from dpip.settings import Settings


def run(config: Settings, args: argparse.Namespace) -> int:
    """Import; the exit code is 1 if a project has a problem."""
    with Databases(config.home) as databases, import_lock(databases.home):
        results = asyncio.run(_import(config, databases, args))
    for result in results:
        for filename in result.left_out:
            text = f"{filename} is left out: it is not a wheel or sdist of {result.name}"
            sys.stderr.write(f"warning: {printable(text)}\n")
        for problem in result.problems:
            sys.stderr.write(f"error: {result.name}: {printable(problem)}\n")
    if undated := sum(result.undated for result in results):
        sys.stderr.write(f"warning: {_files(undated)} had no date, and got that of the import\n")
    if unverified := sum(result.unverified for result in results):
        sys.stderr.write(f"warning: {_files(unverified)} had no hash to be verified by\n")
    is_complete = not any(result.problems for result in results)
    answer = {"complete": is_complete, "projects": list(map(asdict, results))}
    print_result(answer, *_lines(results, dry_run=args.dry_run), as_json=args.json)
    return 0 if is_complete else 1


async def _import(
    config: Settings, databases: Databases, args: argparse.Namespace
) -> list[ProjectResult]:
    home, user = config.home, changes.user_name()
    async with open_source(args.source, config) as source:
        names = await choose_projects(source, args.project)
        if not args.dry_run:
            await asyncio.to_thread(control.ensure_running, config)

        def accept(name: str, files: list[ImportedFile]) -> None:
            described = list(map(asdict, files))
            reports = Admin(home, control.running(home)).stream(
                "import_project", name=name, files=described, source=source.name, user=user
            )
            if not list(reports):
                raise NotRunning("the node has stopped", hint="run the import again")

        def yank(filename: str, reason: str) -> None:
            changes.change(home, yank_upload, filename=filename, reason=reason, user=user)

        scratch = databases.home.partial_downloads.absolute()
        target = ImportTarget(
            PrivatePackages(databases.state), scratch, config.max_file_size, accept, yank
        )
        with Progress("importing files") as progress:
            return await PackageImporter(source, target, progress.show).run(
                names, dry_run=args.dry_run
            )


def _lines(results: list[ProjectResult], *, dry_run: bool) -> list[str]:
    lines = [
        f"{result.name}: {_files(len(result.imported))}"
        + (f", {len(result.yanked)} yanked since the last import" if result.yanked else "")
        for result in results
        if result.imported or result.yanked
    ]
    count = _files(sum(len(result.imported) for result in results))
    size = sum(result.bytes for result in results)
    summary = f"Would import {count}" if dry_run else f"Imported {count} ({format_size(size)})"
    if present := sum(result.present for result in results):
        summary += f"; {present:,} already here"
    if failed := sum(bool(result.problems) for result in results):
        summary += f"; problems with {failed:,} of {counted(len(results), 'project')}"
    return [*lines, summary]


def _files(count: int) -> str:
    return counted(count, "file")
