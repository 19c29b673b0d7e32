"""`dpip snapshot`: the packages of a project under one hash, to keep or to carry elsewhere.

    dpip snapshot create -o shop.car    what the projects in this folder need
    dpip snapshot create --format wheelhouse -o DIR    the same as a folder for plain pip
    dpip snapshot show shop.car         check the file, and list its packages
    dpip snapshot use shop.car          import it, and install from it from now on
    dpip snapshot list
    dpip snapshot remove shop.car

A snapshot is named by its file or by its CID, also called its *root*. The node *follows* a snapshot
that is in use, which means that it serves its packages, and a *pin* keeps it in the store. The
format is in `snapshots/snapshot.py`.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from pathlib import Path
from typing import TYPE_CHECKING, Any

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.git.sources import is_repository_archive
from dpip.base.units import short_list
from dpip.cli.arguments import add_json, add_targets, add_with, whole_project
from dpip.cli.output import Progress, Table, print_result
from dpip.cli.streams import print_summary
from dpip.cli.text import printable
from dpip.client.node import changes
from dpip.features.prefetch.options import add_selection
from dpip.features.private.changes import add_upload
from dpip.features.private.packages import PrivatePackages
from dpip.features.published import confidential, ipfs_content
from dpip.features.published.commands import following
from dpip.features.published.commands.serving import plan_serving
from dpip.features.published.exits import NotPublic
from dpip.features.published.following import reading
from dpip.features.published.indexes import Subscription
from dpip.features.published.project_page import ProjectFolders, read_page
from dpip.features.servers import pin_commands
from dpip.features.snapshots.arguments import is_file, named_snapshot
from dpip.features.snapshots.checks import PrivateInSnapshot, check_private_names
from dpip.features.snapshots.creating import create_snapshot
from dpip.features.snapshots.importing import (
    BadSnapshot,
    MissingBlocks,
    files_of,
    store_index,
)
from dpip.features.snapshots.removing import imported_files, note_private_files, remove_snapshot
from dpip.features.snapshots.showing import (
    compare_and_warn,
    public_files,
    show_snapshot,
    verified_file,
)
from dpip.features.snapshots.snapshot import PIN, SnapshotFile
from dpip.features.snapshots.summaries import (
    format_cids,
    mention_pythons,
    names_of,
    print_label_of_cids,
    summary_of,
)
from dpip.features.snapshots.updates import pin_of_file
from dpip.home import check_format
from dpip.ipfs import CID
from dpip.ipfs.errors import IpfsError
from dpip.simple.filenames import release_key
from dpip.simple.names import normalize
from dpip.simple.repository import UpstreamInvalid
from dpip.simple.routing import TEAM, uploads_of
from dpip.simple.upload import FileExists
from dpip.store.archives.content_store import NotInStore, opened
from dpip.store.archives.pin_names import private_root_in
from dpip.store.archives.repositories import note_arrival
from dpip.store.databases import Databases
from dpip.store.team_config import settings_in_force

if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

    from dpip.features.snapshots.importing import VerifiedIndex
    from dpip.ipfs.disk import ContentPin
    from dpip.settings import Settings
    from dpip.simple.model import File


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
    add(
        "-o",
        "--output",
        metavar="FILE.car",
        type=Path,
        help="Write the snapshot to a file, or the wheelhouse to a folder",
    )
    add(
        "--format",
        choices=("car", "wheelhouse"),
        default="car",
        help="A file for dpip (default), or a folder that needs only pip or uv",
    )
    add_targets(add)
    add_with(add)
    add_selection(create)
    add("--with-python", action="store_true", help="Add the Python that uv would download")
    add(
        "--exclude",
        action="append",
        default=[],
        type=lambda text: normalize(whole_project(text)),
        metavar="NAME",
        help="Leave out a package, such as one that cannot be stored (repeatable)",
    )
    add(
        "--since",
        metavar="SNAPSHOT",
        help="Write an update, without what an earlier snapshot or update has",
    )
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
        plan_serving(config, args.serve)
    if args.action == "create":
        return create_snapshot(config, args)
    _ACTIONS[args.action](config, args)
    return 0


# Using a snapshot


def _use(config: Settings, args: argparse.Namespace) -> None:
    """Import a snapshot if it is a file, and install from it from now on: `snapshot use`."""
    following.require_changeable(config)
    imported: list[SnapshotFile] = []
    private_root = None
    if is_file(args.snapshot):
        index, pin = _import(config, Path(args.snapshot), args)
        wanted = Subscription(name="", root=str(index.root))
        # The team's other servers get the pin first, so that none follows a snapshot that it lacks.
        pin_commands.share(config.home, [pin], quiet=args.quiet)
        private_root = index.private_root
        public = [verified.file for verified in index.public]
        imported = index.files
    else:
        wanted = named_snapshot(args.snapshot)
        public = _files_if_readable(config, args.snapshot, wanted.root)
    # The comparison only warns, so it gets a short time-out: the user may want the snapshot
    # precisely because the index hangs.
    seconds = min(config.upstream_timeout, config.timeouts.snapshot_comparison)
    comparison = compare_and_warn(
        config._replace(upstream_timeout=seconds), public, quiet=args.quiet
    )
    followed_by_priority = following.follow(config, wanted, args)
    for followed in map(Subscription.parse, followed_by_priority):
        if followed.is_same(wanted):
            break
        _warn_if_hidden(config, wanted.root, public, earlier=followed)
    following.serve(config, args.serve, f"dpip snapshot use {wanted.root}")
    answer: dict[str, Any] = {
        "root": wanted.root,
        "private_root": str(private_root) if private_root else None,
        "imported": [file.filename for file in imported],
    }
    if comparison.not_on_index:
        answer["not_on_index"] = comparison.not_on_index
    if not (args.quiet or args.json):
        print_label_of_cids(private_root)
    print_result(answer, format_cids(wanted.root, private_root), as_json=args.json)


def _warn_if_hidden(
    config: Settings, root: str, files: Sequence[SnapshotFile], earlier: Subscription
) -> None:
    """Say if an index with a higher priority keeps tools from the files of a snapshot."""
    if earlier.only:
        reason = " and is used with --only, so it hides this snapshot's releases of its projects"
    elif names := _with_other_content(config, root, files, earlier):
        reason = f", and has other content for {printable(short_list(names))}"
    else:
        return
    sys.stderr.write(
        f"warning: {earlier.label} comes first{reason}\n"
        "hint: add --first, or stop using the other one\n"
    )


def _with_other_content(
    config: Settings, root: str, files: Sequence[SnapshotFile], other: Subscription
) -> list[str]:
    """Return the names of those files of a snapshot that another one has with different hashes."""
    if not other.root:
        return []
    # Files of git repositories are left out. The record of a branch may differ between snapshots
    # without harm, because the last import counts.
    hashes = {
        file.filename: file.sha256
        for file in files
        if not is_repository_archive(file.project, file.filename)
    }
    listed: list[File] = []
    with ipfs_content.opened(config) as blocks:
        ours = ProjectFolders(blocks, CID.parse(root))
        theirs = ProjectFolders(blocks, CID.parse(other.root))
        for project in {file.project for file in files}:
            with contextlib.suppress(IpfsError, UpstreamInvalid):
                folder = theirs.find(project)
                if not _has_folder(ours, project, folder):  # Equal folders have equal files.
                    listed += read_page(blocks, theirs.root, project, folder).files
    in_both = [file for file in listed if file.filename in hashes]
    return sorted(file.filename for file in in_both if file.sha256 != hashes[file.filename])


def _has_folder(folders: ProjectFolders, project: str, folder: CID) -> bool:
    """Return whether a snapshot is known to have this very directory for a project."""
    with contextlib.suppress(IpfsError, UpstreamInvalid):
        return folders.find(project) == folder
    return False


def _files_if_readable(config: Settings, address: str, root: str) -> list[SnapshotFile]:
    """Return the files of a snapshot that is named by its CID; none if it cannot be read.

    An unreadable one gets only a warning: the node may reach a source that this command cannot.
    """
    try:
        with reading.opened(config, address) as blocks:
            files = files_of(blocks, CID.parse(root))
            confidential.accept(config, blocks, CID.parse(root))
            return files
    except DpipError as error:
        # A bad or a confidential snapshot is refused. One that only lacks blocks here is not.
        if isinstance(error, BadSnapshot | NotPublic) and not isinstance(error, MissingBlocks):
            raise
        reason = printable(error.message)
        sys.stderr.write(f"warning: the snapshot was not compared with the index: {reason}\n")
        return []


def _import(
    config: Settings, path: Path, args: argparse.Namespace
) -> tuple[VerifiedIndex, ContentPin]:
    """Verify and store the snapshot in a file, and return what it has and its pin."""
    with (
        opened(config.home) as archives,
        Databases(config.home) as databases,
        verified_file(path, archives, databases, quiet=args.quiet, trusts_base=True) as index,
        Progress("storing", unit="B", quiet=args.quiet) as storing,
    ):
        private = [verified.file for verified in index.private]
        _check_private(path, private, databases, is_wanted=args.include_private)
        _check_new_uploads(config, private, databases, args.allow_project)
        pin = pin_of_file(path)
        if pin.name in archives.pins.names_of(index.root) and not args.quiet:
            sys.stderr.write(
                "note: this snapshot is in use already, so removing an earlier file of it ends it\n"
            )
        confidential.accept(config, index.blocks, index.root)
        for verified in index.private:
            changes.change(
                config.home,
                add_upload,
                path=str(verified.path.absolute()),
                project=verified.file.project,
                filename=verified.file.filename,
                sha256=verified.file.sha256,
            )
        note_private_files(databases.catalog, pin, (file.filename for file in private))
        store_index(archives, databases.catalog, index, pin, storing.show)
        for file in index.files:
            note_arrival(databases.catalog, file.project, file.sha256, str(index.root))
    if not args.quiet:
        sys.stderr.write(f"Imported {summary_of(index.files)}\n")
        mention_pythons(index.files)
    return index, pin


def _check_private(
    path: Path, private: Sequence[SnapshotFile], databases: Databases, *, is_wanted: bool
) -> None:
    """Raise unless the private files can become private packages of this home."""
    if private and not is_wanted:
        raise PrivateInSnapshot(
            f"{path} has private packages: {names_of(private)}",
            hint="add --include-private; these names will then never come from another index",
        )
    if len({release_key(file.filename) for file in private}) < len(private):
        # The second file would be refused halfway through the import.
        raise FileExists(f"{path} has a private file twice, or two sdists of one release", hint="")
    routes = databases.routes()
    of_team = [
        file
        for file in private
        if TEAM in (routes.source_of(file.project), routes.source_of(uploads_of(file.project)))
    ]
    if of_team:
        raise UsageError(
            f"{path} has packages that come only from the team server: {names_of(of_team)}",
            hint="import it on a node that is not a member of the team",
        )
    try:
        for file in private:
            PrivatePackages(databases.state).check_file(file.project, file.filename, file.sha256)
    except FileExists as error:
        # Replace the error's hint, which is meant for somebody who uploads a release.
        raise FileExists(
            f"{path} is not imported: the private package {error.message}",
            hint="the name keeps its content on this node, even after a deletion; use another"
            " DPIP_HOME. To import two builds there, make one snapshot of both projects",
        ) from None


def _check_new_uploads(
    config: Settings, private: Sequence[SnapshotFile], databases: Databases, allowed: Sequence[str]
) -> None:
    """Check the names of the private files that the home lacks or has deleted, and list them."""
    uploads = PrivatePackages(databases.state)
    projects = {uploads.project_with(file.filename) for file in private}
    known = {file.filename for project in projects for file in uploads.files(project)}
    new = [file for file in private if file.filename not in known]
    if warning := asyncio.run(check_private_names(config, databases, new, allowed)):
        sys.stderr.write(f"warning: {warning}\n")
    for file in new:
        sys.stderr.write(
            f"Adding {printable(file.filename)} to the private project {file.project}\n"
        )


# Listing snapshots

_STATE_WORDS = {"used": "used", "only": "only", "made_here": "made here"}


def _list(config: Settings, args: argparse.Namespace) -> None:
    """List the snapshots that are used or were made here: `snapshot list`."""
    used = {index.root: index for index in following.followed(config) if index.root}
    imports = imported_files(config)
    answer, rows = [], []
    with ipfs_content.opened(config) as content:
        made = [str(root) for root in content.archives.pins.named(PIN)]
        for root in dict.fromkeys([*used, *made]):
            facts = {
                "used": root in used,
                "only": root in used and used[root].only,
                "made_here": root in made,
            }
            state = ", ".join(_STATE_WORDS[key] for key, is_true in facts.items() if is_true)
            try:
                files = public_files(content, root)
            except NotInStore:
                # Of a snapshot that is used by its CID, the home may have only what was installed.
                about, count, size = "not all stored", None, None
            else:
                about, count = summary_of(files), len(files)
                size = sum(file.size for file in files)
            of_files = (private_root_in(pin) for pin in imports if str(pin.cid) == root)
            if private_roots := list(dict.fromkeys(filter(None, of_files))):
                about += f"; private packages: {', '.join(private_roots)}"
            rows.append((root, state, about))
            answer.append({"root": root, **facts, "file_count": count, "bytes": size})
    # A terminal has no room for a CID and more in one line.
    table = Table((), [(state, f"{root}\n{about}") for root, state, about in rows])
    print_result(answer, *map("  ".join, rows), as_json=args.json, table=table)
    if not rows:
        print_summary("No snapshot is made or used here")


_ACTIONS = {"show": show_snapshot, "use": _use, "list": _list, "remove": remove_snapshot}
