"""`dpip snapshot show`: check a snapshot, and list its files, or what an update changes.

An *update* is a file that leaves out what an earlier snapshot has, its *base* (`updates.py`).
`dpip snapshot use` makes the same checks, except for what an earlier import has checked.
"""

from __future__ import annotations

import asyncio
import contextlib
import sys
from collections import Counter
from dataclasses import asdict
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.units import counted, format_size
from dpip.cache.files.restricted_files import PrivateFiles
from dpip.cli.output import Progress, Table, print_result
from dpip.cli.text import printable
from dpip.features.published.following import reading
from dpip.features.snapshots.arguments import is_file, named_snapshot
from dpip.features.snapshots.checks import SnapshotComparison, compare_with_index
from dpip.features.snapshots.importing import (
    BadSnapshot,
    MissingBlocks,
    NamedBase,
    files_of,
    verified,
)
from dpip.features.snapshots.summaries import (
    coverage_of,
    mention_pythons,
    mention_repositories,
    print_coverage,
    summary_of,
)
from dpip.features.snapshots.updates import SnapshotListing, base_of, check_blocks, read_update
from dpip.ipfs import CID
from dpip.simple.filenames import is_distribution_of
from dpip.store.archives.content_store import NotInStore, opened, with_file_errors
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator, Sequence

    from dpip.features.snapshots.importing import VerifiedIndex
    from dpip.features.snapshots.snapshot import SnapshotFile
    from dpip.ipfs import Blockstore
    from dpip.ipfs.disk import Archives
    from dpip.settings import Settings


class MissingBase(MissingBlocks):
    """An update lacks blocks, and the home does not have the snapshot that it is based on."""


def show_snapshot(config: Settings, args: argparse.Namespace) -> None:
    """Run the command."""
    if is_file(args.snapshot):
        snapshot, base = _check_file(config, Path(args.snapshot), quiet=args.quiet)
    else:
        root = named_snapshot(args.snapshot).root
        with reading.opened(config, args.snapshot) as blocks:
            snapshot = SnapshotListing(CID.parse(root), None, public_files(blocks, root), [])
        base = None
    files = [*snapshot.public, *snapshot.private]
    mention_repositories(files)
    covers = coverage_of(files)
    answer = {
        **_cids_as_json(snapshot),
        "files": [_as_json(*row) for row in snapshot.rows()],
        "bytes": sum(file.size for file in files),
        "covers": covers,
        **asdict(compare_and_warn(config, snapshot.public, quiet=args.quiet)),
    }
    if base is None:
        table = Table(("file", "size", ""), [_cells(*row) for row in snapshot.rows()])
    else:
        changes = {"added": snapshot.rows_not_in(base), "removed": base.rows_not_in(snapshot)}
        answer["base"] = _cids_as_json(base)
        answer |= {change: [_as_json(*row) for row in rows] for change, rows in changes.items()}
        cells = [(change, *_cells(*row)) for change, rows in changes.items() for row in rows]
        table = Table(("change", "file", "size", ""), cells)
    print_result(answer, *table.lines(), as_json=args.json, table=table)
    if not args.quiet:
        sys.stderr.write(f"The snapshot {snapshot.root} has {summary_of(files)}\n")
        print_coverage(covers)
        mention_pythons(files)
        if snapshot.private_root is not None:
            sys.stderr.write(f"Its private packages have the CID {snapshot.private_root}\n")
    if base is not None:
        # Also with --quiet, because the list of changes means nothing without the base.
        sys.stderr.write(f"The file is an update, and its base is the snapshot {base.root}\n")
        if base.private_root is not None:
            sys.stderr.write(f"The private packages of the base have the CID {base.private_root}\n")


def _check_file(
    config: Settings, path: Path, *, quiet: bool
) -> tuple[SnapshotListing, SnapshotListing | None]:
    """Verify a file as far as this home can; return its snapshot, and its base if it names one."""
    with with_file_errors():
        update = read_update(path)
        if update is not None:
            check_blocks(path)
    try:
        with (
            opened(config.home) as archives,
            Databases(config.home) as databases,
            verified_file(path, archives, databases, quiet=quiet) as index,
        ):
            public = [listed.file for listed in index.public]
            private = [listed.file for listed in index.private]
    except MissingBase:  # Only an update raises this, so the function returns just below.
        sys.stderr.write(
            "note: the file is intact, but its base is not stored here; its packages are checked"
            " against their hashes when it is imported\n"
        )
    if update is not None:
        return update.snapshot, update.base
    if not index.is_whole:
        sys.stderr.write(
            f"note: {path} lacks parts that are stored here, so an earlier dpip has probably made"
            " it with --since. It does not name its base, so all packages are listed\n"
        )
    return SnapshotListing(index.root, index.private_root, public, private), None


@contextlib.contextmanager
def verified_file(
    path: Path, archives: Archives, databases: Databases, *, quiet: bool, trusts_base: bool = False
) -> Iterator[VerifiedIndex]:
    """Verify the file of a snapshot like `importing.verified`, and show the progress.

    With `trusts_base`, what an update shares with an imported base is not unpacked again.
    """
    private_files = PrivateFiles.of(databases, archives)
    with with_file_errors(), Progress("verifying", unit="B", quiet=quiet) as progress:
        try:
            root = base_of(path) if trusts_base else None
            base = None if root is None else NamedBase(root, databases.catalog)
            with verified(path, archives, private_files, progress.show, base) as index:
                yield index
        except MissingBlocks as missing:
            if (update := read_update(path)) is None:
                raise
            if archives.pins.names_of(update.base.root):  # The base is stored here.
                missing.hint = (
                    "copy the file again; if the base has that part, its stored copy is lost or"
                    f" damaged, so run `dpip snapshot use` with the base again: {update.base.root}"
                )
                raise
            raise MissingBase(
                f"{path} is an update, and its base is not stored here: {update.base.root}",
                hint="run `dpip snapshot use` with that snapshot first, or ask for a file that is"
                " made without --since",
            ) from None


def compare_and_warn(
    config: Settings, public: Sequence[SnapshotFile], *, quiet: bool
) -> SnapshotComparison:
    """Compare files with the index, and warn of those that it does not have, even if `quiet`."""
    with Databases(config.home) as databases:
        comparison = asyncio.run(compare_with_index(config, databases, public))
    # The list is never shortened, or a forged file could hide behind ten harmless ones.
    for filename, reason in sorted(comparison.not_on_index.items()):
        sys.stderr.write(f"warning: {printable(filename)}: {reason}\n")
    if comparison.not_on_index:
        sys.stderr.write("hint: install such files only if you trust the maker of the snapshot\n")
    if not quiet:
        for reason, count in Counter(comparison.not_compared.values()).items():
            sys.stderr.write(
                f"note: {counted(count, 'file')} could not be compared with the index:"
                f" {printable(reason)}\n"
            )
    return comparison


def public_files(blocks: Blockstore, root: str) -> list[SnapshotFile]:
    """Return the public files of the snapshot with a CID. Raises NotInStore."""
    try:
        return files_of(blocks, CID.parse(root))
    except BadSnapshot as error:
        raise NotInStore(
            error.message, hint="name the file of a snapshot, or a node that has it: CID@URL"
        ) from None


def _cids_as_json(snapshot: SnapshotListing) -> dict[str, object]:
    private_root = None if snapshot.private_root is None else str(snapshot.private_root)
    return {"root": str(snapshot.root), "private_root": private_root}


def _as_json(file: SnapshotFile, is_private: bool) -> dict[str, object]:
    return {
        "project": file.project,
        "filename": file.filename,
        "sha256": file.sha256,
        "size": file.size,
        "private": is_private,
    }


def _cells(file: SnapshotFile, is_private: bool) -> tuple[str, str, str]:
    """Return the row of a file in the table: its name, its size, and whether it is private."""
    name = file.filename
    if not is_distribution_of(name, file.project):
        # The file's name does not show its project, which an import may turn into a private one.
        name = f"{file.project}/{name}"
    return printable(name), format_size(file.size), "private" if is_private else ""
