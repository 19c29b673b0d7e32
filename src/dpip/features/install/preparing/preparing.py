"""Unpacks and compiles the wheels of an install in parallel, before the environment is touched.

Each wheel becomes a *tree* (`trees.py`): a folder inside the staging folder that has the wheel's
files, scripts and bytecode exactly as they will be installed. When all trees are complete,
`placing.py` moves them into the environment.

`fast_path.py` drives a `Preparation` in three steps:

1. `start_early`, before versions are chosen. Some wheels are downloaded during the resolution, for
   their metadata or from a lock file. Their *early trees* are begun at once, on the guess that
   these wheels will be chosen.
2. `fetch` for each chosen wheel of an index, and `add` for each wheel that pip has built. An early
   tree is used if the guess was right. Otherwise a new tree is begun.
3. `finish` waits for the trees.

A *prepared wheel* is a wheel that an earlier install has left unpacked in the cache (`reuse.py`).
It is not downloaded again. Its files are checked while they are used. If one was edited or is
missing, the tree is dropped and made from the archive.
"""

from __future__ import annotations

import os
import shutil
import threading
from contextlib import suppress
from typing import TYPE_CHECKING, NamedTuple, Self

from dpip.base.system.files import NO_SPACE
from dpip.features.install.bytecode.workers import Workers
from dpip.features.install.choosing.fetching import CombinedProgress, progress
from dpip.features.install.choosing.wheels import UnsafeWheel, read_prepared, read_wheel
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.features.install.preparing.reuse import WheelReuse
from dpip.features.install.preparing.trees import NewWheel, TreeWriter
from dpip.installer.wheel_install import Layout
from dpip.resolver.errors import CannotWrite
from dpip.simple.names import project_from_filename
from dpip.store.archives.prepared_wheel import FilesChanged

if TYPE_CHECKING:
    from collections.abc import Container, Mapping, Sequence
    from concurrent.futures import Future
    from pathlib import Path

    from dpip.features.install.choosing.distributions import PackageMetadata
    from dpip.features.install.choosing.fetching import PipFetcher
    from dpip.features.install.pip_command.environment import ExaminedCommand, Scheme
    from dpip.features.install.placing.destination import Destination
    from dpip.resolver.installing import PipChoice
    from dpip.resolver.search.facts import CandidateFile


class RetryWithoutCaching(Exception):
    """The disk ran full, and this install's new cache entries were deleted, so a retry may fit."""


class _EarlyTree(NamedTuple):
    """A tree that was begun before its wheel was chosen, and the guesses that it rests on."""

    sha256: str | None
    is_requested: bool
    tree: Future[Path]


class Preparation:
    """Fetches, unpacks and compiles the wheels of one install, in `folder` and on all cores.

    Use it in a `with` block; afterwards, no thread writes any more. The methods raise
    FallbackToPip, OSError, and the errors of the fetcher and of `read_wheel`. If `may_write_cache`
    is false, no prepared wheels are added to the cache, and the block cannot raise
    RetryWithoutCaching.
    """

    def __init__(
        self,
        examined: ExaminedCommand,
        destination: Destination,
        folder: Path,
        fetcher: PipFetcher,
        *,
        may_write_cache: bool = True,
    ) -> None:
        self._options = examined.options
        self._destination = destination
        self._folder = folder
        self._fetcher = fetcher
        self._reuse = WheelReuse(
            examined, destination.scheme, folder, may_write_cache=may_write_cache
        )
        self._workers = Workers(examined.python.executable, examined.command.environ)
        self._writer = TreeWriter(examined, destination.root, self._reuse, self._workers)
        self._packages: dict[tuple[str | None, str], PackageMetadata] = {}
        """The metadata of the archives that have been checked, by SHA-256 and file name."""
        self._unsafe_errors: list[UnsafeWheel] = []
        """The errors for wheels that would write outside the environment, even unchosen ones."""
        self._lock = threading.Lock()
        # The keys of these three dictionaries are normalized project names.
        self._early_trees: dict[str, _EarlyTree] = {}
        self._chosen_wheels: dict[str, NewWheel] = {}
        self._trees: dict[str, Future[Path]] = {}

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        self._workers.close()
        is_disk_full = isinstance(error, CannotWrite) or getattr(error, "errno", None) in NO_SPACE
        if is_disk_full:
            # The install may fit without the cache entries that it has added. Deleting them also
            # keeps the error message true, which says that nothing was changed.
            if self._reuse.delete_added_entries():
                raise RetryWithoutCaching from None
        elif self._unsafe_errors and isinstance(error, Exception):
            # Any other error would hand the job to pip, which might choose the unsafe wheel.
            raise self._unsafe_errors[0] from None
        elif not self._reuse.has_disk_space():
            # There was room when the first wheels were cached, but later ones have used it up.
            self._reuse.delete_added_entries()

    def describe_link_mode(self) -> str:
        """Return how files get from the cache into the destination, for the user."""
        return self._reuse.describe_link_mode()

    def advice(self) -> str:
        """Return what the user may want to know about the link mode after `finish`, or ""."""
        wheels = self._chosen_wheels.values()
        return self._reuse.advice(wheel.prepared for wheel in wheels if wheel.prepared)

    def is_prepared(self, file: CandidateFile) -> bool:
        """Return whether the cache has a prepared wheel for a file."""
        return self._reuse.find(file) is not None

    def start_early(self, requested: Container[str]) -> None:
        """From now on, begin a tree for each wheel that arrives while versions are being chosen.

        With a lock file, or an index without metadata files (PEP 658), most wheels arrive then.
        `requested` has the projects that the user has named, which get a REQUESTED file. An error
        in an early tree is raised only if its wheel is chosen.
        """

        def write_early_tree(name: str, file: CandidateFile, path: Path) -> Path:
            package = self._read_metadata(file, path)
            wheel = NewWheel(package, name in requested, file, self._reuse.find(file))
            if package.has_headers:
                # The folder for C headers is not known before `finish`, so this early tree is
                # abandoned. Nobody sees the exception: `add` never uses the early tree of a wheel
                # with headers.
                raise FallbackToPip(f"{name} has headers")
            return self._write_tree(wheel, _layout(package, [name], self._destination.scheme))

        def on_early_wheel(file: CandidateFile, path: Path) -> None:
            name = project_from_filename(file.filename) or ""
            # The resolver downloads ahead, so a wheel may arrive after the workers were closed.
            # Starting a task then raises RuntimeError.
            with self._lock, suppress(RuntimeError):
                # Only a project's first wheel gets an early tree. The resolver reads the best
                # version first, and nearly always keeps it.
                if name not in self._early_trees and name not in self._chosen_wheels:
                    tree = self._workers.start(write_early_tree, name, file, path)
                    self._early_trees[name] = _EarlyTree(file.sha256, name in requested, tree)

        self._fetcher.on_early_wheel = on_early_wheel

    def fetch(self, choice: PipChoice, file: CandidateFile) -> PackageMetadata:
        """Get a chosen wheel, begin its tree, and return its metadata. Any thread may call this."""
        prepared = self._reuse.find(file)
        package = read_prepared(prepared) if prepared else None
        # Skip the download only if the cached metadata equals what the resolver has seen, and the
        # node confirms that the file has not been blocked since. Otherwise download it, so that
        # any problem is reported as it would be without the cache.
        if (
            package is None
            or package.parsed != choice.metadata
            or not self._fetcher.node_would_serve(file)
        ):
            package = self._read_metadata(file, self._fetcher.download(choice, file))
        self.add(NewWheel(package, bool(choice.by_user), file, prepared))
        return package

    def add(self, wheel: NewWheel) -> None:
        """Register a chosen wheel, and begin its tree unless it has a matching early tree."""
        name = wheel.package.parsed.name
        with self._lock:
            self._chosen_wheels[name] = wheel
            early = self._early_trees.get(name)
        if wheel.package.has_headers:
            # pip names the folder for C headers as the requirement spells the project. That may be
            # a requirement of another wheel, so this tree has to wait for `finish`.
            return
        if early and (early.sha256, early.is_requested) == (wheel.sha256, wheel.is_requested):
            self._trees[name] = early.tree
        else:
            self._start_tree(wheel, [name])

    def _read_metadata(self, file: CandidateFile, path: Path) -> PackageMetadata:
        """Check a downloaded wheel, once for each file, and return its metadata."""
        key = (file.sha256, file.filename)
        if key not in self._packages:
            try:
                self._packages[key] = read_wheel(path, to_install=True)
            except UnsafeWheel as error:
                self._unsafe_errors.append(error)
                raise
        return self._packages[key]

    def finish(
        self, choices: Mapping[str, PipChoice], spellings: Mapping[str, Sequence[str]]
    ) -> dict[str, Path]:
        """Wait for the trees of `choices`, whose wheels have been added, and return their paths.

        The arguments and the result are keyed by project name. `spellings` has the ways in which
        requirements spell each name, such as "Foo_Bar" (`spelling.py`).
        """
        with self._lock:
            for name, early in self._early_trees.items():
                if self._trees.get(name) is not early.tree:
                    early.tree.cancel()  # Its wheel was not chosen, or the tree does not match.
        for name in choices:
            if self._chosen_wheels[name].package.has_headers:
                self._start_tree(self._chosen_wheels[name], spellings[name])
        with progress(self._options, "installing") as line:
            awaited = CombinedProgress(line, dict.fromkeys(choices, 1))
            for name, choice in choices.items():
                if isinstance(self._trees[name].exception(), FilesChanged):
                    # The prepared wheel in the cache is damaged, so begin again from the archive.
                    self._chosen_wheels[name] = self._replace_damaged_wheel(choice)
                    self._start_tree(self._chosen_wheels[name], spellings[name])
                else:
                    self._trees[name].result()  # This raises the task's error, if any.
                    awaited.finish(name)
            return {name: self._trees[name].result() for name in choices}

    def _replace_damaged_wheel(self, choice: PipChoice) -> NewWheel:
        """Delete a damaged prepared wheel from the cache, and download its archive instead."""
        wheel = self._chosen_wheels[choice.metadata.name]
        assert wheel.file is not None, "only a wheel with a hash is in the cache"
        self._reuse.discard(wheel.file)
        package = self._read_metadata(wheel.file, self._fetcher.download(choice, wheel.file))
        return wheel._replace(package=package, prepared=None)

    def _start_tree(self, wheel: NewWheel, spellings: Sequence[str]) -> None:
        layout = _layout(wheel.package, spellings, self._destination.scheme)
        name = wheel.package.parsed.name
        self._trees[name] = self._workers.start(self._write_tree, wheel, layout)

    def _write_tree(self, wheel: NewWheel, layout: Layout) -> Path:
        """Write a tree and return its path. Raises FilesChanged if a prepared wheel is damaged."""
        # The name is random because a project may get several trees, such as an unused early one.
        tree = self._folder / os.urandom(4).hex()
        tree.mkdir()
        try:
            self._writer.write(wheel, layout, str(tree))
        except FilesChanged:
            shutil.rmtree(tree)  # The second attempt may need its space.
            raise
        return tree


def _layout(package: PackageMetadata, spellings: Sequence[str], scheme: Scheme) -> Layout:
    """Return the folders for a wheel's files. Raises FallbackToPip if dpip cannot place headers."""
    name = spellings[0]
    if package.has_headers and not scheme.include:
        raise FallbackToPip(f"the headers of {name} go outside {scheme.root}")
    if package.has_headers and len(set(spellings)) > 1:
        raise FallbackToPip(
            f"the folder for the headers of {name} depends on the order of pip's work"
        )
    site = scheme.purelib if package.is_purelib else scheme.platlib
    return Layout(site, scheme.scripts, f"{scheme.include}/{name}", scheme.purelib, scheme.platlib)
