"""`dpip peers events`: the node's latest changes, or with `-r` those of a lock file's packages."""

from __future__ import annotations

import sys
import time
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError, NotRunning, UsageError
from dpip.base.files.cache_directory import state as file_state
from dpip.base.units import counted
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result
from dpip.cli.streams import print_summary
from dpip.cli.text import printable
from dpip.client.node import users
from dpip.client.node.link import NodeLink
from dpip.client.proxy.own_commands import HomeNode
from dpip.features.peers.commands import print_events
from dpip.features.team.status import ensure_current
from dpip.features.watch.answers import CHECK_LOCKED, RULES_VERSION
from dpip.features.watch.findings import describe, finding
from dpip.features.watch.locks import read_locked
from dpip.features.watch.other_indexes import request_pages
from dpip.ipc.admin import Admin
from dpip.projects.files import ProjectFiles
from dpip.store.catalog.file_records import UNVERIFIED

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Sequence

    from dpip.features.watch.answers import LockedRelease, LockFinding
    from dpip.settings import Settings

GONE_BAD, UNCHECKED = 1, 9
"""Exit codes."""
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
        help="Report new releases, yanks and blocks of what this lock or requirements file pins",
    )
    parser.add_argument("--follow", action="store_true", help="Print new changes until Ctrl-C")
    parser.add_argument(
        "-n", type=int, default=20, metavar="N", help="Number of changes to show (default: 20)"
    )
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print the changes; returns the exit code."""
    config = settings.load()
    if not args.requirement:
        print_events(config, args)
        return 0
    watched = _WatchedFiles(args.requirement, config)
    if args.follow:
        _follow(watched, config, as_json=args.json)
    with users.unregistering(config.home):
        findings = watched.check(ensure_current(config).admin)
    _print(findings, as_json=args.json)
    if not (findings or args.json):
        print_summary(f"Nothing has happened to {counted(len(watched.releases), 'locked release')}")
    kinds = {found["kind"] for found in findings} - {"released"}
    return GONE_BAD if kinds - {"unchecked"} else UNCHECKED if kinds else 0


class _WatchedFiles:
    """The releases in some files. Raises UsageError."""

    def __init__(self, paths: Sequence[Path], config: Settings) -> None:
        self._paths = paths
        self._config = config
        self._states: dict[Path, object] = {}
        self._last_seen: dict[Path, object] = {}
        self._logins: dict[str, str] = {}
        self.releases = self._read()

    def reread(self) -> bool:
        """Return whether a file has changed. An invalid one, as during a merge, changes nothing."""
        states: dict[Path, object] = {path: file_state(str(path)) for path in self._states}
        before, self._last_seen = self._last_seen, states
        # A file that is still being written may be valid, and end in `lamp==1` for `lamp==1.10`.
        if states == self._states or states != before:
            return False
        self._states = states
        try:
            self.releases = self._read()
        except UsageError as error:
            sys.stderr.write(f"warning: {error.message}; its earlier contents are watched\n")
        return True

    def _read(self) -> list[LockedRelease]:
        files = ProjectFiles()
        states: dict[Path, object] = {path: file_state(str(path)) for path in self._paths}
        locked = [read_locked(path, files, self._config) for path in self._paths]
        self._states = {path: file_state(str(path)) for path in files.texts} | states
        self._logins = {root: url for each in locked for root, url in each.logins.items()}
        return sorted({release for each in locked for release in each.releases})

    def check(self, admin: Admin) -> list[LockFinding]:
        """Return what has happened to the releases. Raises DpipError if the node does not say."""
        findings: list[LockFinding] = []
        for start in range(0, len(self.releases), BATCH):
            try:
                findings += self._check(admin, self.releases[start : start + BATCH])
            except DpipError as error:
                if not start:
                    raise
                # What was found before must not be lost.
                findings += (finding("unchecked", x, error.message) for x in self.releases[start:])
                break
        # Several files may lock the same release.
        return list({describe(found): found for found in findings}.values())

    def _check(self, admin: Admin, releases: Sequence[LockedRelease]) -> list[LockFinding]:
        since = time.time()
        requested: dict[str, str] = {}
        while True:
            answer = admin.post(CHECK_LOCKED, releases=releases, requested=requested, since=since)
            if not answer["due"]:
                return answer["findings"]
            node = HomeNode(self._config, NodeLink(self._config, admin.node))
            for index in {index for index, _ in answer["due"]}:
                names = {name for of_index, name in answer["due"] if of_index == index}
                login = self._logins.get(index.removesuffix(UNVERIFIED), "")
                requested |= request_pages(node, index, names, login)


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
    known: dict[tuple[str, ...], LockFinding] = {}
    version, due, failure = "", 0.0, ""
    while True:
        try:
            admin = node.admin()
            before, version = version, admin.get(RULES_VERSION)
            if watched.reread() or version != before or time.monotonic() >= due:
                with users.unregistering(config.home):
                    findings = watched.check(admin)
                known = _report_new(known, findings, as_json=as_json)
                due, failure = time.monotonic() + min(INTERVAL, config.page_max_age), ""
        except DpipError as error:
            if error.message != failure:
                sys.stderr.write(f"warning: {error.message}; dpip keeps trying\n")
            due, failure = 0.0, error.message
        _pause()


def _pause() -> None:
    time.sleep(POLL)


def _report_new(
    known: dict[tuple[str, ...], LockFinding], findings: Iterable[LockFinding], *, as_json: bool
) -> dict[tuple[str, ...], LockFinding]:
    """Print the findings that are not `known`, and return those that are from now on."""
    now: dict[tuple[str, ...], LockFinding] = {
        (x["kind"], x["name"], x["version"], x["locked"]): x for x in findings
    }
    _print((found for key, found in now.items() if key not in known), as_json=as_json)
    # An outage does not end what was reported, or that would be reported again afterwards.
    unchecked = {found["name"] for found in now.values() if found["kind"] == "unchecked"}
    return {key: found for key, found in known.items() if found["name"] in unchecked} | now


def _print(findings: Iterable[LockFinding], *, as_json: bool) -> None:
    for found in findings:
        print_result(found, printable(describe(found)), as_json=as_json)
    sys.stdout.flush()
