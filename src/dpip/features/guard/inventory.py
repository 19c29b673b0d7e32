"""Where the copies of a release are, for `dpip rules who-has` and for alarms."""

from __future__ import annotations

import contextlib
import os
import socket
import time
from pathlib import Path
from typing import TYPE_CHECKING, Protocol

import msgspec
from packaging.tags import parse_tag
from packaging.utils import parse_wheel_filename

from dpip.base.errors import DpipError
from dpip.base.http.addresses import is_loopback
from dpip.features.guard.copies.environments import installations, is_unreadable, known_environments
from dpip.features.guard.policy.store import GuardHistory
from dpip.features.guard.rules import Subject
from dpip.simple.names import version_in

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping

    from dpip.features.guard.answers import (
        HoldingJson,
        NodeState,
    )
    from dpip.features.guard.copies.copies import Copy
    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.features.guard.policy.policy import Guard
    from dpip.settings import Settings

_CLOCK_SLACK = 0.1
"""Seconds by which the time of a folder may lag behind the clock."""


class Holding(msgspec.Struct, frozen=True):
    """A copy of a release.

    `kind` is "stored" (`where` is a file name), "installed" (a folder), "removed" (a folder
    that had it) or "downloaded" (the address of a client, after the name of its token).
    """

    node: str
    machine: str
    release: str
    kind: str
    where: str
    since: float
    latest: float = 0.0
    """When it was last downloaded, or last installed before its removal; 0 if that is not known."""

    @property
    def version(self) -> str:
        """The version in `release`."""
        return self.release.partition("==")[2]

    @property
    def is_own_download(self) -> bool:
        """Whether a program on the node's own machine has downloaded it."""
        return self.kind == "downloaded" and is_loopback(self.where)

    @property
    def place(self) -> str:
        """Who has a copy outside the store, as in "downloaded by alice at 10.0.0.7"."""
        if self.kind == "removed":
            return f"installed in {self.where} (since removed)"
        if self.kind != "downloaded":
            return f"{self.kind} in {self.where}"
        if self.is_own_download:
            return f"downloaded by {self.where} (this machine)"
        return f"downloaded by {self.where}"

    def as_dict(self, member: str) -> HoldingJson:
        """Return the JSON form. `member` has reported the copy; it is empty for this node."""
        return {
            "node": self.node,
            "machine": self.machine,
            "release": self.release,
            "kind": self.kind,
            "where": self.where,
            "since": self.since,
            "url": member,
        }


def remaining(copies: Iterable[Holding]) -> list[Holding]:
    """Return those copies of one node that its own machine may still have outside the store.

    A download counts until an environment that has got its release since then lacks it.
    """
    copies = list(copies)
    removed = [copy for copy in copies if copy.kind == "removed"]

    def is_accounted_for(download: Holding) -> bool:
        installs = (copy.latest for copy in removed if copy.release == download.release)
        return any(download.latest <= installed_at + _CLOCK_SLACK for installed_at in installs)

    return [
        copy
        for copy in copies
        if copy.kind == "installed" or (copy.is_own_download and not is_accounted_for(copy))
    ]


def state_of(copies: Collection[Holding]) -> NodeState:
    """Return how far the machine of a node with some copies is from being rid of them."""
    if left := remaining(copies):
        return "installed" if any(copy.kind == "installed" for copy in left) else "downloaded"
    return "gone" if any(copy.kind == "removed" for copy in copies) else "stored"


class SharedDownloads(Protocol):
    """The downloads from all servers of a team that has several."""

    def add(self, downloads: Mapping[tuple[str, str], float]) -> None:
        """Store the times of downloads by (file key, client)."""

    def of(self, wanted: Subject) -> list[tuple[Subject, str, float]]:
        """Return release, client and time of each download."""


class Inventory:
    """Knows what is stored, installed and downloaded. Methods block, so call them in a thread."""

    def __init__(
        self, guards: GuardsByIndex, settings: Settings, of_team: SharedDownloads | None
    ) -> None:
        self._guards = guards
        self._settings = settings
        self._of_team = of_team
        self.history = GuardHistory(settings.home)

    def save(self, requests: Collection[str], downloads: Mapping[tuple[str, str], float]) -> None:
        """Store the requested projects, and the times of downloads by (file key, client)."""
        if self._of_team is not None:
            self._of_team.add(downloads)
        if requests or downloads:
            self.history.add(requests, downloads)

    def note_installed(self, copies: Iterable[Copy], *, are_new: bool) -> None:
        """Remember what a command has found installed, so that its removal will show."""
        now = time.time()
        # Archives have no tags.
        rows = [(copy.project, copy.version, copy.place, now) for copy in copies if copy.tags]
        self.history.add_installs(rows, is_exact=are_new)

    def who_has(self, subject: Subject) -> list[Holding]:
        """Return the copies in this home, in its environments, and at its clients."""
        copies: list[Holding] = []
        for guard in self._guards.all():
            copies += self.copies(guard, subject)
        if self._of_team is not None:
            known = {(copy.release, copy.where) for copy in copies}
            for release, client, since in self._of_team.of(subject):
                if (str(release), client) not in known:
                    copies.append(self._holding(release, "downloaded", client, since))
        return list(dict.fromkeys(copies))

    def copies(self, guard: Guard, subject: Subject) -> Iterator[Holding]:
        """Yield the copies that this node has seen itself, of the files of one guard's index."""
        name, files = guard.files_of(subject)
        releases = {file.key: Subject(name, version_in(file.filename, name)) for file in files}
        for file in files:
            archive = guard.catalog.archive(file.sha256)
            if archive is not None:
                yield self._holding(releases[file.key], "stored", file.filename, archive.stored_at)

        earlier = self.history.installs(name)
        folders = known_environments(self._settings.home) | {Path(row[1]) for row in earlier}
        current = list(installations(sorted(folders), name))
        with contextlib.suppress(DpipError):  # On a full disk, the copies still have to be found.
            rows = [(name, version, folder, since) for folder, version, since, _ in current]
            self.history.add_installs(rows, is_exact=True)
        for folder, version, since, info in current:
            is_copy = subject.covers(version)
            if subject.sha256:
                # Installed packages do not record the hash of their archive.
                of_version = (file for file in files if releases[file.key].covers(version))
                # A wheel can lie about its tags, so one that the node has had always counts.
                is_copy = any(
                    guard.catalog.archive(file.sha256) or _may_be_from(info, file.filename)
                    for file in of_version
                )
            if is_copy:
                yield self._holding(Subject(name, version), "installed", folder, since)

        present = {(version, folder) for folder, version, _, _ in current}
        subjects = list(releases.values()) if subject.sha256 else [subject]
        for version, folder, since, latest in earlier:
            is_missing = (version, folder) not in present
            # Without its parent, an environment may have moved, or its disk may be unplugged.
            is_in_reach = os.path.lexists(Path(folder).parent)
            if is_missing and is_in_reach and any(x.covers(version) for x in subjects):
                kind = "installed" if is_unreadable(folder) else "removed"
                yield self._holding(Subject(name, version), kind, folder, since, latest)

        for key, client, since, latest in self.history.downloads(releases):
            yield self._holding(releases[key], "downloaded", client, since, latest)

    def _holding(
        self, release: Subject, kind: str, where: str, since: float, latest: float = 0.0
    ) -> Holding:
        node, machine = self._settings.name, socket.gethostname()
        return Holding(node, machine, str(release), kind, where, since, latest)


def _may_be_from(info: Path, filename: str) -> bool:
    """Return False if the tags in a metadata folder are those of another wheel."""
    try:
        tags = parse_wheel_filename(filename)[3]
        lines = (info / "WHEEL").read_text("utf-8").lower().splitlines()
        own = [parse_tag(line[4:].strip()) for line in lines if line.startswith("tag:")]
    except (OSError, ValueError):
        return True
    return not own or any(tags & each for each in own)
