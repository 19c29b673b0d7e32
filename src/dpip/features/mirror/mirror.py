"""The mirror of a home: its configuration in `mirror.toml`, and its sync with upstream.

See `dpip.features.mirror.rules.config` for the configuration. Without it, a home is only a cache.
"""

from __future__ import annotations

import contextlib
import json
import math
import sys
import time
from dataclasses import dataclass, replace
from fnmatch import fnmatchcase
from functools import partial
from typing import TYPE_CHECKING, Any

from filelock import FileLock, Timeout

from dpip.base.errors import AlreadyRunning, DpipError, HomeNotWritable, NotRunning, UsageError
from dpip.base.files import toml
from dpip.base.files.output import OutputFile
from dpip.base.files.text import read_text
from dpip.features.mirror import input_copies, leaving
from dpip.features.mirror.answers import SYNC, WITHHELD_FILES
from dpip.features.mirror.catching_up import CatchingUp
from dpip.features.mirror.dependency_closure import find_closure
from dpip.features.mirror.required import MirrorInputs, read_inputs
from dpip.features.mirror.rules.config import is_pattern, parse_config, requirements_files
from dpip.features.mirror.rules.filters import PLATFORM_FAMILIES
from dpip.features.mirror.rules.scope import (
    MirrorScope,
    decode_closure,
    encode_closure,
    fingerprint,
)
from dpip.features.mirror.sync.queue import SyncQueue, coverage
from dpip.features.mirror.sync.sync import SyncLimits, SyncRound
from dpip.features.published.kubo import KuboUnavailable
from dpip.features.published.own_index import head_status, publish_mirror
from dpip.features.published.own_names import IndexBehind
from dpip.home import Home, prepare
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.features.mirror.dependency_closure import Files
    from dpip.features.mirror.rules.config import MirrorConfig
    from dpip.features.mirror.rules.scope import Closure
    from dpip.features.mirror.sync.queue import Coverage
    from dpip.ipc.admin import Admin
    from dpip.settings import Settings
    from dpip.store.catalog.catalog import Catalog

BEFORE = ".toml.before"
"""Suffix of the previous configuration after `dpip mirror init`."""
CLOSURE = "closure"
"""Key of the last resolved dependencies in the catalog."""
CLOSURE_RULES = "rules of the closure"
"""Key of the fingerprint of the rules for which they were resolved."""
LAST_SYNC = "last sync"
"""Key in the catalog of the fingerprint of the rules at the last sync, with its problems."""
PUBLISHING_WAIT = 3600.0
"""Seconds for which a sync waits for another publication of its index."""


class NoMirror(DpipError):
    """The node has no mirror configuration."""

    slug = "no-mirror"
    exit_code = 2
    default_hint = "create one with `dpip mirror init`"


@dataclass(frozen=True, slots=True)
class ConfiguredMirror:
    """A mirror's configuration, with the contents of its requirements files."""

    selection: MirrorConfig
    table: dict[str, Any]
    inputs: MirrorInputs


def read(home: Path) -> ConfiguredMirror:
    """Return the configuration of a home. Raises NoMirror, and UsageError naming the key."""
    path = Home(home).mirror_config
    try:
        whole = toml.parse(read_text(path))
    except FileNotFoundError:
        raise NoMirror(f"no mirror configured in {home}") from None
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read {path}: {error}") from None
    table = whole.get("mirror")
    if not isinstance(table, dict) or len(whole) != 1:
        raise UsageError(f"{path}: it must have one table, [mirror]")
    return parse(home, table)


def parse(home: Path, table: dict[str, Any]) -> ConfiguredMirror:
    """Return a configuration with what its files ask for. Raises UsageError."""
    inputs = read_inputs(
        input_copies.located(Home(home), name) for name in requirements_files(table)
    )
    return ConfiguredMirror(parse_config(table, inputs.required), table, inputs)


def write(home: Path, table: dict[str, Any]) -> Path:
    """Check and write the configuration of a home; return its path.

    A different previous one is kept as a backup. Raises UsageError for an invalid table, and
    HomeNotWritable.
    """
    parse(home, table)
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
        document = toml.read_document(path)
    except UsageError:
        return toml.encode({"mirror": table})
    if document.keys() != {"mirror"} or not isinstance(document["mirror"], dict):
        document.clear()
        document["mirror"] = {}
    toml.replace_values(document["mirror"], table)
    return toml.encode(document)


def stop_publishing(settings: Settings, name: str) -> None:
    """Take `publish` out of the configuration, if its key has this IPNS name."""
    path = Home(settings.home).mirror_config
    # Not `read`: a lost requirements file must not keep an index from ending.
    table = (document := toml.read_document(path)).get("mirror", {})
    head = head_status(settings, key) if (key := table.get("publish")) else None
    if head is not None and head["name"] == name:
        del table["publish"]
        with OutputFile(path) as file:
            file.write(toml.encode(document))


def scope_of(configured: ConfiguredMirror, catalog: Catalog) -> MirrorScope:
    """Return the scope of the mirror, with the last resolved dependencies."""
    mark = catalog.get_mark(CLOSURE) if configured.selection.with_dependencies else None
    closure = decode_closure(mark) if mark else {}
    return MirrorScope(configured.selection, closure, _fingerprint(configured, closure))


def _fingerprint(configured: ConfiguredMirror, closure: Closure) -> str:
    table = {key: value for key, value in configured.table.items() if key != "publish"}
    return fingerprint(table, list(configured.inputs.texts.values()), closure)


class LiveScope:
    """The scope of a mirror, read again when its files or dependencies change."""

    def __init__(self, home: Path, catalog: Catalog) -> None:
        self._home = home
        self._catalog = catalog
        self._rules_file = Home(home).mirror_config
        self._files: tuple[Path, ...] = (self._rules_file,)
        self._seen: tuple[object, ...] | None = None
        self._scope: MirrorScope | None = None

    def __call__(self) -> MirrorScope | None:
        """Return the current scope; None if the home is no mirror. Raises UsageError."""
        if not self._rules_file.is_file():
            return None
        seen = self._state()
        if self._scope is None or seen != self._seen:
            configured = read(self._home)
            self._files = (self._rules_file, *configured.inputs.texts)
            self._seen = self._state()
            self._scope = scope_of(configured, self._catalog)
        return self._scope

    def _state(self) -> tuple[object, ...]:
        """Return a value that changes with the scope."""
        return (*map(_changed, self._files), self._catalog.get_mark(CLOSURE))


def _changed(path: Path) -> tuple[int, int]:
    """Return a value that changes with a file; zeros if it does not exist."""
    try:
        stat = path.stat()
    except OSError:
        return 0, 0
    return stat.st_mtime_ns, stat.st_size


@contextlib.contextmanager
def sync_lock(home: Path) -> Iterator[None]:
    """Lock a home for one sync. Raises AlreadyRunning, HomeTooOld and HomeNotWritable."""
    prepare(home)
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


def _sync_in_node(
    node: Admin, limits: SyncLimits, progress: Callable[[SyncRound], object]
) -> SyncRound:
    """Have a node sync once, and return what it has done."""
    state = SyncRound()
    # A node may be restarted at any time. That is no reason to end `dpip mirror sync --follow`.
    with contextlib.suppress(NotRunning):
        for report in node.stream(
            SYNC, workers=limits.workers, max_wait=limits.max_wait, recheck=limits.recheck
        ):
            sys.stderr.writelines(f"note: {note}\n" for note in report.get("notes", ()))
            progress(state := report["round"])
            if report["done"]:
                return state
    state.problems.append("the node stopped during the sync; the next sync continues it")
    return state


def sync(
    settings: Settings, node: Admin, *, limits: SyncLimits, progress: Callable[[SyncRound], object]
) -> tuple[SyncRound, Coverage]:
    """Sync once; return what was done, and how complete the mirror is.

    The home's node downloads. Resolving and publishing are done here, so that they do not slow it
    down.
    """
    configured = read(settings.home)
    input_copies.save(Home(settings.home), configured.inputs.texts)
    catching_up, is_resolved = CatchingUp(settings, configured.selection.publish), True
    if catching_up.is_behind:
        limits = replace(limits, recheck=0)
    with Databases(settings.home) as databases:
        scope = scope_of(configured, databases.catalog)
        regained = leaving.keep_all(databases.catalog, scope, catching_up.added, time.time())
        try:
            problems, notes = _store_closure(
                settings, node, configured, databases.catalog, regained
            )
        except DpipError as error:
            problems, notes, is_resolved = [f"dependencies: {error.message}"], [], False
        done = _sync_in_node(node, limits, progress)
        sys.stderr.writelines(f"note: {note}\n" for note in notes)
        # With `recheck`, a restored mirror may not have asked about any project.
        has_asked_all = is_resolved and not (done.problems or limits.recheck)
        problems += _without_usable_release(node, configured.selection, databases.catalog)
        done.problems += problems
        last_sync = [scope_of(configured, databases.catalog).fingerprint, done.problems]
        databases.catalog.set_mark(LAST_SYNC, json.dumps(last_sync)).result()
        covered = status(configured, databases.catalog)
    # Read again: `dpip index remove` may have ended the index during the sync.
    if key := read(settings.home).selection.publish:
        try:
            # A project without a solution holds up no other.
            is_up_to_date = has_asked_all and replace(covered, problems=[]).complete
            check = partial(catching_up.check, key, scope, is_up_to_date=is_up_to_date)
            # The node may be taking a blocked release out of the index.
            patient = settings.timeouts._replace(publishing_lock=PUBLISHING_WAIT)
            publish_mirror(settings._replace(timeouts=patient), key, check)
        except IndexBehind as error:
            done.problems.append(f"{error.message}; {error.hint}")
        except KuboUnavailable as error:
            done.problems.append(error.message)
        except DpipError as error:
            done.problems.append(f"cannot publish the mirror: {error.message}")
    return done, covered


def status(configured: ConfiguredMirror, catalog: Catalog) -> Coverage:
    """Return how complete a mirror is under its present rules."""
    rules, problems = json.loads(catalog.get_mark(LAST_SYNC) or '["", []]')
    if rules != scope_of(configured, catalog).fingerprint:
        problems = ["no sync has finished with the present rules; run `dpip mirror sync`"]
    return replace(coverage(catalog), problems=problems)


def unknown_projects(home: Path) -> list[str]:
    """Return the entries of `allow` that selected nothing at the last sync: often typos."""
    selection = read(home).selection
    # The page of a denied name is absent too, whatever upstream has.
    names = [name for name in sorted(selection.allow) if not MirrorScope(selection).excludes(name)]
    with Databases(home) as databases:
        catalog = databases.catalog
        queued, routes = {each.name for each in SyncQueue(catalog).all()}, databases.routes()

        def is_unknown(name: str) -> bool:
            if is_pattern(name):
                return not any(fnmatchcase(each, name) for each in queued)
            if (page := catalog.page_record(name)) is not None:
                return page.absent
            # Beside a pattern, names are looked up in the list of projects, and not requested.
            return name not in queued and routes.source_of(name) == DEFAULT_SOURCE

        return list(filter(is_unknown, names))


def _withheld(node: Admin, name: str, files: Files) -> Collection[str]:
    """Ask a node which of a project's files are blocked or in cooldown. Raises DpipError."""
    return node.post(WITHHELD_FILES, name=name, files=files)


def _without_usable_release(node: Admin, selection: MirrorConfig, catalog: Catalog) -> list[str]:
    """Return a message for each named project of which `latest` keeps only withheld releases."""
    # With dependencies, the resolver has chosen other releases, or has reported that it cannot.
    if selection.filters.latest is None or selection.with_dependencies:
        return []
    problems = []
    with contextlib.suppress(NotRunning):  # The sync has reported that.
        for name in sorted(selection.allow):
            listed = page.files if (page := catalog.project(name)) else ()
            files = [(file.filename, file.sha256 or "", file.upload_time) for file in listed]
            if files and len(_withheld(node, name, files)) == len(files):
                problems.append(
                    f"all mirrored releases of {name} are blocked or in cooldown;"
                    " raise `latest`, or set `with-dependencies`"
                )
    return problems


def _store_closure(
    settings: Settings,
    node: Admin,
    configured: ConfiguredMirror,
    catalog: Catalog,
    regained: Closure,
) -> tuple[list[str], list[str]]:
    """Resolve and store the dependencies of a mirror's projects; return error messages and notes.

    If resolving fails, even for one project, the last resolved dependencies stay. Raises DpipError
    if it fails for all.
    """
    if not configured.selection.with_dependencies:
        return [], []
    closure, problems, elsewhere = find_closure(
        settings,
        configured.selection,
        configured.inputs.installs,
        withheld=partial(_withheld, node),
    )
    before, rules = scope_of(configured, catalog).closure, _fingerprint(configured, {})
    before = {**before, **{name: x.union(before.get(name, ())) for name, x in regained.items()}}
    keep = math.inf if problems else configured.selection.keep
    is_by_owner = not problems and catalog.get_mark(CLOSURE_RULES) != rules
    closure = leaving.with_leavers(
        catalog, before, closure, time.time(), keep, is_by_owner=is_by_owner
    )
    catalog.set_mark(CLOSURE, encode_closure(closure))
    catalog.set_mark(CLOSURE_RULES, rules).result()
    platforms = configured.selection.filters.platforms
    return problems, [_about_other_platforms(elsewhere, platforms)] if elsewhere else []


def _about_other_platforms(elsewhere: Mapping[str, str], platforms: Sequence[str] | None) -> str:
    wanted = [*dict.fromkeys([*(platforms or PLATFORM_FAMILIES), *sorted(elsewhere.values())])]
    return (
        f"uv and poetry lock for all platforms, and will lack {', '.join(sorted(elsewhere))}; to"
        f" mirror those, set `platforms = {json.dumps(wanted)}` in mirror.toml"
    )
