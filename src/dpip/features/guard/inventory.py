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
from dpip.features.guard.policy.store import GuardHistory, Install, SentFile
from dpip.features.guard.rules import Subject
from dpip.simple.names import version_in

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence

    from dpip.features.guard.answers import (
        HoldingJson,
        NodeState,
    )
    from dpip.features.guard.copies.copies import Copy
    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.features.guard.policy.policy import ClientActivity, Guard
    from dpip.settings import Settings


class Holding(msgspec.Struct, frozen=True):
    """A copy of a release.

    `kind` is "stored" (`where` is a file name), "installed" (a folder), "removed" (a folder
    that had it), "missing" (a folder that had it, and that may have moved), "downloaded" (the
    address of a client, after the name of its token), "passed-on" (the same, for a member that
    says itself where the file went) or "dismissed" (a download or a missing folder that a person
    has dealt with).
    """

    node: str
    machine: str
    release: str
    kind: str
    where: str
    since: float
    member: str = ""
    """For a download by the node of a member, the name of its machine."""

    @property
    def project(self) -> str:
        """The name in `release`."""
        return self.release.partition("==")[0]

    @property
    def version(self) -> str:
        """The version in `release`."""
        return self.release.partition("==")[2]

    @property
    def is_untraced(self) -> bool:
        """Whether it may be in an environment that dpip cannot read, until that is dismissed."""
        return self.kind in {"downloaded", "missing"}

    @property
    def place(self) -> str:
        """Who has a copy outside the store, as in "downloaded by alice at 10.0.0.7"."""
        if self.kind == "installed":
            return f"installed in {self.where}"
        if self.kind == "removed":
            return f"installed in {self.where} (since removed)"
        if self.kind == "missing":
            return f"installed in {self.where} (since moved or deleted)"
        if self.kind == "dismissed":
            return f"seen at {self.where} (dismissed)"
        if is_loopback(self.where):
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


def state_of(copies: Collection[Holding]) -> NodeState:
    """Return how far a node with some copies, and its clients, are from being rid of them."""
    kinds = {copy.kind for copy in copies}
    if "installed" in kinds:
        return "installed"
    if any(copy.is_untraced for copy in copies):
        return "downloaded"
    if "dismissed" in kinds:
        return "dismissed"
    return "gone" if "removed" in kinds else "stored"


class SharedDownloads(Protocol):
    """The downloads from all servers of a team that has several."""

    def add(self, downloads: Mapping[SentFile, float]) -> None:
        """Store downloads with their times."""

    def of(self, wanted: Subject) -> list[tuple[Subject, SentFile, float, bool]]:
        """Return each download with its release, its time, and whether it is dismissed."""

    def dismiss(self, downloads: Mapping[SentFile, float]) -> None:
        """Mark downloads that `of` has returned with these times."""


class Inventory:
    """Knows what is stored, installed and downloaded. Methods block, so call them in a thread."""

    def __init__(
        self, guards: GuardsByIndex, settings: Settings, of_team: SharedDownloads | None
    ) -> None:
        self._guards = guards
        self._settings = settings
        self._of_team = of_team
        self.history = GuardHistory(settings.home)

    def save(self, requests: Collection[str], activity: ClientActivity) -> None:
        """Store the requested projects, the downloads, and what commands have made of theirs."""
        if self._of_team is not None:
            # Only this machine learns where the downloads of its own commands went.
            downloads = activity.downloads.items()
            self._of_team.add({download: at for download, at in downloads if not download.command})
        if requests or activity.downloads:
            self.history.add(requests, activity.downloads)
        for ended in activity.ended_commands:
            self.history.end_command(ended)

    def note_installed(self, copies: Iterable[Copy]) -> None:
        """Remember what a command has found installed, so that its removal will show."""
        # Archives have no tags.
        installs = [Install(copy.project, copy.version, copy.place) for copy in copies if copy.tags]
        self.history.add_installs(dict.fromkeys(installs, time.time()))

    def who_has(self, subject: Subject) -> list[Holding]:
        """Return the copies in this home, in its environments, and at its clients."""
        copies: list[Holding] = []
        for guard in self._guards.all():
            copies += self.copies(guard, subject)
        if self._of_team is not None:
            known = {_identity(copy) for copy in copies}
            counted = {_identity(copy) for copy in copies if copy.is_untraced}
            for release, download, since, is_dismissed in self._of_team.of(subject):
                kind = "dismissed" if is_dismissed else "downloaded"
                copy = self._holding(release, kind, download.client, since, download.member)
                # What was dismissed here may have been downloaded again, from another server.
                if _identity(copy) not in (known if is_dismissed else counted):
                    copies.append(copy)
        return list(dict.fromkeys(copies))

    def dismiss(self, subject: Subject, copies: Sequence[Holding]) -> None:
        """Record that a person has dealt with some of the untraced copies of a subject."""
        wanted = set(map(_identity, copies))
        downloads = []
        for guard in self._guards.all():
            name, files = guard.files_of(subject)
            releases = {file.key: Subject(name, version_in(file.filename, name)) for file in files}
            for key, client, member, _, _ in self.history.downloads(releases):
                if (str(releases[key]), client, member) in wanted:
                    downloads.append(SentFile(key, client, member))
        missing = [copy for copy in copies if copy.kind == "missing"]
        installs = [Install(copy.project, copy.version, copy.where) for copy in missing]
        self.history.dismiss_copies(downloads, installs)
        if self._of_team is not None:
            shared = {
                download: since
                for release, download, since, _ in self._of_team.of(subject)
                if (str(release), download.client, download.member) in wanted
            }
            self._of_team.dismiss(shared)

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
            self.history.add_installs(
                {Install(name, version, folder): since for folder, version, since, _ in current}
            )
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
        for version, folder, since, is_dismissed in earlier:
            is_covered = any(release.covers(version) for release in subjects)
            if is_covered and (version, folder) not in present:
                kind = _kind_of_absent_copy(folder, is_dismissed=is_dismissed)
                yield self._holding(Subject(name, version), kind, folder, since)

        for key, client, member, since, is_dismissed in self.history.downloads(releases):
            kind = "dismissed" if is_dismissed else "downloaded"
            yield self._holding(releases[key], kind, client, since, member)

    def _holding(
        self, release: Subject, kind: str, where: str, since: float, member: str = ""
    ) -> Holding:
        node, machine = self._settings.name, socket.gethostname()
        return Holding(node, machine, str(release), kind, where, since, member)


def _identity(copy: Holding) -> tuple[str, str, str]:
    return copy.release, copy.where, copy.member


def _kind_of_absent_copy(folder: str, *, is_dismissed: bool) -> str:
    """Return the `kind` of a copy that was once in an environment, and is not found there now."""
    # Without its parent, an environment may have moved, or its disk may be unplugged.
    if not os.path.lexists(Path(folder).parent):
        return "dismissed" if is_dismissed else "missing"
    return "installed" if is_unreadable(folder) else "removed"


def _may_be_from(info: Path, filename: str) -> bool:
    """Return False if the tags in a metadata folder are those of another wheel."""
    try:
        tags = parse_wheel_filename(filename)[3]
        lines = (info / "WHEEL").read_text("utf-8").lower().splitlines()
        own = [parse_tag(line[4:].strip()) for line in lines if line.startswith("tag:")]
    except (OSError, ValueError):
        return True
    return not own or any(tags & each for each in own)
