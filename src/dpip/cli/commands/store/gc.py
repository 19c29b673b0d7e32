"""`dpip store gc`: delete unpinned files to free disk space."""

from __future__ import annotations

import contextlib
import shutil
import time
from dataclasses import asdict
from typing import TYPE_CHECKING, NamedTuple

from dpip import settings
from dpip.base.errors import DiskFull, NotRunning
from dpip.base.units import counted, format_size
from dpip.cli.arguments import add_json, seconds
from dpip.cli.output import Progress, print_result
from dpip.client.node import queries
from dpip.home import Home, check_format, check_owner
from dpip.ipc.admin import STORE_USE
from dpip.ipfs import disk
from dpip.ipfs.disk import GRACE, PIN, collect, compact
from dpip.store import disk_reserve
from dpip.store.archives import partial_and_metadata
from dpip.store.archives.content_store import (
    Limit,
    hot_size_of,
    left_for_archives,
    open_local_uploads,
    opened,
    splits_cold_archives,
)
from dpip.store.archives.install_cache import CacheSize, InstallCache
from dpip.store.catalog import cached_metadata
from dpip.store.catalog.deletions import vanished_hashes
from dpip.store.catalog.tombstones import Reason
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator

    from dpip.archives import StoredArchive
    from dpip.cli.additions import CommandTable
    from dpip.ipfs.disk import Archive, Archives, CollectionResult
    from dpip.store.catalog.catalog import Catalog


class _Result(NamedTuple):
    """What is removed, or would be with --dry-run."""

    unpinned: CollectionResult
    too_recent: int
    """The number of files that are no longer listed, but stay because of --grace."""
    kept_deleted: int
    """The number of files that --cache spares because upstream has deleted or replaced them."""
    over_limit: list[Archive]
    of_installs: CacheSize
    others: partial_and_metadata.Sizes
    absences: int
    """The number of remembered 404 answers."""
    freed: int
    """Bytes; 0 with --dry-run."""
    store_size: int
    """With --dry-run, that of now."""
    size_limit: int


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "--dry-run", action="store_true", help="Print what would be deleted, and delete nothing"
    )
    parser.add_argument(
        "--cache",
        action="store_true",
        help="Also delete unpinned packages that can be downloaded again, and their metadata",
    )
    parser.add_argument(
        "--deleted",
        action="store_true",
        help="Also delete files that upstream deleted or replaced; old lock files may need them",
    )
    parser.add_argument(
        "--grace",
        type=seconds,
        default=GRACE,
        metavar="DURATION",
        help="Keep files that are newer than this (default: 1h)",
    )
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Delete, keep the size limits, and compact the store; returns the exit code."""
    config = settings.load()
    check_owner(config.home, looks_deeper=True)
    check_format(config.home)  # not `prepare`, which may need the space that is released first
    was_full = disk_reserve.release(config.home)
    try:
        result = _collect(config, args)
        if not args.dry_run:
            command_table: CommandTable = args.command_table
            of_team = command_table.team_pins().remove_unused(config.home)
            result = result._replace(freed=result.freed + of_team)
            for notify in command_table.after_store_change():
                notify(config, "garbage is collected on this node")
    finally:
        disk_reserve.refill(config.home, was_full=was_full)
    answer = asdict(result.unpinned) | {"dry_run": args.dry_run, "freed": result.freed}
    answer |= {"over_limit": [x.filename for x in result.over_limit], "size": result.store_size}
    answer |= {"absences": result.absences, "kept_deleted": result.kept_deleted}
    print_result(answer, *_lines(result, is_dry_run=args.dry_run), as_json=args.json)
    return 0


def _collect(config: settings.Settings, args: argparse.Namespace) -> _Result:
    """Take each step in the home. Each one obeys --dry-run itself."""
    with (
        Progress("collecting garbage") as progress,
        Databases(config.home) as databases,
        opened(config.home) as archives,
    ):
        size_limit = _size_limit(config)
        # Finish a deletion that was killed. With a bucket, which may be down, the node does that.
        if not args.dry_run and not config.archive_url:
            with contextlib.suppress(DiskFull):
                open_local_uploads(databases.home).release_deleted(databases.state)
        before = disk.store_size(archives)
        kept, cleared = _trim_install_cache(config, args, size_limit, before)
        spared = _deleted_upstream(databases) if args.cache and not args.deleted else set()
        unpinned, too_recent = _remove_unpinned(databases, archives, spared, args, progress)
        is_trimmed = _trim_copies(config, archives, args)
        # Measuring lists all files, so it is repeated only if some may have gone.
        left = disk.store_size(archives) if unpinned.archives or is_trimmed else before
        # After the archives, because the metadata of a project stays as long as any of its files.
        dropped, metadata = _trim_partial_and_metadata(
            databases, archives, args, size_limit, left + sum(kept) + sum(cleared)
        )
        limit = Limit(databases, left_for_archives(size_limit, kept.bytecode, metadata))
        is_over = 0 < limit.size < left
        over = _keep_limit(limit, archives, args, progress) if is_over else []
        compacted = 0 if args.dry_run else _compact(archives)
        # Last, because on a full disk the catalog cannot change until there is room.
        absences = partial_and_metadata.trim_absences(databases, keep=0, dry_run=args.dry_run)
        if not args.dry_run:
            with contextlib.suppress(DiskFull):
                cached_metadata.shrink(databases.catalog)
        after = disk.store_size(archives) if is_over else left - compacted
        size = after + sum(kept) + sum(partial_and_metadata.measure(databases))
        size += sum(cleared) if args.dry_run else 0
    # Measured, because files share chunks: the sum of their sizes would be too large.
    freed = 0 if args.dry_run else max(0, before - after) + sum(dropped) + sum(cleared)
    kept_deleted = len(spared - {archive.sha256 for archive in over})
    return _Result(
        unpinned,
        too_recent,
        kept_deleted,
        over,
        cleared,
        dropped,
        absences,
        freed,
        size,
        size_limit,
    )


def _compact(archives: Archives) -> int:
    with Progress("compacting", unit="B") as progress:
        return compact(archives.store, progress=progress.show).freed


def _deleted_upstream(databases: Databases) -> set[str]:
    """Return the hashes of the downloads that cannot be fetched again."""
    # An upload leaves its page only because the owner has deleted it.
    return vanished_hashes(databases.catalog) - databases.state.uploaded_hashes()


def _remove_unpinned(
    databases: Databases,
    archives: Archives,
    spared: set[str],
    args: argparse.Namespace,
    progress: Progress,
) -> tuple[CollectionResult, int]:
    """Delete leftovers and what the options name; also return how many files are too recent."""
    forget, catalog = Limit(databases, 0).forget, databases.catalog
    # Uploads keep their CIDs. Their files are out of reach here: see `Limit.spared`.
    kept = databases.state.listed_upload_hashes() | spared
    unwanted = _unwanted(catalog, deleted=args.deleted, grace=args.grace) - kept
    released: Iterator[Archive]
    if args.cache:
        released = (each for each in archives.listing() if each.sha256 not in kept)
        too_recent = 0
    else:
        released = archives.find_all(unwanted)
        recent = _unwanted(catalog, deleted=args.deleted, grace=0) - unwanted - kept
        too_recent = len(catalog.stored_keys(recent))
    done = collect(
        archives,
        grace=args.grace,
        dry_run=args.dry_run,
        released=((archive.root, PIN) for archive in released),
        forget=forget,
        progress=progress.show,
    )
    # Only an idle node gives files a CID. That of `dpip mirror sync` stops before it is idle.
    for file in _new(archives, kept, args.grace) if args.cache or unwanted else ():
        is_unwanted = args.cache or file.sha256 in unwanted
        if is_unwanted and (args.dry_run or archives.remove_new(file, forget)):
            done.archives += 1
            done.size += file.size
    return done, too_recent


def _trim_copies(config: settings.Settings, archives: Archives, args: argparse.Namespace) -> bool:
    """Delete what can be made again from the store; return whether its size may have changed."""
    if args.dry_run:
        return False
    if args.cache:
        repositories = Home(config.home).repositories
        with archives.claims.deleting(repositories.name) as is_free:
            if is_free:
                shutil.rmtree(repositories, ignore_errors=True)
        _drop_cached_copies_of_uploads(archives)
    if (split := splits_cold_archives(config)) or archives.has_recipes():
        disk.trim(archives, hot_size_of(config), split=split)
        return True
    return bool(args.cache)


def _keep_limit(
    limit: Limit, archives: Archives, args: argparse.Namespace, progress: Progress
) -> list[Archive]:
    """Delete the files that exceed the limit, and return them."""
    keep = min(args.grace, disk.KEEP)
    spared = limit.spared(archives)
    over = disk.plan_removal(archives, limit.size, spared=spared, keep=keep).archives
    if args.dry_run:
        return over
    # Files that are newer than `grace` stay, even if the store exceeds its limit then.
    disk.enforce_limit(
        archives,
        limit.size,
        spared=spared,
        forget=limit.forget,
        keep=keep,
        settled=min(args.grace, disk.SETTLED),
        grace=args.grace,
        progress=progress.show,
    )
    return over


def _trim_install_cache(
    config: settings.Settings, args: argparse.Namespace, size_limit: int, archives_size: int
) -> tuple[CacheSize, CacheSize]:
    """Delete bytecode and prepared wheels; return the size of what stays, and of what goes."""
    cache = InstallCache(config.home)
    before, kept = cache.size(), CacheSize(0, 0)
    if not args.cache:
        kept = cache.trim(size_limit, archives_size, grace=args.grace, dry_run=args.dry_run)
    elif not args.dry_run:
        cache.clear()
    return kept, CacheSize(before.bytecode - kept.bytecode, before.prepared - kept.prepared)


def _trim_partial_and_metadata(
    databases: Databases,
    archives: Archives,
    args: argparse.Namespace,
    size_limit: int,
    other_size: int,
) -> tuple[partial_and_metadata.Sizes, int]:
    """Delete partial downloads and metadata; return what goes, and the metadata that stays."""
    now = archives.store.clock()
    dropped = partial_and_metadata.trim(
        databases, size_limit, other_size, now, delete_all=args.cache, dry_run=args.dry_run
    )
    metadata = partial_and_metadata.measure(databases).metadata
    return dropped, metadata - dropped.metadata if args.dry_run else metadata


def _lines(result: _Result, *, is_dry_run: bool) -> list[str]:
    """Return what is removed, and as the last line the sum and the size of the store."""
    verb = "Would remove" if is_dry_run else "Removed"
    done, over, lines = result.unpinned, result.over_limit, []
    if result.too_recent:
        files = counted(result.too_recent, "file")
        lines.append(f"No longer listed, but kept for now: {files}; see --grace")
    if result.kept_deleted:
        files = counted(result.kept_deleted, "file")
        lines.append(f"Kept {files} that upstream has deleted or replaced; see --deleted")
    lines += (f"{verb} {archive.filename}: over the limit" for archive in over)
    if done.young:
        lines.append(f"Too recent to remove: {counted(done.young, 'block')}; see --grace")
    if not is_dry_run and 0 < result.size_limit < result.store_size:
        limit = format_size(result.size_limit)
        lines.append(f"Still above the limit of {limit}: pinned, uploaded and recent files stay")
    counts, parts = ((done.archives, "file"), (done.blocks, "block")), []
    if what := " and ".join(counted(count, noun) for count, noun in counts if count):
        parts.append(f"{what} (at most {format_size(done.size)})" if is_dry_run else what)
    if over:
        parts.append(f"{counted(len(over), 'file')} over the limit")
    sizes = {
        "bytecode": result.of_installs.bytecode,
        "prepared wheels": result.of_installs.prepared,
        "partial downloads": result.others.partial,
        "metadata": result.others.metadata,
    }
    parts += (f"{format_size(size)} of {kind}" for kind, size in sizes.items() if size > 0)
    if result.absences:
        parts.append(counted(result.absences, "cached 404 answer"))
    total = f"{verb} {', and '.join(parts)}" if parts else "Nothing to remove"
    if parts and result.freed:
        total += f"; freed {format_size(result.freed)}"
    return [*lines, f"{total}; the store has {format_size(result.store_size)}"]


def _size_limit(config: settings.Settings) -> int:
    """Return the limit of the store in bytes, or 0 for none.

    The default limit is known only to a running node: it depends on `--offline` and `--host`.
    A guess could delete the files of a server, or those that cannot be fetched again.
    """
    if config.store_size is not None:
        return config.store_size
    try:
        return queries.admin(config.home).get(STORE_USE)["limit"]
    except NotRunning:
        return 0


def _new(archives: Archives, kept: set[str], grace: float) -> Iterator[StoredArchive]:
    """Yield downloads that are not in the store yet, except `kept`, recent and claimed ones."""
    before, claimed = archives.store.clock() - grace, archives.claims.names()
    for file in archives.new():
        is_kept = file.is_permanent or file.sha256 in kept
        if not is_kept and file.modified <= before and file.filename not in claimed:
            yield file


def _drop_cached_copies_of_uploads(archives: Archives) -> None:
    """Delete from the cache what the uploads have too, as they do after an upgrade."""
    for file in archives.files:
        if file.is_permanent:
            archives.files.delete(file.sha256)


def _unwanted(catalog: Catalog, *, deleted: bool, grace: float) -> set[str]:
    """Return the hashes of the archives that a mirror filters out or upstream has deleted."""
    reasons = {Reason.FILTERED, *([Reason.DELETED, Reason.REPLACED] if deleted else [])}
    return catalog.removed_hashes(reasons, time.time() - grace)
