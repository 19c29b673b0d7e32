"""`dpip outdated`: has the node check the releases in lock files, once or until Ctrl-C.

A *finding* is one thing that has happened to a release, such as a yank (`answers.py`). A *copy* is
a package that is installed in one of the project's environments.
"""

from __future__ import annotations

import sys
import time
from operator import attrgetter
from pathlib import Path
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import DpipError, NotRunning
from dpip.cli.arguments import add_json
from dpip.cli.output import print_result
from dpip.client.node import users
from dpip.features.team.status import ensure_current
from dpip.features.watch.answers import GONE_BAD, RULES_VERSION
from dpip.features.watch.checking import ReleaseCheck
from dpip.features.watch.environments import installed_copies, judge_copies
from dpip.features.watch.files import WatchedFiles
from dpip.features.watch.report import FindingsPrinter, summary
from dpip.ipc.admin import Admin
from dpip.projects.upgrades import advice_to_upgrade

if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

    from dpip.features.watch.answers import LockFinding, PinFinding
    from dpip.features.watch.locks import WatchedLock
    from dpip.settings import Settings

EXIT_GONE_BAD, EXIT_UNCHECKED = 1, 9
POLL = 2.0
"""Seconds between looks at the files and at the version of the node's rules."""
INTERVAL = 60.0
"""Seconds between checks with `--follow`, unless the setting `page_max_age` is shorter."""
GRACE = 60.0
"""Seconds that `--follow` waits before it restarts its node, if that was stopped or replaced."""
_FindingKey = tuple[str, ...]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    """Declare the options."""
    parser.add_argument(
        "-r",
        "--requirement",
        action="append",
        default=[],
        type=Path,
        metavar="FILE",
        help="Check this lock or requirements file, or - for standard input (default: the"
        " project's files); can be repeated",
    )
    parser.add_argument("--follow", action="store_true", help="Print new changes until Ctrl-C")
    add_json(parser)


def run(args: argparse.Namespace) -> int:
    """Print the findings, and return the exit code."""
    config = settings.load()
    watched = WatchedFiles(args.requirement, config)
    printer = FindingsPrinter(as_json=args.json, lists_all=args.verbose > 0)
    if args.follow:
        watched.require_pins()
        _follow(watched, config, printer)  # This never returns.
    copies = installed_copies(config.home, watched.paths)
    if not copies:
        watched.require_pins()
    with users.unregistering(config.home):
        admin = ensure_current(config).admin
        findings = _check(admin, watched, config, confirms=True)
        findings += judge_copies(admin, copies, findings)
    printer.print_findings(findings, names_files=len(watched.locks) > 1)
    watched.note_omissions()
    has_bad_release = any(finding["kind"] in GONE_BAD for finding in findings)
    if not has_bad_release:
        # Without pins only the copies were checked, and not for yanks or deletions. That is enough
        # to report a bad one, but not to report success.
        watched.require_pins()
    if watched.locks and not args.json:
        print_result(None, summary(watched.locks, findings), as_json=False)
    if has_bad_release:
        return EXIT_GONE_BAD
    has_unchecked = any(finding["kind"] == "unchecked" for finding in findings)
    has_unread_lines = any(lock.has_unread_lines for lock in watched.locks.values())
    return EXIT_UNCHECKED if has_unchecked or has_unread_lines else 0


def _check(
    admin: Admin, watched: WatchedFiles, config: Settings, *, confirms: bool
) -> list[PinFinding]:
    """Return what has happened to the pinned releases. Raises DpipError if the node does not say.

    With `confirms`, the indexes are asked even for pages that are fresh.
    """
    check = ReleaseCheck(admin, watched.logins, config, confirms=confirms)
    by_release = check.findings_of(watched.releases)
    # The dict drops repeats: a file may pin a release several times, as for different platforms.
    by_key: dict[_FindingKey, PinFinding] = {}
    for path, lock in watched.locks.items():
        for release in sorted(lock.releases, key=attrgetter("name", "version")):
            for finding in by_release[release]:
                with_file = _with_file(finding, path, lock)
                by_key[_key(with_file)] = with_file
    return list(by_key.values())


def _with_file(finding: LockFinding, path: Path, lock: WatchedLock) -> PinFinding:
    """Add the file to a finding, and for a bad release the way to replace it there."""
    hint = finding["hint"]
    if finding["kind"] in GONE_BAD and not hint:
        hint = advice_to_upgrade(path, finding["name"], finding["version"]).text
    is_indirect = finding["name"] in lock.indirect
    return {**finding, "hint": hint, "file": str(path), "installed": False, "indirect": is_indirect}


def _key(finding: PinFinding) -> _FindingKey:
    """Return what tells a finding from others. A new wording of its reason makes no new one."""
    return finding["file"], finding["kind"], finding["name"], finding["version"], finding["locked"]


class _FollowedNode:
    """The node that `--follow` asks. That runs for days, so others may stop or replace the node."""

    def __init__(self, config: Settings) -> None:
        self._config = config
        self._lost_at: float | None = None
        """When another node than `_own`, or none, was first seen, by the monotonic clock."""
        self._own = self._ensure()

    def _ensure(self) -> Admin:
        """Return a node with this command's settings, which is started if need be."""
        with users.unregistering(self._config.home):
            return Admin(self._config.home, ensure_current(self._config).node)

    def admin(self) -> Admin:
        """Return the node that runs. If ours has been gone for `GRACE` seconds, start it again.

        Raises NotRunning, and the errors of `ensure_current`.
        """
        running = Admin.find(self._config.home)
        if running and running.node.pid == self._own.node.pid:
            return running
        # `dpip node restart` may be under way. A node started now would lack that one's options.
        if self._lost_at is None:
            self._lost_at = time.monotonic()
        elif time.monotonic() - self._lost_at >= GRACE:
            self._lost_at = None
            running = self._own = self._ensure()
        if running is None:
            raise NotRunning("the node has stopped, and will be started in a minute")
        return running


def _follow(watched: WatchedFiles, config: Settings, printer: FindingsPrinter) -> None:
    """Print each finding when it appears, until the user ends the command."""
    node = _FollowedNode(config)
    watched.note_omissions()
    reported: dict[_FindingKey, PinFinding] = {}
    rules_version: str | None = None
    last_failure: str | None = None
    next_check_at = 0.0
    while True:
        try:
            admin = node.admin()
            earlier_version = rules_version
            rules_version = admin.get(RULES_VERSION)
            has_changed = watched.reread() or rules_version != earlier_version
            if has_changed or time.monotonic() >= next_check_at:
                with users.unregistering(config.home):
                    findings = _check(admin, watched, config, confirms=False)
                    copies = installed_copies(config.home, watched.paths)
                    findings += judge_copies(admin, copies, findings)
                new = [finding for finding in findings if _key(finding) not in reported]
                printer.print_findings(new, names_files=len(watched.locks) > 1)
                reported = _still_reported(reported, findings)
                next_check_at = time.monotonic() + min(INTERVAL, config.page_max_age)
                last_failure = None
        except DpipError as error:
            if error.message != last_failure:
                sys.stderr.write(f"warning: {error.message}; dpip keeps trying\n")
            last_failure = error.message
            next_check_at = 0.0
        _pause()


def _pause() -> None:
    time.sleep(POLL)


def _still_reported(
    reported: dict[_FindingKey, PinFinding], findings: Sequence[PinFinding]
) -> dict[_FindingKey, PinFinding]:
    """Return the findings that count as reported from now on."""
    # An unchecked package keeps its findings, or they would be printed again after an outage.
    unchecked = {finding["name"] for finding in findings if finding["kind"] == "unchecked"}
    kept = {key: finding for key, finding in reported.items() if finding["name"] in unchecked}
    return kept | {_key(finding): finding for finding in findings}
