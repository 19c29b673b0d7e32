"""The record of what real runs have fetched: `dpip prefetch --build` and `-- COMMAND`.

The run of `--build`, which installs a copy of a project with and without the network, is a *trial*.

A `Recording` belongs to a folder, and is kept in `state.db`, whose code calls it an *addition*. Its
files may be gone since, so `planning/from_recordings.py` looks them up whenever it is used. A
command may have secrets, so only a hash of it is stored (docs/design.md#recorded-commands).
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
    """Empty if the version is not known."""
    index: str = ""
    """Empty for an archive by URL, and for a file of a git repository."""
    was_yanked: bool = False
    route: str = DEFAULT_SOURCE
    """The source to which the package's name was routed at that time, such as "private"."""
    built_requires: tuple[str, ...] | None = None
    """The Requires-Dist of the wheel, if the file is a source archive that the run has built."""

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
        """Whether the file is a wheel or a source archive."""
        return "wheel" if self.filename.endswith(".whl") else "sdist"

    @property
    def repository(self) -> str | None:
        """The name of the git repository that the file belongs to; None for other files."""
        project = project_from_filename(self.filename) or ""
        if is_repository_archive(project, self.filename):
            return repository_name(project)
        return None

    def by_hash(self) -> CandidateFile:
        """Return the file with a made-up URL, so that only its hash finds it.

        The real URL is not recorded: it may have a secret, or lead to other content by now.
        """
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
    """The `Needs.digest` of the project's files and settings. The trial counts while that stays."""
    command: str = ""
    """The command that has succeeded with the network; empty if none has."""
    failure: str = ""
    """Why the trial has failed; empty if it has succeeded with and without the network."""
    has_everything: bool = False
    """Whether `command` has installed all extras and groups."""
    installed: tuple[TriedPackage, ...] = ()
    without_extras: tuple[TriedPackage, ...] = ()
    """The packages of a first install without extras, if one was needed to learn their names."""
    sources: tuple[str, ...] = ()
    """The `Concern.source` of each build that was in doubt just before or after the trial."""
    commits: tuple[str, ...] = ()
    """The commits that the branches and tags of the git dependencies had."""
    package: str = ""
    """The name of the project itself, if the command has installed that."""
    extras: tuple[str, ...] = ()
    """The Provides-Extra of the project itself."""
    newer_releases: tuple[str, ...] = ()
    """The releases, such as "lamp 2.0", that the tool has passed over for an unknown reason."""
    planned: tuple[str, ...] = ()
    """The `Plan.releases` just after the trial. A plan with any other release is untried."""

    @property
    def has_run_pip(self) -> bool:
        """Whether the program of `command` is pip."""
        return self.command.startswith("pip ")


class Recording(msgspec.Struct, frozen=True):
    """What one command, or one trial install, has fetched."""

    identity: str
    """A hash of what was run."""
    files: tuple[RecordedFile, ...] = ()
    platform: str = ""
    pythons: tuple[str, ...] = ()
    """The versions of Python of the run, such as "3.12". For a command, they are inferred."""
    covered: tuple[str, ...] = ()
    """The `UnreadFile.version` of each file whose program has run to its end."""
    trial: Trial | None = None
    has_failed: bool = False
    """Whether the command has ended with an error, perhaps before it had fetched everything."""

    @property
    def built_files(self) -> list[RecordedFile]:
        """The source archives that the run has built."""
        return [file for file in self.files if file.built_requires is not None]

    def after(self, earlier: Recording) -> Recording:
        """Return this recording, merged with an `earlier` one of the same command or trial.

        A run fetches nothing that its environment has already. So the earlier files are kept,
        except those of a package of which this run has fetched another release.
        """
        if self.trial and not self.trial.failure:
            return self  # A trial starts with an empty environment, so it has fetched everything.
        if self.trial and earlier.trial and self.trial.digest != earlier.trial.digest:
            return self  # The project has changed, and may no longer need the earlier files.
        names = {file.name for file in self.files}
        filenames = {file.filename for file in self.files}
        releases = {(file.name, file.version, file.index) for file in self.files if file.index}
        kept = []
        for file in earlier.files:
            if file.filename in filenames:
                continue
            # Another file of the same release may be the wheel for another Python.
            if file.name not in names or (file.name, file.version, file.index) in releases:
                kept.append(file)
        files, pythons = (*self.files, *kept), self.pythons
        # The earlier run's Pythons still count only if all that they need is still included.
        merged_filenames = {file.filename for file in files}
        has_all_earlier_files = all(file.filename in merged_filenames for file in earlier.files)
        if has_all_earlier_files and not earlier.has_failed and earlier.platform == self.platform:
            pythons = tuple(sorted({*pythons, *earlier.pythons}))
        return replace(self, files=files, pythons=pythons, covered=self.covered or earlier.covered)


def digest_of(strings: Iterable[str]) -> str:
    """Return a SHA-256 of some strings, which need not be valid Unicode."""
    return hashlib.sha256(ascii(list(strings)).encode()).hexdigest()


def load_recordings(home: Path) -> dict[Path, list[Recording]]:
    """Return all recordings, by the resolved path of their folder."""
    if not Home(home).has_state():
        return {}
    with Databases(home) as databases:
        rows = read_additions(databases.state)
    by_folder: dict[Path, list[Recording]] = {}
    for _, folder, text in rows:
        recording = msgspec.convert(json.loads(text), Recording)
        by_folder.setdefault(folder, []).append(recording)
    return by_folder


def save_recording(home: Path, folder: Path, recording: Recording) -> None:
    """Store a recording, and protect its files from the cache's size limit.

    An earlier recording of the same command or trial is merged into it (`Recording.after`).
    """
    folder = folder.resolve()
    for earlier in load_recordings(home).get(folder, ()):
        if earlier.identity == recording.identity:
            recording = recording.after(earlier)
    names = [file.filename for file in recording.files]
    # Unlike msgspec, `json` can write a path that is not valid Unicode.
    text = json.dumps(msgspec.to_builtins(recording))
    with Databases(home) as databases, opened(home) as archives:
        keep_addition(databases.state, _row_key(folder, recording), folder, names, text)
        archives.touch({file.sha256 for file in recording.files})
        KeptPages(databases.state, databases.catalog).save(archives.pinned_names(), names)


def forget_recordings(home: Path, folder: Path, recordings: Iterable[Recording]) -> None:
    """Drop some recordings of a folder. Their files stay in the cache."""
    with Databases(home) as databases:
        drop_additions(databases.state, [_row_key(folder, recording) for recording in recordings])


def _row_key(folder: Path, recording: Recording) -> str:
    return ADDITION + json.dumps([str(folder), "recording", recording.identity])
