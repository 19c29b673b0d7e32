"""The part of a sync that runs in `dpip mirror sync`, and not in the node."""

from __future__ import annotations

import contextlib
import json
import math
import sys
import time
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from filelock import FileLock, Timeout

from dpip.base.errors import AlreadyRunning, DpipError, HomeNotWritable, NotRunning
from dpip.features.mirror import history, input_copies, leaving
from dpip.features.mirror.answers import SYNC, WITHHELD_FILES
from dpip.features.mirror.catching_up import CatchingUp
from dpip.features.mirror.dependency_closure import FoundClosure, find_closure
from dpip.features.mirror.gaps import gaps
from dpip.features.mirror.mirror import (
    CLOSURE,
    LAST_SYNC,
    ConfiguredMirror,
    NoMirror,
    fingerprint_of,
    read,
    scope_of,
    status,
)
from dpip.features.mirror.rules.platforms import PLATFORM_FAMILIES
from dpip.features.mirror.rules.scope import (
    encode_closure,
)
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.features.mirror.sync.sync import SyncLimits, SyncRound
from dpip.features.published.kubo import KuboUnavailable
from dpip.features.published.own_index import publish_mirror
from dpip.features.published.own_names import IndexBehind
from dpip.home import Home, prepare
from dpip.store.databases import Databases
from dpip.store.state.restores import unsynced_mirror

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

CLOSURE_RULES = "rules of the closure"
"""Key of the fingerprint of the rules for which they were resolved."""
PUBLISHING_WAIT = 3600.0
"""Seconds for which a sync waits for another publication of its index."""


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

    def run_round(admin: Admin) -> SyncRound:
        nonlocal state
        for report in admin.stream(
            SYNC, workers=limits.workers, max_wait=limits.max_wait, recheck=limits.recheck
        ):
            sys.stderr.writelines(f"note: {note}\n" for note in report.get("notes", ()))
            progress(state := report["round"])
            if report["done"]:
                return state
        raise NotRunning("the node has stopped")

    # If no equal node can be started, that is still no reason to end `dpip mirror sync --follow`.
    with contextlib.suppress(NotRunning):
        return node.ask(run_round)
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
    restore_mark = unsynced_mirror(Home(settings.home))
    if catching_up.is_behind or restore_mark.exists():
        limits = replace(limits, recheck=0)
    with Databases(settings.home) as databases:
        scope = scope_of(configured, databases.catalog)
        regained = leaving.keep_all(databases.catalog, scope, catching_up.added, time.time())
        try:
            found = _store_closure(settings, node, configured, databases.catalog, regained)
        except DpipError as error:
            found, is_resolved = FoundClosure({}, [f"dependencies: {error.message}"], {}), False
        done = _sync_in_node(node, limits, progress)
        if found.elsewhere:
            note = _about_other_platforms(found.elsewhere, configured.selection.filters.platforms)
            sys.stderr.write(f"note: {note}\n")
        # With `recheck`, a restored mirror may not have asked about any project.
        has_asked_all = is_resolved and not (done.problems or limits.recheck)
        done.problems += found.problems
        done.problems += _without_usable_release(node, configured.selection, databases.catalog)
        done.problems += gaps(configured.selection, found.closure, databases)
        last_sync = [scope_of(configured, databases.catalog).fingerprint, done.problems]
        databases.catalog.set_mark(LAST_SYNC, json.dumps(last_sync)).result()
        # An earlier failure says nothing about this sync.
        covered = replace(status(configured, databases.catalog), syncs=history.SyncHistory())
    # A project without a solution holds up no other.
    is_up_to_date = has_asked_all and replace(covered, problems=[]).complete
    if is_up_to_date:
        restore_mark.unlink(missing_ok=True)
    # Read again: `dpip index remove` may have ended the index during the sync.
    if key := read(settings.home).selection.publish:
        try:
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


def record_result(home: Path, done: SyncRound, covered: Coverage) -> Coverage:
    """Record a sync that has run to its end; return the coverage with the new history."""
    with Databases(home) as databases:
        failing = SyncQueue(databases.catalog).failing(1)
        # A project that has failed before may still be waiting for its next attempt.
        state = "" if done.failed else " waits for a retry after"
        reasons = [f"{project.name}{state}: {project.problem}" for project in failing]
        reasons += done.problems
        if not covered.complete:
            reasons.append("the mirror is incomplete")
        syncs = history.record(databases.catalog, reasons[0] if reasons else None, time.time())
    return replace(covered, syncs=syncs)


@contextlib.contextmanager
def recording_failure(home: Path) -> Iterator[None]:
    """Record a sync as failed if the block raises a DpipError."""
    try:
        yield
    except NoMirror:
        raise
    except DpipError as error:
        # The disk may be the very reason.
        with contextlib.suppress(DpipError), Databases(home) as databases:
            history.record(databases.catalog, error.message, time.time())
        raise


def _withheld(node: Admin, name: str, files: Files) -> Collection[str]:
    """Ask a node which of a project's files are blocked or in cooldown. Raises DpipError."""
    return node.post(WITHHELD_FILES, name=name, files=files)


def _without_usable_release(node: Admin, selection: MirrorConfig, catalog: Catalog) -> list[str]:
    """Return a message for each named project of which a target has only withheld releases."""
    # With dependencies, the resolver has chosen other releases, or has reported that it cannot.
    if selection.filters.latest is None or selection.with_dependencies:
        return []
    problems = []
    with contextlib.suppress(NotRunning):  # The sync has reported that.
        for name in sorted(selection.allow):
            listed = page.files if (page := catalog.project(name)) else ()
            files = [(file.filename, file.sha256 or "", file.upload_time) for file in listed]
            withheld = set(_withheld(node, name, files)) if files else set()
            if any(
                of_target and all(file.filename in withheld for file in of_target)
                for of_target in selection.filters.files_by_target(listed)
            ):
                for_whom = "" if len(withheld) == len(files) else " for some Python or platform"
                problems.append(
                    f"all mirrored releases of {name}{for_whom} are blocked or in cooldown;"
                    " raise `latest`, or set `with-dependencies`"
                )
    return problems


def _store_closure(
    settings: Settings,
    node: Admin,
    configured: ConfiguredMirror,
    catalog: Catalog,
    regained: Closure,
) -> FoundClosure:
    """Resolve and store the dependencies of a mirror's projects; return what the resolver found.

    If resolving fails, even for one project, the last resolved dependencies stay. Raises DpipError
    if it fails for all.
    """
    if not configured.selection.with_dependencies:
        return FoundClosure({}, [], {})
    found = find_closure(
        settings,
        configured.selection,
        configured.inputs.installs,
        withheld=partial(_withheld, node),
    )
    before, rules = scope_of(configured, catalog).closure, fingerprint_of(configured, {})
    before = {**before, **{name: x.union(before.get(name, ())) for name, x in regained.items()}}
    keep = math.inf if found.problems else configured.selection.keep
    is_by_owner = not found.problems and catalog.get_mark(CLOSURE_RULES) != rules
    closure = leaving.with_leavers(
        catalog, before, found.closure, time.time(), keep, is_by_owner=is_by_owner
    )
    catalog.set_mark(CLOSURE, encode_closure(closure))
    catalog.set_mark(CLOSURE_RULES, rules).result()
    return found


def _about_other_platforms(elsewhere: Mapping[str, str], platforms: Sequence[str] | None) -> str:
    wanted = [*dict.fromkeys([*(platforms or PLATFORM_FAMILIES), *sorted(elsewhere.values())])]
    return (
        f"uv and poetry lock for all platforms, and will lack {', '.join(sorted(elsewhere))}; to"
        f" mirror those, set `platforms = {json.dumps(wanted)}` in mirror.toml"
    )
