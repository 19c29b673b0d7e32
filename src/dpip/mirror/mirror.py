"""The mirror of a home: its configuration in `mirror.toml`, and its sync with upstream.

See `dpip.mirror.rules.config` for the configuration. Without it, a home is only a cache.
"""

from __future__ import annotations

import asyncio
import contextlib
import time
import tomllib
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from filelock import FileLock, Timeout

from dpip import toml_files
from dpip.errors import AlreadyRunning, DpipError, HomeNotWritable, NotRunning, UsageError
from dpip.home import Home, prepare
from dpip.http.pip_config import is_of_one_command, is_upstream, lacks_connection
from dpip.index.files.downloads import Downloader
from dpip.index.files.files import Files
from dpip.index.files.provenance import ProvenanceStore
from dpip.index.files.restricted_files import PrivateFiles
from dpip.index.files.sources import BucketSource, OriginSource
from dpip.index.files.traffic import Traffic
from dpip.index.upstream import ConfiguredUpstream
from dpip.ipc.admin import Admin, NodeUnreachable
from dpip.mirror.dependency_closure import closure_finder
from dpip.mirror.published_index import publish_mirror
from dpip.mirror.required import MirrorInputs, read_inputs
from dpip.mirror.rules.config import parse_config
from dpip.mirror.rules.read_metadata import MetadataFilter, read_through
from dpip.mirror.rules.scope import MirrorScope, decode_closure, encode_closure, fingerprint
from dpip.mirror.sync.queue import SyncQueue, coverage
from dpip.mirror.sync.sync import Sync, SyncLimits, SyncRound
from dpip.mirror.sync_peers import open_peers
from dpip.output import OutputFile
from dpip.published.followed import open_followed_indexes
from dpip.published.kubo import KuboUnavailable
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store import content_store
from dpip.store.databases import Databases
from dpip.store.owner_files import Audience, OwnerFiles

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterator
    from pathlib import Path

    from dpip.index.protocols import FileFetcher, PageFetcher
    from dpip.ipc.process import RunningNode
    from dpip.ipfs.disk.archive_store import ArchiveStore
    from dpip.mirror.rules.config import MirrorConfig as Selection
    from dpip.mirror.rules.filters import Required
    from dpip.mirror.rules.scope import FindClosure
    from dpip.mirror.sync.queue import Coverage
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

BEFORE = ".toml.before"
"""Suffix of the previous configuration after `dpip mirror init`."""
CLOSURE = "closure"
"""Key of the last resolved dependencies in the catalog."""


class NoMirror(DpipError):
    """The home has no mirror configuration."""

    slug = "no-mirror"
    exit_code = 2
    default_hint = "create one with `dpip mirror init`"


@dataclass(frozen=True, slots=True)
class ConfiguredMirror:
    """A mirror's configuration, with the contents of its requirements files."""

    selection: Selection
    table: dict[str, Any]
    inputs: MirrorInputs


def read(home: Path) -> ConfiguredMirror:
    """Return the configuration of a home. Raises NoMirror, and UsageError naming the key."""
    path = Home(home).mirror_config
    try:
        whole = tomllib.loads(path.read_text("utf-8"))
    except FileNotFoundError:
        raise NoMirror(f"no mirror configured in {home}") from None
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read {path}: {error}") from None
    table = whole.get("mirror")
    if not isinstance(table, dict) or len(whole) != 1:
        raise UsageError(f"{path}: it must have one table, [mirror]")
    return _configured(home, table)


def _configured(home: Path, table: dict[str, Any]) -> ConfiguredMirror:
    inputs = MirrorInputs()

    def required(names: list[str]) -> list[Required]:
        nonlocal inputs
        inputs = read_inputs(home / name for name in names)
        return inputs.required

    selection = parse_config(table, required)
    return ConfiguredMirror(selection, table, inputs)


def write(home: Path, table: dict[str, Any]) -> Path:
    """Check and write the configuration of a home; return its path.

    A different previous one is kept as a backup. Raises UsageError for an invalid table, and
    HomeNotWritable.
    """
    _configured(home, table)
    path = Home(home).mirror_config
    text = _edited(path, table)
    prepare(home)
    try:
        before = path.read_bytes() if path.is_file() else text
        if before != text:
            with OutputFile(path.with_suffix(BEFORE)) as file:
                file.write(before)
        with OutputFile(path) as file:
            file.write(text)
    except OSError as error:
        raise HomeNotWritable(f"cannot write {path}: {error.strerror or error}") from None
    return path


def _edited(path: Path, table: dict[str, Any]) -> bytes:
    """Return the file with this configuration and its old comments; an invalid one is replaced."""
    try:
        document = toml_files.read(path)
    except UsageError:
        return toml_files.encode({"mirror": table})
    if document.keys() != {"mirror"} or not isinstance(document["mirror"], dict):
        document.clear()
        document["mirror"] = {}
    toml_files.replace_values(document["mirror"], table)
    return toml_files.encode(document)


def scope_of(configured: ConfiguredMirror, worklist: SyncQueue) -> MirrorScope:
    """Return the scope of the mirror, with the last resolved dependencies."""
    found = worklist.get_mark(CLOSURE) if configured.selection.with_dependencies else None
    closure = decode_closure(found) if found else {}
    table = {key: value for key, value in configured.table.items() if key != "publish"}
    rules = fingerprint(table, list(configured.inputs.texts.values()), closure)
    return MirrorScope(configured.selection, closure, rules)


class LiveScope:
    """The scope of a mirror, read again when its files or dependencies change."""

    def __init__(self, home: Path, worklist: SyncQueue) -> None:
        self._home = home
        self._worklist = worklist
        self._files: tuple[Path, ...] = (Home(home).mirror_config,)
        self._seen: tuple[object, ...] | None = None
        self._scope: MirrorScope | None = None

    def __call__(self) -> MirrorScope:
        """Return the current scope. Raises UsageError and NoMirror."""
        seen = self.state()
        if self._scope is None or seen != self._seen:
            configured = read(self._home)
            self._files = (Home(self._home).mirror_config, *configured.inputs.texts)
            self._seen = self.state()
            self._scope = scope_of(configured, self._worklist)
        return self._scope

    def state(self) -> tuple[object, ...]:
        """Return a value that changes with the scope."""
        return (*map(_changed, self._files), self._worklist.get_mark(CLOSURE))


def _changed(path: Path) -> tuple[int, int]:
    """Return a value that changes with a file; zeros if it does not exist."""
    try:
        found = path.stat()
    except OSError:
        return 0, 0
    return found.st_mtime_ns, found.st_size


@contextlib.contextmanager
def sync_lock(home: Path) -> Iterator[None]:
    """Lock a home for one sync. Raises AlreadyRunning and HomeNotWritable."""
    lock = FileLock(Home(home).mirror_lock, timeout=0)
    try:
        lock.acquire()
    except Timeout:
        raise AlreadyRunning(
            f"another sync is running on {home}", hint="wait until it has finished"
        ) from None
    except OSError as error:
        raise HomeNotWritable(f"cannot write {home}: {error.strerror or error}") from None
    try:
        yield
    finally:
        lock.release()


def build_sync(
    scope: MirrorScope,
    *,
    upstream: ConfiguredUpstream,
    pages: PageFetcher,
    catalog: Catalog,
    archives: ArchiveStore,
    downloader: Downloader,
    files: Files,
    owner_files: OwnerFiles,
    is_own: Callable[[str], bool],
    limits: SyncLimits,
    progress: Callable[[SyncRound], object] = lambda _: None,
) -> Sync:
    """Return a sync that works with these parts, which are a node's or a command's.

    `pages` are those of upstream with the followed indexes in front of them.
    """
    return Sync(
        upstream=pages,
        # Upstream's changelog does not cover followed indexes.
        changelog=upstream.changelog if scope.config.changelog and pages is upstream else None,
        index_url=lambda: upstream.root,
        scope=scope,
        rules=scope.fingerprint,
        is_own=is_own,
        catalog=catalog,
        queue=SyncQueue(catalog),
        archives=archives,
        downloader=downloader,
        metadata_filter=MetadataFilter(catalog, read_through(lambda: files)),
        now=time.time,
        limits=limits,
        progress=progress,
        owner_only=owner_files,
        origin=upstream,
    )


async def _sync_here(
    settings: Settings,
    databases: Databases,
    scope: MirrorScope,
    limits: SyncLimits,
    progress: Callable[[SyncRound], object],
) -> SyncRound:
    """Sync once in this process."""
    upstream, traffic = ConfiguredUpstream(settings), Traffic()
    catalog, routes = databases.catalog, databases.routes()
    async with contextlib.AsyncExitStack() as until_done:
        contents = until_done.enter_context(content_store.opened(settings.home))
        catalog.check_against(contents.has)
        archives = contents.files
        until_done.push_async_callback(upstream.aclose)
        following = _with_followed(settings, upstream, databases)
        pages, origin = await until_done.enter_async_context(following)

        def is_own(name: str) -> bool:
            return routes.source_of(name) == DEFAULT_SOURCE

        peers = await until_done.enter_async_context(open_peers(settings, is_own, traffic))
        bucket = BucketSource(archives, lambda name: not is_own(name))
        owner_files = OwnerFiles(settings.home)
        downloader = Downloader(
            sources=[bucket, peers, OriginSource(origin)],
            archives=archives,
            catalog=catalog,
            now=time.time,
            max_size=settings.max_file_size,
            timeouts=settings.timeouts,
            traffic=traffic,
            audience=Audience(owner_files, catalog, is_public=lambda _: False),
        )
        downloader.after_storing(ProvenanceStore(catalog, upstream).prefetch)
        until_done.push_async_callback(downloader.close)
        files = Files(
            archives=archives,
            catalog=catalog,
            downloader=downloader,
            upstream=origin,
            offline=False,
            timeouts=settings.timeouts,
            share_metadata=peers.metadata,
        )
        done = await build_sync(
            scope,
            upstream=upstream,
            pages=pages,
            catalog=catalog,
            archives=archives,
            downloader=downloader,
            files=files,
            owner_files=owner_files,
            is_own=is_own,
            limits=limits,
            progress=progress,
        ).run()
    done.from_peers, done.bytes_saved = traffic.total["peer_files"], traffic.saved_by_deltas
    return done


def _sync_in_node(
    settings: Settings, limits: SyncLimits, progress: Callable[[SyncRound], object]
) -> SyncRound | None:
    """Have the home's node sync once. None if there is none, or if it stopped before the end.

    A node that is offline, or has another upstream than the command names, is not asked either.
    """
    with contextlib.suppress(NotRunning, NodeUnreachable):
        if (admin := Admin.find(settings.home)) is None:
            return None
        node = admin.get("upstream")
        if node["offline"] or not _has_same_index(settings, admin.node, node):
            return None
        for report in admin.stream(
            "sync", workers=limits.workers, max_wait=limits.max_wait, recheck=limits.recheck
        ):
            progress(state := SyncRound(**report["round"]))
            if report["done"]:
                return state
    return None


def _has_same_index(settings: Settings, node: RunningNode, upstream: dict[str, Any]) -> bool:
    """Return whether a node would mirror the index that this command means."""
    if settings.index_url:
        return bool(upstream["index_url"] == settings.index_url)
    if node.variables is None and not is_of_one_command(settings.url):
        # The user has started the node with its upstream, and this command names no other.
        return True
    is_same = is_upstream(settings, node.url, upstream)
    return is_same and not lacks_connection(upstream, upstream["url"])


@contextlib.asynccontextmanager
async def _with_followed(
    settings: Settings, upstream: ConfiguredUpstream, databases: Databases
) -> AsyncIterator[tuple[PageFetcher, FileFetcher]]:
    """Yield upstream with the followed indexes in front of it, as the node has them."""
    if not settings.followed_indexes:
        yield upstream, upstream
        return
    with content_store.opened(settings.home) as contents:
        private = PrivateFiles.of(databases, contents)
        following = open_followed_indexes(settings, private.blocks_for_indexes(contents))
        try:
            # Pages that were stored before this time do not count.
            following.closed_since()
            if not settings.offline:
                await following.refresh()
            yield following.wrap(upstream, upstream, databases.catalog)
        finally:
            await following.aclose()


def sync(
    settings: Settings, *, limits: SyncLimits, progress: Callable[[SyncRound], object]
) -> tuple[SyncRound, Coverage]:
    """Sync once; return what was done, and how complete the mirror is.

    The node downloads if it is running. Resolving and publishing are done here, so that they do not
    slow it down. Raises UsageError if dpip is offline.
    """
    if settings.offline:
        hint = "run `dpip config unset offline`, or set DPIP_OFFLINE=false for this command"
        raise UsageError("a mirror cannot be synced offline", hint=hint)
    configured = read(settings.home)
    with Databases(settings.home) as databases:
        queue = SyncQueue(databases.catalog)
        problems = _store_closure(
            configured, queue, closure_finder(settings, configured.inputs.installs)
        )
        done = _sync_in_node(settings, limits, progress) or asyncio.run(
            _sync_here(settings, databases, scope_of(configured, queue), limits, progress)
        )
        covered = coverage(databases.catalog)
    done.problems += problems
    if key := configured.selection.publish:
        try:
            publish_mirror(settings, key)
        except KuboUnavailable as error:
            done.problems.append(error.message)
        except DpipError as error:
            done.problems.append(f"cannot publish the mirror: {error.message}")
    return done, covered


def unknown_projects(home: Path) -> list[str]:
    """Return the names in `allow` that upstream did not have at the last sync: often typos."""
    names = sorted(read(home).selection.filters.names.allow)
    with Databases(home) as databases:
        catalog = databases.catalog
        return [name for name in names if (page := catalog.page_record(name)) and page.absent]


def _store_closure(
    configured: ConfiguredMirror, worklist: SyncQueue, find_closure: FindClosure
) -> list[str]:
    """Resolve and store the dependencies of a mirror's projects; return error messages.

    If resolving fails, the last resolved dependencies stay.
    """
    selection = configured.selection
    if not selection.with_dependencies:
        return []
    latest = selection.filters.latest
    try:
        closure, problems = find_closure(
            selection.roots, selection.pythons, selection.platforms, latest.count if latest else 1
        )
    except DpipError as error:
        return [f"dependencies: {error.message}"]
    worklist.set_mark(CLOSURE, encode_closure(closure)).result()
    return problems
