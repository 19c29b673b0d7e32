"""`dpip snapshot create`: fetches what projects need, and writes it as a snapshot."""

from __future__ import annotations

import json
import sys
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base import output
from dpip.base.errors import DpipError, UsageError
from dpip.base.git_sources import is_repository_archive
from dpip.base.units import format_size
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.cache.sharing import UpstreamSharing
from dpip.cli.output import Progress, print_result
from dpip.cli.text import printable
from dpip.features.prefetch import platforms, projects
from dpip.features.prefetch.excluded import task_without
from dpip.features.prefetch.fetch import prefetch
from dpip.features.prefetch.project_tools import tool_of
from dpip.features.prefetch.stored_packages import project_for_hash
from dpip.features.published import kubo
from dpip.features.published.commands import following
from dpip.features.snapshots.common import (
    PrivateInSnapshot,
    coverage_of,
    format_cids,
    is_file,
    mention_repositories,
    named_snapshot,
    names_of,
    print_coverage,
    shortened,
    summary_of,
)
from dpip.features.snapshots.snapshot import SnapshotFile, blocks_of, make_snapshot, write_car
from dpip.home import prepare
from dpip.ipfs import CID
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.simple.routing import DEFAULT_SOURCE, project_of
from dpip.store.archives.content_store import opened, with_file_errors
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Sequence

    from dpip.features.prefetch.projects import InstallTask
    from dpip.settings import Settings
    from dpip.simple.routing import Routes
    from dpip.store.catalog.file_records import FileRecord


class IncompleteSnapshot(DpipError):
    """A snapshot was not made, because a package that the project needs is not available."""

    slug = "incomplete-snapshot"


def create_snapshot(config: Settings, args: argparse.Namespace) -> None:
    """Run the command."""
    prepare(config.home)
    if args.output is None and (args.since or args.include_private):
        option = "--since" if args.since else "--include-private"
        raise UsageError(f"{option} is only for a file", hint="add -o FILE.car")
    known: set[bytes] = set()
    if args.output is not None:
        output.check(args.output)
    if args.since:
        earlier = CID.parse(named_snapshot(args.since).root)
        if is_file(args.since) and args.output.exists() and args.output.samefile(args.since):
            raise UsageError(
                f"-o would overwrite {args.since}, without which the new file cannot be imported",
                hint="write to another file, or leave out --since",
            )
        with opened(config.home) as archives:
            known = blocks_of(ArchiveBlockstore(archives), earlier)
    tasks = projects.read(args.places, args.python, args.platform, all_versions=True)
    public, private = _needed_files(config, tasks, args)
    mention_repositories([*public, *private])
    if is_restricted := UpstreamSharing(config).is_restricted():
        sys.stderr.write(
            "warning: upstream needs credentials, but a node that imports this snapshot shares it\n"
            "hint: run `dpip config set share_upstream off` there first\n"
        )
    with opened(config.home) as archives:
        with Progress("hashing", unit="B", quiet=args.quiet) as progress:
            snapshot = make_snapshot(archives, public, private, progress.show)
        written = None
        if args.output is not None:
            with (
                Progress("writing", unit="B", quiet=args.quiet) as progress,
                with_file_errors(),
                output.OutputFile(args.output, private=bool(private) or is_restricted) as file,
            ):
                written = write_car(snapshot, file, known, progress.show)
    kubo.update_daemon(config, f"the snapshot {snapshot.root} is stored on this node")
    summary = f"Made a snapshot of {summary_of([*public, *private])}"
    summary += f", {len(private)} private" if private else ""
    if written is not None:
        summary += f"; wrote {format_size(written)} to {args.output}"
    elif not args.serve:
        summary += "; it is on this node only, -o FILE.car writes it to a file"
    made_for = sorted(
        {
            f"Python {task.python} on {platforms.platform_name(platforms.system_of(task.target))}"
            for task in tasks
        }
    )
    covers = coverage_of([*public, *private])
    if not args.quiet:
        sys.stderr.write(f"{summary}\nIt is made for {', '.join(made_for)}\n")
        print_coverage(covers)
    answer = {
        "root": str(snapshot.root),
        "private_root": snapshot.private_root and str(snapshot.private_root),
        "files": [file.filename for file in (*public, *private)],
        "bytes": sum(file.size for file in (*public, *private)),
        "written": written,
        "made_for": made_for,
        "covers": covers,
    }
    following.serve(config, args.serve, f"dpip snapshot use {snapshot.root}")
    if args.output is None:
        print_result(answer, str(snapshot.root), as_json=args.json)
    else:
        # The file may be standard output.
        cids = format_cids(snapshot.root, snapshot.private_root)
        output.report(args.output, json.dumps(answer) if args.json else cids)


def _needed_files(
    config: Settings, tasks: list[InstallTask], args: argparse.Namespace
) -> tuple[list[SnapshotFile], list[SnapshotFile]]:
    """Store all files that the projects need; return the public and the private ones."""
    if not tasks:
        raise UsageError(
            f"no requirements found in {', '.join(str(each.absolute()) for each in args.places)}",
            hint="name a lock file, a requirements file, or the folder of a project",
        )
    if args.exclude:
        tasks = [task_without(task, args.exclude) for task in tasks]
        sys.stderr.write(f"warning: left out of the snapshot: {', '.join(args.exclude)}\n")
    records = _fetch(config, tasks, quiet=args.quiet)
    with opened(config.home) as archives, Databases(config.home) as databases:
        has_cutoff = any(task.needs.has_cutoff for task in tasks)
        files = _stored_files(databases, records, with_times=has_cutoff)
        public, private = _by_audience(
            files, databases.routes(), PrivateFiles.of(databases, archives)
        )
    if private and not args.include_private:
        raise PrivateInSnapshot(
            f"the project needs packages that are private, by URL or from another index:"
            f" {names_of(private)}",
            hint="to write them into a file, add -o FILE.car --include-private",
        )
    if not args.quiet:
        _mention_other_hosts(tasks, records)
    return public, private


def _mention_other_hosts(tasks: list[InstallTask], records: list[FileRecord]) -> None:
    """Say what a tool would request from other hosts than the server of the closed network."""
    # Lock files name PyPI even if upstream is a mirror, and a server answers for both.
    elsewhere = {
        record.project or record.filename
        for record in records
        if record.index_url != OWN_INDEX
        and DigestPath.of(record.url) is None
        and not is_repository_archive(record.project, record.filename)
    }
    if elsewhere:
        sys.stderr.write(
            "note: use `dpip install` or `dpip run` for packages from URLs and other indexes; a"
            " client without dpip may not get them:"
            f" {printable(', '.join(shortened(sorted(elsewhere))))}\n"
        )
    for tool in dict.fromkeys(tool_of(task.project.path) for task in tasks):
        if tool.needs_mirror_plugin:
            needed = "`dpip run`, or a mirror plugin,"
            sys.stderr.write(f"note: {tool.name} needs {needed} to use a snapshot\n")


def _fetch(config: Settings, tasks: list[InstallTask], *, quiet: bool) -> list[FileRecord]:
    """Let the node download what is missing; return all files. Raises IncompleteSnapshot."""
    fetched = prefetch(tasks, config, quiet=quiet)
    if problems := _listed(tasks, [plan.problems for plan in fetched.plans]):
        raise IncompleteSnapshot(
            f"the snapshot would be incomplete:{problems}",
            hint="see `dpip doctor`"
            if fetched.not_stored
            else "--exclude NAME makes the snapshot without that package",
        )
    if doubts := _listed(tasks, [plan.doubts for plan in fetched.plans]):
        sys.stderr.write(f"warning: an install may need more than the snapshot has:{doubts}\n")
    return fetched.needed


def _listed(tasks: list[InstallTask], reasons: list[list[str]]) -> str:
    """Return the reasons of all tasks, each on a new, indented line."""
    lines = dict.fromkeys(
        printable(f"{task.project}: {each}")
        for task, task_reasons in zip(tasks, reasons, strict=True)
        for each in task_reasons
    )
    return "".join(f"\n  {line}" for line in shortened([*lines]))


def _stored_files(
    databases: Databases, records: Iterable[FileRecord], *, with_times: bool
) -> list[SnapshotFile]:
    """Return the files for a snapshot, sorted. Raises IncompleteSnapshot."""
    by_name: dict[str, set[SnapshotFile]] = {}
    for record in records:
        stored = databases.catalog.archive(record.sha256 or "")
        if stored is None:
            raise IncompleteSnapshot(f"{record.filename} was removed from the store meanwhile")
        uploaded = _upload_time(databases, record) if with_times else None
        project = project_of(record.project)
        file = SnapshotFile(project, record.filename, stored.sha256, stored.size, uploaded)
        by_name.setdefault(file.filename, set()).add(file)
    files: set[SnapshotFile] = set()
    for filename, same in by_name.items():
        if len(same) > 1:
            sys.stderr.write(
                f"warning: {len(same)} different files are named {printable(filename)};"
                " only a lock file with their hashes finds them in the snapshot\n"
            )
        files.update(same if len(same) == 1 else map(_named_by_hash, same))
    return sorted(files)


def _named_by_hash(file: SnapshotFile) -> SnapshotFile:
    """Return a file under a project of its own. On a page, it would be taken for its namesake."""
    project = project_for_hash(file.sha256)
    return replace(file, project=project, filename=f"{project.replace('-', '_')}-0.zip")


def _upload_time(databases: Databases, record: FileRecord) -> str | None:
    page = databases.catalog.for_index(record.index_url).project(record.project)
    listed = page.files if page else ()
    return next((file.upload_time for file in listed if file.filename == record.filename), None)


def _by_audience(
    files: Sequence[SnapshotFile], routes: Routes, private_files: PrivateFiles
) -> tuple[list[SnapshotFile], list[SnapshotFile]]:
    """Return the public and the private files. One private file makes its project private."""
    private = {
        file.project
        for file in files
        if private_files.is_private(file.sha256) or routes.source_of(file.project) != DEFAULT_SOURCE
    }
    return (
        [file for file in files if file.project not in private],
        [file for file in files if file.project in private],
    )
