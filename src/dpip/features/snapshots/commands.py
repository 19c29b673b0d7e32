"""`dpip snapshot`: the packages of a project under one hash, to keep or to carry elsewhere.

    dpip snapshot create -o shop.car    what the projects in this folder need
    dpip snapshot show shop.car         check the file, and list its packages
    dpip snapshot use shop.car          import it, and install from it from now on
    dpip snapshot list
    dpip snapshot remove shop.car

A snapshot is named by its file or by its CID. The format is in `snapshots/snapshot.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
import sys
from collections import Counter
from dataclasses import asdict, replace
from itertools import takewhile
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base import output
from dpip.base.errors import DpipError, UsageError
from dpip.base.git_sources import is_repository_archive
from dpip.base.units import counted, format_size
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.cache.sharing import UpstreamSharing
from dpip.cli import team_pins
from dpip.cli.arguments import add_json, add_targets
from dpip.cli.output import Progress, Table, print_result
from dpip.cli.streams import print_summary
from dpip.cli.text import printable
from dpip.client import changes
from dpip.features.prefetch import platforms, projects
from dpip.features.prefetch.excluded import task_without
from dpip.features.prefetch.fetch import prefetch
from dpip.features.prefetch.project_tools import tool_of
from dpip.features.prefetch.stored_packages import project_for_hash
from dpip.features.private.changes import add_upload
from dpip.features.private.packages import PrivatePackages
from dpip.features.published import ipfs_content, kubo
from dpip.features.published.commands import following
from dpip.features.published.following import reading
from dpip.features.published.indexes import Subscription
from dpip.features.snapshots.checks import (
    SnapshotComparison,
    check_private_names,
    compare_with_index,
)
from dpip.features.snapshots.importing import (
    BadSnapshot,
    files_of,
    root_of,
    store_index,
    verified,
)
from dpip.features.snapshots.snapshot import PIN, SnapshotFile, blocks_of, make_snapshot, write_car
from dpip.home import check_format, prepare
from dpip.ipfs import CID
from dpip.ipfs.disk import ArchiveBlockstore, ContentPin
from dpip.simple.filenames import is_distribution_of, release_key
from dpip.simple.names import normalize
from dpip.simple.routing import DEFAULT_SOURCE, TEAM, project_of, uploads_of
from dpip.simple.upload import FileExists
from dpip.store.archives.content_store import NotInStore, opened, with_file_errors
from dpip.store.archives.pin_names import IMPORTED
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.databases import Databases
from dpip.store.team_config import settings_in_force

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.features.prefetch.projects import InstallTask
    from dpip.features.snapshots.importing import VerifiedFile, VerifiedIndex
    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import Archives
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


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the commands."""
    actions = parser.add_subparsers(dest="action", required=True, metavar="COMMAND")
    create = actions.add_parser("create", help="Make a snapshot of all that a project needs")
    add = create.add_argument
    add(
        "places",
        nargs="*",
        metavar="PATH",
        type=Path,
        default=[Path()],
        help="Lock files, requirements files, or folders with projects (default: this folder)",
    )
    add("-o", "--output", metavar="FILE.car", type=Path, help="Write the snapshot to a file")
    add_targets(add)
    add(
        "--exclude",
        action="append",
        default=[],
        type=normalize,
        metavar="NAME",
        help="Leave out a package, such as one that cannot be stored (repeatable)",
    )
    add("--since", metavar="SNAPSHOT", help="Leave out of the file what an earlier snapshot has")
    add(
        "--include-private",
        action="store_true",
        help="Also include private packages, and those from indexes that are not public",
    )
    show = actions.add_parser("show", help="List the packages in a snapshot, and check its file")
    use = actions.add_parser("use", help="Install from a snapshot from now on; needs no network")
    for action in (show, use):
        action.add_argument(
            "snapshot", metavar="SNAPSHOT", help="FILE.car, or a CID, optionally with @GATEWAY-URL"
        )
    use.add_argument(
        "--include-private",
        action="store_true",
        help="Add the private packages in FILE.car to those of this node",
    )
    use.add_argument(
        "--allow-project",
        action="append",
        default=[],
        type=normalize,
        metavar="NAME",
        help="Let those private packages add to your project NAME, or replace the public one",
    )
    following.add_options(use, "snapshot")
    following.add_serve(create, use)
    actions.add_parser("list", help="List the snapshots that you have made or use")
    remove = actions.add_parser("remove", help="Stop using and keeping a snapshot")
    remove.add_argument("snapshot", metavar="SNAPSHOT", help="FILE.car or a CID")
    for action in (create, show, use):
        action.add_argument("-q", "--quiet", action="store_true", help="Hide progress")
    add_json(*actions.choices.values())


def run(args: argparse.Namespace) -> int:
    """Run one command; returns the exit code."""
    config = settings.load()
    check_format(config.home)
    config = settings_in_force(config)
    if getattr(args, "serve", None):
        following.parse_address(args.serve)
    _ACTIONS[args.action](config, args)
    return 0


# Making a snapshot


def _create(config: Settings, args: argparse.Namespace) -> None:
    prepare(config.home)
    if args.output is None and (args.since or args.include_private):
        option = "--since" if args.since else "--include-private"
        raise UsageError(f"{option} is only for a file", hint="add -o FILE.car")
    known: set[bytes] = set()
    if args.output is not None:
        output.check(args.output)
    if args.since:
        earlier = CID.parse(_named(args.since).root)
        if _is_file(args.since) and args.output.exists() and args.output.samefile(args.since):
            raise UsageError(
                f"-o would overwrite {args.since}, without which the new file cannot be imported",
                hint="write to another file, or leave out --since",
            )
        with opened(config.home) as archives:
            known = blocks_of(ArchiveBlockstore(archives), earlier)
    tasks = projects.read(args.places, args.python, args.platform, all_versions=True)
    public, private = _needed_files(config, tasks, args)
    _mention_repositories([*public, *private])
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
    summary = f"Made a snapshot of {_summary([*public, *private])}"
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
    covers = _coverage([*public, *private])
    if not args.quiet:
        sys.stderr.write(f"{summary}\nIt is made for {', '.join(made_for)}\n")
        _print_coverage(covers)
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
        cids = _cids(snapshot.root, snapshot.private_root)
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
            f" {_names(private)}",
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
            f" {printable(', '.join(_shortened(sorted(elsewhere))))}\n"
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


# Using a snapshot


def _use(config: Settings, args: argparse.Namespace) -> None:
    imported: list[SnapshotFile] = []
    private_root = None
    if _is_file(args.snapshot):
        index = _import(config, Path(args.snapshot), args)
        wanted = Subscription("", root=str(index.root))
        # Before the setting, so that no server follows a snapshot which it does not have yet.
        pin = ContentPin(index.root, f"{IMPORTED}{index.root}")
        team_pins.share(config.home, [pin], quiet=args.quiet)
        private_root = index.private_root
        public = [each.file for each in index.public]
        imported = [*public, *(each.file for each in index.private)]
    else:
        wanted = _named(args.snapshot)
        public = _files_if_readable(config, args.snapshot, wanted.root)
    comparison = _compare(config, public, quiet=args.quiet)
    order = map(Subscription.parse, following.follow(config, wanted, args))
    for earlier in takewhile(lambda one: not one.is_same(wanted), order):
        if earlier.only:
            sys.stderr.write(
                f"warning: {earlier.label} comes first and is used with --only, so it hides this"
                " snapshot's releases of its projects\n"
                "hint: add --first, or stop using the other one\n"
            )
    following.serve(config, args.serve, f"dpip snapshot use {wanted.root}")
    answer: dict[str, Any] = {
        "root": wanted.root,
        "private_root": private_root and str(private_root),
        "imported": [file.filename for file in imported],
    }
    if comparison.not_on_index:
        answer["not_on_index"] = comparison.not_on_index
    print_result(answer, _cids(wanted.root, private_root), as_json=args.json)


def _files_if_readable(config: Settings, address: str, root: str) -> list[SnapshotFile]:
    """Return the files of a snapshot by its CID. Only the node may be able to reach its source."""
    try:
        with reading.opened(config, address) as blocks:
            return _files_in(blocks, root)
    except DpipError as error:
        reason = printable(error.message)
        sys.stderr.write(f"warning: the snapshot was not compared with the index: {reason}\n")
        return []


def _compare(
    config: Settings, public: Sequence[SnapshotFile], *, quiet: bool
) -> SnapshotComparison:
    """Compare files with the index, and warn of those that it does not have, even if `quiet`."""
    with Databases(config.home) as databases:
        comparison = asyncio.run(compare_with_index(config, databases, public))
    # All of them, or a forged file could hide behind ten harmless ones.
    for filename, reason in sorted(comparison.not_on_index.items()):
        sys.stderr.write(f"warning: {printable(filename)}: {reason}\n")
    if comparison.not_on_index:
        sys.stderr.write("hint: install such files only if you trust the maker of the snapshot\n")
    for reason, count in () if quiet else Counter(comparison.not_compared.values()).items():
        sys.stderr.write(
            f"note: {counted(count, 'file')} could not be compared with the index:"
            f" {printable(reason)}\n"
        )
    return comparison


@contextlib.contextmanager
def _verified(
    path: Path, archives: Archives, databases: Databases, *, quiet: bool
) -> Iterator[VerifiedIndex]:
    with (
        with_file_errors(),
        Progress("verifying", unit="B", quiet=quiet) as progress,
        verified(path, archives, PrivateFiles.of(databases, archives), progress.show) as index,
    ):
        yield index


def _import(config: Settings, path: Path, args: argparse.Namespace) -> VerifiedIndex:
    """Verify and store the snapshot in a file, and return what it has."""
    with (
        opened(config.home) as archives,
        Databases(config.home) as databases,
        _verified(path, archives, databases, quiet=args.quiet) as index,
        Progress("storing", unit="B", quiet=args.quiet) as storing,
    ):
        _check_private(path, index.private, databases, is_wanted=args.include_private)
        _check_new_uploads(config, index.private, databases, args.allow_project)
        for each in index.private:
            file = each.file
            changes.change(
                config.home,
                add_upload,
                path=str(each.path.absolute()),
                project=file.project,
                filename=file.filename,
                sha256=file.sha256,
            )
        store_index(archives, databases.catalog, index, storing.show)
    files = [each.file for each in (*index.public, *index.private)]
    if not args.quiet:
        sys.stderr.write(f"Imported {_summary(files)}\n")
    return index


def _check_private(
    path: Path, private: Sequence[VerifiedFile], databases: Databases, *, is_wanted: bool
) -> None:
    """Raise unless the private files can become private packages of this home."""
    if private and not is_wanted:
        raise PrivateInSnapshot(
            f"{path} has private packages: {_names(each.file for each in private)}",
            hint="add --include-private; these names will then never come from another index",
        )
    if len({release_key(each.file.filename) for each in private}) < len(private):
        # The second would be refused when the first is already listed.
        raise FileExists(f"{path} has a private file twice, or two sdists of one release", hint="")
    routes = databases.routes()
    of_team = [
        each.file
        for each in private
        if TEAM in map(routes.source_of, (each.file.project, uploads_of(each.file.project)))
    ]
    if of_team:
        raise UsageError(
            f"{path} has packages that come only from the team server: {_names(of_team)}",
            hint="import it on a node that is not a member of the team",
        )
    try:
        for each in private:
            PrivatePackages(databases.state).check_file(
                each.file.project, each.file.filename, each.file.sha256
            )
    except FileExists as error:
        # The usual hint is for the author of a release.
        raise FileExists(
            f"{path} is not imported: the private package {error.message}",
            hint="the name keeps its content on this node, even after a deletion; use another"
            " DPIP_HOME. To import two builds there, make one snapshot of both projects",
        ) from None


def _check_new_uploads(
    config: Settings, private: Sequence[VerifiedFile], databases: Databases, allowed: Sequence[str]
) -> None:
    """Check the names of the private files that the home does not have yet, and list them."""
    known = PrivatePackages(databases.state).uploaders()
    new = [each.file for each in private if each.file.filename not in known]
    if warning := asyncio.run(check_private_names(config, databases, new, allowed)):
        sys.stderr.write(f"warning: {warning}\n")
    for file in new:
        sys.stderr.write(
            f"Adding {printable(file.filename)} to the private project {file.project}\n"
        )


def _remove(config: Settings, args: argparse.Namespace) -> None:
    gone = _named(args.snapshot)
    was_used = any(map(gone.is_same, following.followed(config)))
    if was_used:
        following.unfollow(config, gone)
    root = CID.parse(gone.root)
    # After a restore of the database, a team may have the import without the setting.
    names = (PIN, IMPORTED + gone.root)
    was_of_team = team_pins.withdraw(config.home, [ContentPin(root, name) for name in names])
    with opened(config.home) as archives:
        was_made = archives.pins.remove(root, PIN) or bool(was_of_team)
    if was_made:
        kubo.update_daemon(config, f"the snapshot {gone.root} is removed from this node")
    if was_used or was_made:
        print_summary(
            "Removed the snapshot. Its packages stay in the cache; `dpip store gc --cache` empties"
            " that, except for the files of the last hour"
        )
        _mention_private(config)
    else:
        sys.stderr.write(f"warning: no snapshot {gone.root} here: see `dpip snapshot list`\n")
    print_result({"root": gone.root, "removed": was_used or was_made}, as_json=args.json)


def _mention_private(config: Settings) -> None:
    """Say what `remove` does if files with private packages were imported."""
    with Databases(config.home) as databases:
        private = PrivatePackages(databases.state)
        imported = {name for name, owner in private.uploaders().items() if owner == "snapshot"}
        pages = filter(None, map(private.project, private.projects()))
        left = sorted(imported & {file.filename for page in pages for file in page.files})
    if left:
        sys.stderr.write(
            "note: files that differ only in their private packages are one snapshot, so this has"
            " removed the public packages of all of them\n"
            f"note: the private packages of all snapshots stay: {', '.join(_shortened(left))}\n"
            "hint: remove one with `dpip private delete FILE`\n"
        )


# Looking at snapshots


def _show(config: Settings, args: argparse.Namespace) -> None:
    private: list[SnapshotFile] = []
    private_root = None
    if _is_file(args.snapshot):
        with (
            opened(config.home) as archives,
            Databases(config.home) as databases,
            _verified(Path(args.snapshot), archives, databases, quiet=args.quiet) as index,
        ):
            root, public = str(index.root), [each.file for each in index.public]
            private_root, private = index.private_root, [each.file for each in index.private]
    else:
        root = _named(args.snapshot).root
        with reading.opened(config, args.snapshot) as blocks:
            public = _files_in(blocks, root)
    files = [
        {key: getattr(file, key) for key in ("project", "filename", "sha256", "size")}
        | {"private": is_private}
        for group, is_private in ((public, False), (private, True))
        for file in sorted(group)
    ]
    _mention_repositories([*public, *private])
    rows = [(_shown_name(x), format_size(x["size"]), "private" * x["private"]) for x in files]
    table = Table(("file", "size", ""), rows)
    covers = _coverage([*public, *private])
    answer = {
        "root": root,
        "private_root": private_root and str(private_root),
        "files": files,
        "bytes": sum(file["size"] for file in files),
        "covers": covers,
        **asdict(_compare(config, public, quiet=args.quiet)),
    }
    print_result(answer, *table.lines(), as_json=args.json, table=table)
    if not args.quiet:
        sys.stderr.write(f"The snapshot {root} has {_summary([*public, *private])}\n")
        _print_coverage(covers)
        if private_root is not None:
            sys.stderr.write(f"Its private packages have the CID {private_root}\n")


def _mention_repositories(files: Iterable[SnapshotFile]) -> None:
    """Say who can install the git dependencies in a snapshot, before it is carried anywhere."""
    stored = {x.project for x in files if is_repository_archive(x.project, x.filename)}
    if names := sorted({each.removeprefix("git-").rpartition("-")[0] for each in stored}):
        sys.stderr.write(
            "note: git dependencies install only with `dpip install` or `dpip run`, and git 2.31"
            f" or later; a client without dpip cannot get them: {', '.join(_shortened(names))}\n"
        )


def _shown_name(file: dict[str, Any]) -> str:
    """Return a file's name, and its project if the name hides that: it may become a private one."""
    name, project = file["filename"], file["project"]
    return printable(name if is_distribution_of(name, project) else f"{project}/{name}")


def _list(config: Settings, args: argparse.Namespace) -> None:
    used = {one.root: one for one in following.followed(config) if one.root}
    answer, rows = [], []
    with ipfs_content.opened(config) as content:
        made = [str(root) for root in content.archives.pins.named(PIN)]
        for root in dict.fromkeys([*used, *made]):
            files = None
            # Of a snapshot that is used by its CID, the home may have only what was installed.
            with contextlib.suppress(NotInStore):
                files = _files_in(content, root)
            facts = {
                "used": root in used,
                "only": root in used and used[root].only,
                "made_here": root in made,
            }
            state = ", ".join(key.replace("_", " ") for key, is_so in facts.items() if is_so)
            rows.append((root, state, "not all stored" if files is None else _summary(files)))
            size = None if files is None else sum(file.size for file in files)
            count = None if files is None else len(files)
            answer.append({"root": root, **facts, "file_count": count, "bytes": size})
    # A terminal has no room for a CID and more in one line.
    table = Table((), [(state, f"{root}\n{about}") for root, state, about in rows])
    print_result(answer, *map("  ".join, rows), as_json=args.json, table=table)
    if not rows:
        print_summary("No snapshot is made or used here")


def _files_in(blocks: Blockstore, root: str) -> list[SnapshotFile]:
    """Return the public files of the snapshot with a CID. Raises NotInStore."""
    try:
        return files_of(blocks, CID.parse(root))
    except BadSnapshot as error:
        raise NotInStore(
            error.message, hint="name the file of a snapshot, or a node that has it: CID@URL"
        ) from None


# Names and texts


def _is_file(snapshot: str) -> bool:
    """Return whether an argument names a file, even one that is missing, and no CID.

    Raises UsageError for a pipe or a device: a snapshot is not read in order.
    """
    path = Path(snapshot)
    if path.exists() and not (path.is_file() or path.is_dir()):
        raise UsageError(
            f"{snapshot} is not a regular file", hint="save the snapshot to a file, and name that"
        )
    return path.is_file() or (snapshot.endswith(".car") and "@" not in snapshot)


def _named(snapshot: str) -> Subscription:
    """Return the snapshot that an argument names; of a file, only the header is read."""
    if _is_file(snapshot):
        if not Path(snapshot).exists():
            raise UsageError(
                f"there is no file {snapshot}",
                hint="give the path of the file, or its CID from `dpip snapshot list`",
            )
        with with_file_errors():
            return Subscription("", root=str(root_of(Path(snapshot))))
    with contextlib.suppress(UsageError):
        if (subscription := Subscription.parse(snapshot)).root:
            return subscription
    raise UsageError(
        f"{snapshot[:200]!r} is neither a file nor the CID of a snapshot",
        hint="see `dpip snapshot list`; an index with a name is followed by `dpip index use`",
    )


def _cids(root: CID | str, private_root: CID | None) -> str:
    """Return what the user of a file compares with its maker. Only both CIDs cover all of it."""
    return f"{root}\n{private_root} (private packages)" if private_root else str(root)


def _coverage(files: Iterable[SnapshotFile]) -> list[str]:
    lines = platforms.coverage(file.filename for file in files)
    return lines or ["any platform on which the project needs the same packages"]


def _print_coverage(lines: list[str]) -> None:
    sys.stderr.writelines(f"It covers {printable(line)}\n" for line in lines)


def _summary(files: Sequence[SnapshotFile]) -> str:
    return f"{counted(len(files), 'file')}, {format_size(sum(file.size for file in files))}"


def _names(files: Iterable[SnapshotFile]) -> str:
    return ", ".join(_shortened(sorted({file.project for file in files})))


def _shortened(items: list[str]) -> list[str]:
    more = [f"and {len(items) - MAX_NAMED} more"] if len(items) > MAX_NAMED else []
    return [*items[:MAX_NAMED], *more]


_ACTIONS = {"create": _create, "show": _show, "use": _use, "list": _list, "remove": _remove}
