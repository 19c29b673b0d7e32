"""Snapshots in `dpip index`: `publish -r FILE` makes one, `use FILE.car` imports one."""

from __future__ import annotations

import sys
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip.base import output
from dpip.base.errors import DpipError, UsageError
from dpip.base.units import counted, format_size
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.cache.sharing import UpstreamSharing
from dpip.cli.output import Progress
from dpip.cli.text import printable
from dpip.client import changes
from dpip.features.prefetch import projects
from dpip.features.prefetch.fetch import prefetch
from dpip.features.private.changes import add_upload
from dpip.features.private.packages import PrivatePackages
from dpip.features.published import kubo
from dpip.features.published.indexes import Subscription
from dpip.features.published.snapshot import SnapshotFile, blocks_of, make_snapshot, write_car
from dpip.features.published.snapshot_import import store_archive, store_index, verified
from dpip.ipfs import CID
from dpip.ipfs.disk import ArchiveBlockstore
from dpip.simple.routing import DEFAULT_SOURCE, TEAM, project_of
from dpip.store.content_store import opened, with_file_errors
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Sequence

    from dpip.features.prefetch.projects import InstallTask
    from dpip.features.published.snapshot_import import VerifiedFile
    from dpip.settings import Settings
    from dpip.simple.routing import Routes
    from dpip.store.catalog.file_records import FileRecord

MAX_NAMED = 10
"""Number of packages or problems that an error names."""


class IncompleteSnapshot(DpipError):
    """A snapshot was not made, because a package that the project needs is not available."""

    slug = "incomplete-snapshot"


class PrivateInSnapshot(UsageError):
    """A snapshot has private packages, and `--include-private` is not given."""

    slug = "private-in-snapshot"


def publish(config: Settings, args: argparse.Namespace) -> tuple[dict[str, Any], list[str]]:
    """Make the snapshot of a project; return the result as JSON and as lines of text."""
    if args.output is None and (args.since or args.include_private):
        option = "--since" if args.since else "--include-private"
        raise UsageError(f"{option} is only for a file", hint="add -o FILE.car")
    known: set[bytes] = set()
    if args.output is not None:
        output.check(args.output)
    if args.since:
        with opened(config.home) as archives:
            known = blocks_of(ArchiveBlockstore(archives), _root_in(args.since))
    public, private = _needed_files(config, args)
    if is_restricted := UpstreamSharing(config).is_restricted():
        sys.stderr.write(
            "warning: upstream needs a login, but a home that imports this snapshot shares it\n"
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
    kubo.update_daemon(config, f"the snapshot {snapshot.root} is stored in this home")
    summary = f"Published {_summary([*public, *private])}"
    summary += f", {len(private)} private" if private else ""
    if written is not None:
        summary += f"; wrote {format_size(written)} to {args.output}"
    if not args.quiet:
        sys.stderr.write(f"{summary}\n")
    answer = {
        "root": str(snapshot.root),
        "private_root": snapshot.private_root and str(snapshot.private_root),
        "files": [file.filename for file in (*public, *private)],
        "bytes": sum(file.size for file in (*public, *private)),
        "written": written,
    }
    return answer, [str(snapshot.root)]


def _root_in(text: str) -> CID:
    if not (root := Subscription.parse(text).root):
        raise UsageError(f"--since needs the CID of a snapshot, not {text[:200]!r}")
    return CID.parse(root)


def _needed_files(
    config: Settings, args: argparse.Namespace
) -> tuple[list[SnapshotFile], list[SnapshotFile]]:
    """Store all files that the projects need; return the public and the private ones."""
    tasks = projects.read(args.requirements, args.python, args.platform)
    if not tasks:
        raise UsageError(f"no requirements in {', '.join(map(str, args.requirements))}")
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
            f" {_names(private)}",
            hint="to write them into a file, add -o FILE.car --include-private",
        )
    return public, private


def _fetch(config: Settings, tasks: list[InstallTask], *, quiet: bool) -> list[FileRecord]:
    """Let the node download what is missing; return all files. Raises IncompleteSnapshot."""
    with (
        Progress("resolving", quiet=quiet) as reading,
        Progress("downloading", unit="B", quiet=quiet) as loading,
    ):
        fetched = prefetch(tasks, config, reading.show, loading.show)
    if problems := _listed(tasks, fetched.problems):
        raise IncompleteSnapshot(f"the snapshot would be incomplete:{problems}")
    if doubts := _listed(tasks, fetched.doubts):
        sys.stderr.write(f"warning: an install may need more than the snapshot has:{doubts}\n")
    return fetched.needed


def _listed(tasks: list[InstallTask], reasons: list[list[str]]) -> str:
    """Return the reasons of all tasks, each on a new, indented line."""
    lines = dict.fromkeys(
        printable(f"{task.project}: {each}")
        for task, found in zip(tasks, reasons, strict=True)
        for each in found
    )
    return "".join(f"\n  {line}" for line in _shortened([*lines]))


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
    start = file.sha256[:32]
    return replace(file, project=f"sha256-{start}", filename=f"sha256_{start}-0.zip")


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


def is_file(index: str) -> bool:
    """Return whether the argument of `dpip index use` is a file. A domain may end in .car, too."""
    return Path(index).is_file() or (index.endswith(".car") and "@" not in index)


def import_file(config: Settings, args: argparse.Namespace) -> str:
    """Verify and store the snapshot in a file; return its CID."""
    path = Path(args.index)
    with (
        opened(config.home) as archives,
        Databases(config.home) as databases,
        with_file_errors(),
        Progress("verifying", unit="B", quiet=args.quiet) as verifying,
        Progress("storing", unit="B", quiet=args.quiet) as storing,
        verified(path, archives, PrivateFiles.of(databases, archives), verifying.show) as index,
    ):
        _check_private(path, index.private, databases, is_wanted=args.include_private)
        for each in index.private:
            # Listed first, so that a running node never takes the archive for a public one.
            file = each.file
            changes.change(
                config.home,
                add_upload,
                path=str(each.path.absolute()),
                project=file.project,
                filename=file.filename,
                sha256=file.sha256,
            )
            store_archive(archives, databases.catalog, each)
        store_index(archives, databases.catalog, index, storing.show)
    if not args.quiet:
        imported = _summary([each.file for each in (*index.public, *index.private)])
        sys.stderr.write(f"Imported {imported}\n")
    return str(index.root)


def _check_private(
    path: Path, private: Sequence[VerifiedFile], databases: Databases, *, is_wanted: bool
) -> None:
    """Raise unless the private files can become private packages of this home."""
    if private and not is_wanted:
        raise PrivateInSnapshot(
            f"{path} has private packages: {_names(each.file for each in private)}",
            hint="add --include-private; these names will then never come from another index",
        )
    routes = databases.routes()
    if of_team := [each.file for each in private if routes.source_of(each.file.project) == TEAM]:
        raise UsageError(
            f"{path} has packages that come only from the team's node: {_names(of_team)}",
            hint="import it into a home that is not a member of the team",
        )
    for each in private:
        PrivatePackages(databases.state).check_file(
            each.file.project, each.file.filename, each.file.sha256
        )


def _summary(files: Sequence[SnapshotFile]) -> str:
    return f"{counted(len(files), 'file')}, {format_size(sum(file.size for file in files))}"


def _names(files: Iterable[SnapshotFile]) -> str:
    return ", ".join(_shortened(sorted({file.project for file in files})))


def _shortened(items: list[str]) -> list[str]:
    more = [f"and {len(items) - MAX_NAMED} more"] if len(items) > MAX_NAMED else []
    return [*items[:MAX_NAMED], *more]
