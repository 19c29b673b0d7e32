"""`dpip outdated`: reads the files, has the node check their releases, and keeps doing so."""

from __future__ import annotations

import os
import sys
import time
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError, NotRunning, UsageError
from dpip.base.files.cache_directory import state as file_state
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result
from dpip.cli.text import printable
from dpip.client.node import users
from dpip.client.node.link import NodeLink
from dpip.client.proxy.own_commands import HomeNode
from dpip.features.guard.copies.copies import NodeJudge
from dpip.features.guard.copies.environments import remember_environments, used_environments
from dpip.features.guard.copies.installs import copies_in
from dpip.features.team.status import ensure_current
from dpip.features.watch.answers import CHECK_LOCKED, GONE_BAD, RULES_VERSION
from dpip.features.watch.findings import finding
from dpip.features.watch.locks import nearest_locks, read_locked
from dpip.features.watch.other_indexes import request_pages
from dpip.features.watch.report import print_findings, summary
from dpip.ipc.admin import Admin
from dpip.projects.files import ProjectFiles
from dpip.projects.upgrades import advice_to_upgrade
from dpip.store.catalog.file_records import UNVERIFIED

if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

    from dpip.features.watch.answers import LockedRelease, LockFinding, PinFinding
    from dpip.features.watch.locks import WatchedLock
    from dpip.settings import Settings

EXIT_GONE_BAD, EXIT_UNCHECKED = 1, 9
BATCH = 32
"""Releases in one request to the node, which must answer within a minute."""
POLL = 2.0
"""Seconds between looks at the files and at the version of the node's rules."""
INTERVAL = 60.0
"""Seconds between looks at the pages. The node asks their index only for those that are stale.

It is shorter if `page_max_age` is."""
GRACE = 60.0
"""Seconds for which a node stays as somebody has left it: stopped, or with other variables."""


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "-r",
        "--requirement",
        action="append",
        default=[],
        type=Path,
        metavar="FILE",
        help="Check this lock or requirements file (default: the project's); can be repeated",
    )
    parser.add_argument("--follow", action="store_true", help="Print new changes until Ctrl-C")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print the findings; returns the exit code."""
    config = settings.load()
    paths = list(dict.fromkeys(args.requirement)) or nearest_locks(Path.cwd())
    watched = _WatchedFiles(paths, config)
    if args.follow:
        _follow(watched, config, as_json=args.json)
    with users.unregistering(config.home):
        admin = ensure_current(config).admin
        findings = watched.check(admin, confirms=True)
        _report_environments(config.home, admin, findings)
    print_findings(findings, names_files=len(paths) > 1, as_json=args.json)
    watched.note_omissions()
    if not args.json:
        names = {release.name for release in watched.releases}
        print_result(None, summary(names, findings, list(map(str, paths))), as_json=False)
    kinds = {found["kind"] for found in findings}
    if kinds & GONE_BAD:
        return EXIT_GONE_BAD
    has_unread_lines = any(lock.has_unread_lines for lock in watched.locks.values())
    return EXIT_UNCHECKED if "unchecked" in kinds or has_unread_lines else 0


def _report_environments(home: Path, admin: Admin, findings: Sequence[PinFinding]) -> None:
    """Show the node this folder's environments, so that `who-has` sees a bad release go."""
    environments = remember_environments(home, used_environments((), os.environ))
    if names := {found["name"] for found in findings if found["kind"] in GONE_BAD}:
        copies = [copy for copy in copies_in(environments) if copy.project in names]
        with suppress(DpipError):
            NodeJudge(admin).examine(copies, seen_at={}, are_new=False)


class _WatchedFiles:
    """The releases in some files. Raises UsageError."""

    def __init__(self, paths: Sequence[Path], config: Settings) -> None:
        self.paths = paths
        self._config = config
        self._states: dict[Path, object] = {}
        self._last_seen: dict[Path, object] = {}
        self._logins: dict[str, str] = {}
        self.locks = self._read()

    @property
    def releases(self) -> list[LockedRelease]:
        """The releases of all files, each once."""
        return sorted({release for lock in self.locks.values() for release in lock.releases})

    def note_omissions(self) -> None:
        """Say in one line for each file what it has besides the pins that can be checked."""
        for path, lock in self.locks.items():
            if lock.omissions:
                line = f"note: not checked in {path}: {'; '.join(lock.omissions)}"
                sys.stderr.write(f"{printable(line)}\n")

    def reread(self) -> bool:
        """Return whether a file has changed. An invalid one, as during a merge, changes nothing."""
        states: dict[Path, object] = {path: file_state(str(path)) for path in self._states}
        before, self._last_seen = self._last_seen, states
        # A file that is still being written may be valid, and end in `lamp==1` for `lamp==1.10`.
        if states == self._states or states != before:
            return False
        self._states = states
        try:
            self.locks = self._read()
        except UsageError as error:
            sys.stderr.write(f"warning: {error.message}; its earlier contents are watched\n")
        else:
            self.note_omissions()
        return True

    def _read(self) -> dict[Path, WatchedLock]:
        files = ProjectFiles()
        states: dict[Path, object] = {path: file_state(str(path)) for path in self.paths}
        locks = {path: read_locked(path, files, self._config) for path in self.paths}
        self._states = {path: file_state(str(path)) for path in files.texts} | states
        self._logins = {root: url for lock in locks.values() for root, url in lock.logins.items()}
        return locks

    def check(self, admin: Admin, *, confirms: bool) -> list[PinFinding]:
        """Return what has happened to the releases. Raises DpipError if the node does not say.

        With `confirms`, the indexes are asked even for pages that are fresh.
        """
        releases = self.releases
        answers: list[list[LockFinding]] = []
        for start in range(0, len(releases), BATCH):
            try:
                answers += self._check(admin, releases[start : start + BATCH], confirms=confirms)
            except DpipError as error:
                if not start:
                    raise
                # What was found before must not be lost.
                answers += ([finding("unchecked", x, error.message)] for x in releases[start:])
                break
        by_release = dict(zip(releases, answers, strict=True))
        findings = (
            _with_file(found, path)
            for path, lock in self.locks.items()
            for release in sorted(lock.releases)
            for found in by_release[release]
        )
        # A file may pin a release several times, as for different platforms.
        return list({_key(found): found for found in findings}.values())

    def _check(
        self, admin: Admin, releases: Sequence[LockedRelease], *, confirms: bool
    ) -> list[list[LockFinding]]:
        since = time.time()
        requested: dict[str, str] = {}
        while True:
            answer = admin.post(
                CHECK_LOCKED, releases=releases, requested=requested, since=since, confirms=confirms
            )
            if not answer["due"]:
                return answer["findings"]
            node = HomeNode(self._config, NodeLink(self._config, admin.node))
            for index in {index for index, _ in answer["due"]}:
                names = {name for of_index, name in answer["due"] if of_index == index}
                login = self._logins.get(index.removesuffix(UNVERIFIED), "")
                requested |= request_pages(node, index, names, login)


def _with_file(found: LockFinding, path: Path) -> PinFinding:
    """Add the file to a finding, and for a bad release the way to replace it there."""
    hint = found["hint"]
    if found["kind"] in GONE_BAD and not hint:
        hint = advice_to_upgrade(path, found["name"], found["version"])
    return {**found, "hint": hint, "file": str(path)}


def _key(found: PinFinding) -> tuple[str, ...]:
    return found["file"], found["kind"], found["name"], found["version"], found["locked"]


class _FollowedNode:
    """The node of a command that runs for days, and so must not keep others from replacing it."""

    def __init__(self, config: Settings) -> None:
        self._config = config
        self._lost_at: float | None = None
        self._own = self._ensure()

    def _ensure(self) -> Admin:
        with users.unregistering(self._config.home):
            return Admin(self._config.home, ensure_current(self._config).node)

    def admin(self) -> Admin:
        """Return the node that runs. Raises NotRunning, and the errors of `ensure_current`."""
        running = Admin.find(self._config.home)
        if running and running.node.pid == self._own.node.pid:
            return running
        # Starting one at once would get ahead of `dpip node restart`, and of its options.
        if self._lost_at is None:
            self._lost_at = time.monotonic()
        elif time.monotonic() - self._lost_at >= GRACE:
            self._lost_at = None
            running = self._own = self._ensure()
        if running is None:
            raise NotRunning("the node has stopped, and will be started in a minute")
        return running


def _follow(watched: _WatchedFiles, config: Settings, *, as_json: bool) -> None:
    """Print each finding when it appears, until the user ends the command."""
    node = _FollowedNode(config)
    known: dict[tuple[str, ...], PinFinding] = {}
    watched.note_omissions()
    version, due, failure = "", 0.0, ""
    while True:
        try:
            admin = node.admin()
            before, version = version, admin.get(RULES_VERSION)
            if watched.reread() or version != before or time.monotonic() >= due:
                with users.unregistering(config.home):
                    findings = watched.check(admin, confirms=False)
                new = [found for found in findings if _key(found) not in known]
                print_findings(new, names_files=len(watched.paths) > 1, as_json=as_json)
                known = _still_known(known, findings)
                due, failure = time.monotonic() + min(INTERVAL, config.page_max_age), ""
        except DpipError as error:
            if error.message != failure:
                sys.stderr.write(f"warning: {error.message}; dpip keeps trying\n")
            due, failure = 0.0, error.message
        _pause()


def _pause() -> None:
    time.sleep(POLL)


def _still_known(
    known: dict[tuple[str, ...], PinFinding], findings: Sequence[PinFinding]
) -> dict[tuple[str, ...], PinFinding]:
    """Return the findings that count as reported from now on."""
    # An outage does not end what was reported, or that would be reported again afterwards.
    unchecked = {found["name"] for found in findings if found["kind"] == "unchecked"}
    kept = {key: found for key, found in known.items() if found["name"] in unchecked}
    return kept | {_key(found): found for found in findings}
