"""The record of what real runs have fetched: `dpip prefetch --build` and `-- COMMAND`.

A `Recording` belongs to a folder, and is kept in `state.db`. It is a claim about the past, like a
lock file: `planning/from_recordings.py` looks its files up again whenever it is used. A command may
have secrets, so only a hash of it is stored (docs/design.md#recorded-commands).
"""

from __future__ import annotations

import hashlib
import json
from typing import TYPE_CHECKING

import msgspec
from msgspec.structs import replace

from dpip.base.git.sources import is_repository_archive, repository_name
from dpip.home import Home
from dpip.resolver.search.facts import CandidateFile
from dpip.simple.filenames import release_of
from dpip.simple.names import project_from_filename
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases
from dpip.store.kept_pages import KeptPages
from dpip.store.state.prefetched import ADDITION, drop_additions, keep_addition, read_additions

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.resolver.search.facts import FileKind


class RecordedFile(msgspec.Struct, frozen=True, omit_defaults=True):
    """A file that a run has fetched, and the release that is in it."""

    filename: str
    sha256: str
    name: str
    version: str = ""
    """Empty if it is not known."""
    index: str = ""
    """Empty for an archive by URL, and for a file of a git repository."""
    was_yanked: bool = False
    route: str = DEFAULT_SOURCE
    """The source that the rules gave its name at that time, such as "private"."""
    built_requires: tuple[str, ...] | None = None
    """Of a source archive that the run has built: the Requires-Dist of the resulting wheel."""

    @classmethod
    def named(cls, filename: str, sha256: str, index: str = "") -> RecordedFile:
        """Return a file with the release that its name shows."""
        project = project_from_filename(filename) or filename
        if is_repository_archive(project, filename):
            return cls(filename, sha256, repository_name(project))
        if release := release_of(filename):
            return cls(filename, sha256, release[0], str(release[1]), index)
        return cls(filename, sha256, project, index=index)

    @property
    def kind(self) -> FileKind:
        """Whether it is a wheel."""
        return "wheel" if self.filename.endswith(".whl") else "sdist"

    @property
    def repository(self) -> str:
        """The name of the git repository that it is a part of; empty for other files."""
        project = project_from_filename(self.filename) or ""
        if is_repository_archive(project, self.filename):
            return repository_name(project)
        return ""

    def by_hash(self) -> CandidateFile:
        """Return the stored file. Its real URL may have a secret, and other content by now."""
        url = f"http://node.invalid/{self.filename}"
        return CandidateFile(self.filename, url, self.kind, self.sha256)


class TriedPackage(msgspec.Struct, frozen=True, omit_defaults=True):
    """A package in the environment of a trial install, with its Requires-Dist."""

    name: str
    version: str
    requires: tuple[str, ...] = ()
    is_local: bool = False
    is_from_git: bool = False


class Trial(msgspec.Struct, frozen=True):
    """How `--build` has ended for one file of a project."""

    project: str
    """The `LocalProject.identity`."""
    digest: str
    """The `Needs.digest`. A trial says nothing about other files or settings."""
    command: str = ""
    """The command that has succeeded with the network, if any."""
    failure: str = ""
    """Empty if it has also succeeded without."""
    has_everything: bool = False
    """Whether that command has installed all extras and groups."""
    installed: tuple[TriedPackage, ...] = ()
    without_extras: tuple[TriedPackage, ...] = ()
    """What an earlier run has installed, if only that could show which extras there are."""
    sources: tuple[str, ...] = ()
    """The `Concern.source` of each build that was in question just before or after it."""
    commits: tuple[str, ...] = ()
    """Those that the branches and tags of its git dependencies had."""
    package: str = ""
    """The name of the project itself, if the command has installed that."""
    extras: tuple[str, ...] = ()
    """Its Provides-Extra."""
    newer_releases: tuple[str, ...] = ()
    """Those that the tool has passed over, such as "lamp 2.0", if dpip cannot tell why."""
    planned: tuple[str, ...] = ()
    """The `Plan.releases` just after it. A plan with any other release has not been tried."""


class Recording(msgspec.Struct, frozen=True):
    """What one command, or one trial install, has fetched."""

    identity: str
    """A hash of what was run."""
    files: tuple[RecordedFile, ...] = ()
    platform: str = ""
    pythons: tuple[str, ...] = ()
    """Such as "3.12". For a command, these are the likely ones."""
    covered: tuple[str, ...] = ()
    """The `UnreadFile.version` of each file whose program has run to its end."""
    trial: Trial | None = None
    has_failed: bool = False
    """Whether the command has ended with an error, perhaps before it had fetched everything."""

    def after(self, earlier: Recording) -> Recording:
        """Return this recording with what still counts of the last one of the same command.

        A run fetches nothing that its environment has already. So it replaces only the releases of
        those projects that it has fetched again.
        """
        if self.trial and not self.trial.failure:
            return self  # Its environment was empty.
        if self.trial and earlier.trial and self.trial.digest != earlier.trial.digest:
            return self  # The project has changed, and may no longer need the earlier files.
        names = {file.name for file in self.files}
        filenames = {file.filename for file in self.files}
        releases = {(x.name, x.version, x.index) for x in self.files if x.index}
        kept = []
        for file in earlier.files:
            if file.filename in filenames:
                continue
            # Another file of the same release may be the wheel for another Python.
            if file.name not in names or (file.name, file.version, file.index) in releases:
                kept.append(file)
        files, pythons = (*self.files, *kept), self.pythons
        has_all = {x.filename for x in earlier.files} <= {x.filename for x in files}
        if has_all and not earlier.has_failed and earlier.platform == self.platform:
            pythons = tuple(sorted({*pythons, *earlier.pythons}))
        return replace(self, files=files, pythons=pythons, covered=self.covered or earlier.covered)


def digest_of(strings: Iterable[str]) -> str:
    """Return a SHA-256 of some strings, which need not be valid Unicode."""
    return hashlib.sha256(ascii(list(strings)).encode()).hexdigest()


def load_recordings(home: Path) -> dict[Path, list[Recording]]:
    """Return all recordings by their folders, which have no links in their paths."""
    if not Home(home).has_state():
        return {}
    with Databases(home) as databases:
        rows = read_additions(databases.state)
    found: dict[Path, list[Recording]] = {}
    for _, folder, text in rows:
        recording = msgspec.convert(json.loads(text), Recording)
        found.setdefault(folder, []).append(recording)
    return found


def save_recording(home: Path, folder: Path, recording: Recording) -> None:
    """Keep a recording in the place of the last one, and spare its files from the size limit."""
    folder = folder.resolve()
    for earlier in load_recordings(home).get(folder, ()):
        if earlier.identity == recording.identity:
            recording = recording.after(earlier)
    names = [file.filename for file in recording.files]
    # Unlike msgspec, `json` can write a path that is not valid Unicode.
    text = json.dumps(msgspec.to_builtins(recording))
    with Databases(home) as databases, opened(home) as archives:
        keep_addition(databases.state, _key(folder, recording), folder, names, text)
        archives.touch({file.sha256 for file in recording.files})
        KeptPages(databases.state, databases.catalog).save(archives.pinned_names(), names)


def forget_recordings(home: Path, folder: Path, recordings: Iterable[Recording]) -> None:
    """Drop some recordings of a folder. Their files stay in the cache."""
    with Databases(home) as databases:
        drop_additions(databases.state, [_key(folder, each) for each in recordings])


def _key(folder: Path, recording: Recording) -> str:
    return ADDITION + json.dumps([str(folder), "recording", recording.identity])
