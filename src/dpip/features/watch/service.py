"""The node's part of `dpip outdated`: it checks each locked release against indexes and rules.

It answers with *findings*: what has happened to each release (`answers.py`). A release is "deleted"
only if the node has seen it listed on the index that now lacks it, and otherwise "missing". During
an outage it is "unchecked".
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import msgspec
from packaging.version import InvalidVersion, Version

from dpip.base.errors import DpipError
from dpip.features.guard.rules import short_line
from dpip.features.watch.answers import CHECK_LOCKED, RULES_VERSION, LockedRelease
from dpip.features.watch.check_round import CheckRound, Unchecked
from dpip.features.watch.findings import files_of, project_finding, release_finding
from dpip.features.watch.page_checks import PageChecks
from dpip.features.watch.release_search import ReleaseSearch
from dpip.node.interfaces.service import Service
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.features.guard.policy.policy import Guard
    from dpip.features.guard.rules import ProjectRules
    from dpip.features.watch.answers import LockCheck, LockFinding
    from dpip.node.core import NodeCore

AT_ONCE = 8
"""Number of releases that are checked at the same time."""


class WatchService(Service):
    """Answers `dpip outdated`."""

    def __init__(self, core: NodeCore, guards: GuardsByIndex) -> None:
        self._core = core
        self._guards = guards
        self._page_checks = PageChecks(core)
        self._turns = asyncio.Semaphore(AT_ONCE)
        self.admin_handlers = [
            CHECK_LOCKED.handled_by(self._check_all),
            RULES_VERSION.handled_by(self._rules_version),
        ]

    async def _rules_version(self) -> str:
        """Return a text that changes whenever the rules do."""
        return f"{self._guards.main.policy.version} {self._core.changes.count}"

    async def _check_all(
        self,
        releases: list[Any],
        requested: dict[str, str],
        since: float,
        doubts: dict[str, str],
        *,
        confirms: bool,
    ) -> LockCheck:
        """Check each `LockedRelease` in `releases`. `CheckRound` explains the other arguments."""
        # The team's rules come first: they say which names are private, and must not go upstream.
        await self._core.rule_checks.require()
        await self._guards.main.policy.wait_for_feeds()
        check_round = CheckRound(since, confirms, requested, doubts)
        locked_releases = msgspec.convert(releases, list[LockedRelease])
        checks = (self._check(locked, check_round) for locked in locked_releases)
        return {
            "findings": await asyncio.gather(*checks),
            "due": check_round.due,
            "denied": check_round.denied,
            "open_pages": check_round.open_pages,
        }

    async def _check(self, locked: LockedRelease, check_round: CheckRound) -> list[LockFinding]:
        """Return all findings about one release."""
        try:
            Version(locked.version)
        except InvalidVersion:
            return [release_finding("unchecked", locked, "that is no valid version")]
        async with self._turns:
            findings = await self._check_indexes(locked, check_round)
            # The rules come second, because a new page may have brought a quarantine.
            block = await self._check_rules(locked)
        if block is None:
            return findings
        # A block explains why a file is gone, so only a newer release is reported beside it.
        return [block, *(finding for finding in findings if finding["kind"] == "released")]

    async def _check_indexes(
        self, locked: LockedRelease, check_round: CheckRound
    ) -> list[LockFinding]:
        """Return what the indexes say about a release."""
        if locked.is_local:
            return []
        search = ReleaseSearch(locked, self._core, self._page_checks, check_round)
        try:
            return await search.findings()
        except Unchecked as why:
            return [release_finding("unchecked", locked, str(why))]
        except DpipError as error:
            return [release_finding("unchecked", locked, error.message)]

    async def _check_rules(self, locked: LockedRelease) -> LockFinding | None:
        """Return the block or the quarantine that covers a release on any of its indexes."""
        for index_key in (*(index.key for index in locked.indexes), OWN_INDEX):
            guard = self._guards.of(index_key)
            if not guard.rules(locked.name):
                continue
            if finding := await asyncio.to_thread(_block_or_quarantine, guard, locked):
                return finding
        return None


def _block_or_quarantine(guard: Guard, locked: LockedRelease) -> LockFinding | None:
    """Return the block that covers a release on one index, or else its quarantine.

    This reads the catalog, so call it in a thread.
    """
    rules = guard.rules(locked.name)
    files = _names_and_hashes(guard, locked)
    # `why_blocked` would report a quarantine as a block too.
    blocks = replace(rules, quarantine=None)
    for filename, sha256 in files:
        why = blocks.why_blocked(locked.version, filename, sha256)
        if why is not None:
            return _block_finding(blocks, locked, filename or sha256, short_line(why))
    quarantine = rules.quarantine
    if quarantine and any(quarantine.covers(filename, sha256) for filename, sha256 in files):
        return project_finding("quarantined", locked, short_line(quarantine.reason))
    return None


def _block_finding(
    blocks: ProjectRules, locked: LockedRelease, file: str, reason: str
) -> LockFinding:
    """Return the finding for a blocked `file`: about its project, its release, or only itself."""
    if blocks.block():  # Without arguments, this asks about the whole project.
        return project_finding("blocked", locked, reason)
    if blocks.block(locked.version):
        return release_finding("blocked", locked, reason)
    finding = release_finding("blocked", locked, f"its file {file}, {reason}")
    return {**finding, "blocked_file": file}


def _names_and_hashes(guard: Guard, locked: LockedRelease) -> list[tuple[str, str]]:
    """Return the name and the SHA-256 of each file of a release, with "" for what is unknown."""
    project = guard.catalog.project(locked.name)
    listed = files_of(locked, project.files if project else ())
    files = [(file.filename, file.sha256 or "") for file in listed]
    # The page may lack the locked files, so their hashes are added. Without any, ("", "") lets the
    # rules for the whole release apply.
    hashes = locked.hashes or ("",)
    return files + [("", sha256) for sha256 in hashes]
