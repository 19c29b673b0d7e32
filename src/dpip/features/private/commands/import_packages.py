"""`dpip private import`: copy the packages of another index into this home."""

from __future__ import annotations

import asyncio
import sys
from contextlib import aclosing, nullcontext
from dataclasses import asdict
from typing import TYPE_CHECKING, TypeVar

from dpip.base.errors import NotRunning
from dpip.base.units import counted, format_size
from dpip.cache.configured import ConfiguredIndex
from dpip.cli.output import Progress, print_result
from dpip.cli.text import printable
from dpip.client.node import changes, on_demand
from dpip.client.node.link import NodeLink
from dpip.client.node.servers import warn_of_missed_servers
from dpip.features.private.answers import IMPORT_PROJECT, PUBLIC_NAMES
from dpip.features.private.changes import extend_project
from dpip.features.private.commands.extend import require_at_upstream
from dpip.features.private.import_source import ImportSource
from dpip.features.private.importing import PackageImporter, ProjectResult, choose_projects
from dpip.features.private.public_names import (
    NOT_CHECKED,
    NameStatus,
    listed_by,
    status_of,
    ways_on,
)
from dpip.ipc.admin import Admin, AdminStream
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from collections.abc import Collection

    from dpip.features.private.packages import ImportedFile
    from dpip.settings import Settings

T = TypeVar("T")


def run(config: Settings, args: argparse.Namespace) -> int:
    """Import; the exit code is 1 if a project has a problem."""
    with (
        Databases(config.home) as databases,
        nullcontext() if args.dry_run else databases.state.command(),
    ):
        # In this context, so that the report is not lost if the team's database fails at its end.
        exit_code = _report(asyncio.run(_import(config, databases, args)), args)
    if not args.dry_run:
        warn_of_missed_servers(config.home)
    return exit_code


def _report(results: list[ProjectResult], args: argparse.Namespace) -> int:
    for result in results:
        for filename in result.left_out:
            text = f"{filename} is left out: it is not a wheel or sdist of {result.name}"
            sys.stderr.write(f"warning: {printable(text)}\n")
        for filename in result.at_upstream:
            sys.stderr.write(f"warning: {printable(filename)} is left out: upstream has it\n")
        if result.mirrored:
            text = f"left out {_files(result.mirrored)} that devpi only mirrors"
            sys.stderr.write(f"note: {result.name}: {text}\n")
        if result.deleted:
            text = f"left out {_files(result.deleted)} that you have deleted here"
            sys.stderr.write(f"warning: {result.name}: {text}; only an upload undoes that\n")
        for problem in result.problems:
            sys.stderr.write(f"error: {result.name}: {printable(problem)}\n")
    if undated := sum(result.undated for result in results):
        sys.stderr.write(f"warning: {_files(undated)} had no date, and got that of the import\n")
    if unverified := sum(result.unverified for result in results):
        sys.stderr.write(f"warning: {_files(unverified)} had no hash to be verified by\n")
    if not_compared := sum(result.not_compared for result in results):
        text = f"the index has no SHA-256 for {_files(not_compared)} that you have already"
        sys.stderr.write(f"warning: {text}, so its content may differ from yours\n")
    is_complete = not any(result.problems for result in results)
    answer = {"complete": is_complete, "projects": list(map(asdict, results))}
    print_result(answer, *_lines(results, dry_run=args.dry_run), as_json=args.json)
    return 0 if is_complete else 1


async def _import(
    config: Settings, databases: Databases, args: argparse.Namespace
) -> list[ProjectResult]:
    home, user = config.home, changes.user_name()
    async with aclosing(ImportSource(args.source, config)) as source:
        names = await choose_projects(source, args.project)
        if not args.dry_run:
            await asyncio.to_thread(on_demand.ensure_running, config)
        public = await _public_names(config, databases, names)
        skipped = public if args.if_public == "skip" else []

        def accept(name: str, files: list[ImportedFile]) -> list[str]:
            if name in public and args.if_public == "extend":
                if name in databases.routes().names:
                    # It counts as public because of its route, and was not looked up.
                    require_at_upstream(config, name)
                changes.change(home, extend_project, project=name, user=user)
            report = _ask_node(
                config,
                IMPORT_PROJECT,
                name=name,
                files=list(map(asdict, files)),
                source=source.name,
                user=user,
                takes_name=name in public and args.if_public == "take",
            )
            return report["left_out"]

        with Progress("importing files") as progress:
            results = await PackageImporter(source, databases, accept, progress.show).run(
                [name for name in names if name not in skipped], dry_run=args.dry_run
            )
    if moved := [each.name for each in results if each.imported and each.name in public]:
        what = "stand beside" if args.if_public == "extend" else "take the place of"
        sys.stderr.write(f"note: these {what} upstream's projects: {', '.join(moved)}\n")
    # A problem, and not a warning: the name now comes from upstream, where it may be a stranger's.
    problem = "skipped, because upstream has a project of this name; {}; then import again"
    return results + [ProjectResult(n, problems=[problem.format(ways_on(n))]) for n in skipped]


async def _public_names(config: Settings, databases: Databases, names: list[str]) -> list[str]:
    """Return those names that an import would take from upstream. Warns if that is not known."""
    routes = databases.routes()
    public = {name for name in names if status_of(routes, name) is NameStatus.ROUTED_TO_UPSTREAM}
    if not (unknown := [name for name in names if status_of(routes, name) is NameStatus.PUBLIC]):
        return sorted(public)
    listed: Collection[str] | None
    if Admin.find(config.home) is not None:
        # It may have been started with another upstream than that of the settings.
        listed = (await asyncio.to_thread(_ask_node, config, PUBLIC_NAMES, names=unknown))["names"]
    else:
        async with aclosing(ConfiguredIndex(config, offline=config.offline)) as upstream:
            listed = await listed_by(upstream, unknown)
    if listed is None:
        sys.stderr.write(f"warning: {NOT_CHECKED}; `dpip private give-back` undoes that\n")
    return sorted(public.union(listed or ()))


def _ask_node(config: Settings, operation: AdminStream[T], /, **arguments: object) -> T:
    """Return the one report of an operation that may take long. Raises NotRunning."""
    reports = NodeLink(config).admin.ask(lambda admin: list(admin.stream(operation, **arguments)))
    if not reports:
        raise NotRunning("the node has stopped", hint="run the import again")
    return reports[0]


def _lines(results: list[ProjectResult], *, dry_run: bool) -> list[str]:
    lines = [f"{each.name}: {_files(len(each.imported))}" for each in results if each.imported]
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
