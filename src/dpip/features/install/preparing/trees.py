"""Installs one wheel into a *tree*: a staged folder that is laid out like the environment.

`preparing.py` calls `TreeWriter.write` for each wheel, and `placing.py` later moves the trees into
the real environment.

The first time, the files come from the wheel's archive. While they are written, they are also saved
as an entry of the cache, a *prepared wheel* (`reuse.py`). Later installs take them from that entry.
Either way, the same steps then add what depends on the environment: scripts, bytecode and RECORD.

If files are hard-linked from the cache, a source has the same timestamp in all environments. So its
bytecode, a third of a package's size, is hard-linked too. Such bytecode names its source by a
relative path, because it belongs to no single environment.
"""

from __future__ import annotations

import errno
import os
import re
from concurrent.futures import CancelledError
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from dpip.features.install.bytecode.bytecode import Compiler, bytecode_path, digest_of
from dpip.features.install.pip_command.options import FallbackToPip
from dpip.features.install.preparing.scripts import PipScripts
from dpip.installer import wheel_install
from dpip.installer.wheel_install import Installation, PlannedFile, to_record_path, write_file
from dpip.store.archives.prepared_wheel import FilesChanged

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator
    from pathlib import Path

    from dpip.features.install.bytecode.workers import Workers
    from dpip.features.install.choosing.distributions import PackageMetadata
    from dpip.features.install.pip_command.environment import ExaminedCommand
    from dpip.features.install.preparing.reuse import WheelReuse
    from dpip.installer.wheel_install import InstallPlan, Layout, PlannedScript
    from dpip.resolver.search.facts import CandidateFile
    from dpip.store.archives.prepared_wheel import EntryWriter, PreparedWheel

MAX_SCRIPT_BYTES = 2**21
"""The limit for the total size of a wheel's `#!python` scripts, which are held in memory. A wheel
that exceeds it is left to pip.
"""


class NewWheel(NamedTuple):
    """A wheel that is to be installed."""

    package: PackageMetadata
    is_requested: bool
    """Whether the user has named it, so that it gets a REQUESTED file."""
    file: CandidateFile | None = None
    """Its file on an index, with the SHA-256. None for a wheel from pip's builds (`builds.py`)."""
    prepared: PreparedWheel | None = None
    """Its entry in the cache. Without one, `package.path` is its archive."""
    direct_url: str = ""
    """The text of direct_url.json; empty for a release from an index."""

    @property
    def sha256(self) -> str:
        """The hash of its archive; empty for a wheel from pip's builds."""
        return (self.file and self.file.sha256) or ""


class TreeWriter:
    """Writes trees that are going to be moved to `root`. Any thread may use it."""

    def __init__(
        self, examined: ExaminedCommand, root: Path, reuse: WheelReuse, workers: Workers
    ) -> None:
        python = examined.python
        assert python.compiler is not None, "`decision.py` has checked it"
        self._root = str(root)
        self._reuse = reuse
        self._workers = workers
        self._scripts = PipScripts(examined)
        self._compiler = Compiler(workers, python, examined.command.environ)
        self._wants_bytecode = examined.options.wants_bytecode
        self._pyc_suffix = python.compiler.suffix
        # This name goes into each package's INSTALLER file. In a conda environment it is "pip",
        # because `mamba env export` leaves out the packages of installers that it does not know.
        self._installer = "pip" if (root / "conda-meta").is_dir() else "dpip"
        # The first line of a script has the path of Python, which differs between environments.
        # That line is only a comment, so the script's bytecode can still be cached, unless:
        # - the header of a .pyc file has the hash of the source instead of its time, or
        # - the path is not printable ASCII, or reads like an encoding line (PEP 263).
        is_plain_path = re.fullmatch(r"(?!.*coding[:=])[ -~]*", python.executable)
        self._caches_script_bytecode = self._compiler.uses_timestamps and bool(is_plain_path)

    def write(self, wheel: NewWheel, layout: Layout, tree: str) -> None:
        """Fill the empty folder `tree`.

        `layout` names the folders for modules, scripts and headers. Raises FallbackToPip, BadWheel
        and OSError, and FilesChanged if the wheel's entry in the cache is damaged or does not fit.
        """
        if not self._scripts.template:
            raise FallbackToPip("dpip does not know which scripts this pip writes")
        if wheel.prepared:
            self._from_cache(wheel, wheel.prepared, layout, tree)
            return
        try:
            self._from_archive(wheel, layout, tree)
        except wheel_install.WheelTooLarge as error:
            raise OSError(errno.ENOSPC, str(error)) from None

    def _from_cache(
        self, wheel: NewWheel, prepared: PreparedWheel, layout: Layout, tree: str
    ) -> None:
        """Fill a tree from a prepared wheel, whose manifest lists its files and their paths."""
        plan = prepared.manifest.plan
        if wheel.package.has_headers and plan.layout != layout:
            # The folder for C headers depends on how requirements spell the project's name. That is
            # known only after the cache lookup, so it cannot be part of the cache key.
            raise FilesChanged("its headers are for another spelling of its name")
        installation = Installation(plan, tree)
        # In the link mode "hardlink", the cache entry also has .pyc files. They are registered
        # before `extract` links them, so that their folders exist and RECORD lists them.
        for file in prepared.manifest.bytecode:
            installation.add(file.path)
        with self._workers.write_slots, closing(prepared.extract(tree)) as steps:
            for _ in steps:  # Each step creates one file.
                self._stop_if_closed()
        if prepared.manifest.link_mode == "hardlink":
            self._write_generated_files(wheel, installation, to_compile=[])
        else:
            self._write_generated_files(wheel, installation, to_compile=plan.files)

    def _from_archive(self, wheel: NewWheel, layout: Layout, tree: str) -> None:
        """Fill a tree from a wheel's archive, and save the wheel in the cache if possible."""
        with wheel_install.opened(str(wheel.package.path)) as archive:
            plan = wheel_install.make_plan(
                archive,
                layout,
                trusts_modes=self._scripts.trusts_modes,
                max_scripts=MAX_SCRIPT_BYTES,
            )
            archive.check_space(tree)
            installation = Installation(plan, tree)
            # `entry` writes each file both to the tree and to the cache. It is None if this wheel
            # is not going to be cached.
            with self._reuse.new_entry(wheel.file, wheel.package, plan) as entry:
                with self._workers.write_slots:
                    for file in plan.files:
                        self._stop_if_closed()
                        path, pieces = f"{tree}/{file.path}", archive.pieces(file.name)
                        if entry:
                            entry.write(file, path, pieces)
                        else:
                            write_file(path, pieces, file.mode)
                # Only an entry for hard links gets bytecode too, which environments then share.
                hardlink_entry = entry if self._reuse.link_mode == "hardlink" else None
                self._write_generated_files(wheel, installation, plan.files, hardlink_entry)

    def _stop_if_closed(self) -> None:
        """Raise after an error or Ctrl-C, so that nobody waits for the rest of a large wheel."""
        if self._workers.is_closed:
            raise CancelledError

    def _write_generated_files(
        self,
        wheel: NewWheel,
        installation: Installation,
        to_compile: list[PlannedFile],
        hardlink_entry: EntryWriter | None = None,
    ) -> None:
        """Write scripts, bytecode and metadata such as RECORD.

        `to_compile` are the unpacked files that have no bytecode yet. `hardlink_entry` is the cache
        entry that is being written, if its files are hard-linked. It gets the bytecode too.
        """
        installation.write_scripts(self._scripts)
        plan = installation.plan
        if self._wants_bytecode:
            sources = _python_sources([*to_compile, *plan.scripts], plan)
            if sources:
                self._add_bytecode(wheel, installation, sources, hardlink_entry)
        installation.write_metadata(
            is_requested=wheel.is_requested, direct_url=wheel.direct_url, installer=self._installer
        )

    def _add_bytecode(
        self,
        wheel: NewWheel,
        installation: Installation,
        sources: dict[str, str],
        hardlink_entry: EntryWriter | None,
    ) -> None:
        """Write the bytecode of `sources`, and add it to the new cache entry if one is given.

        `sources` maps the name of each Python file in the wheel to its path relative to the tree.
        """
        layout = installation.plan.layout
        paths = {name: f"{installation.target}/{path}" for name, path in sources.items()}
        scripts = {script.name for script in installation.plan.scripts}
        key, bytecode = self._compile(wheel, paths, scripts)
        # This is the path of site-packages after the tree has been moved, with a final separator.
        final_site = os.path.join(self._root, *layout.site.split("/"), "")
        for name, code in bytecode:
            path = bytecode_path(sources[name], self._pyc_suffix)
            status = os.stat(paths[name])
            # This is the source's path from site-packages, such as "../../../bin/tool.py". It is
            # not normalized below, because pip's bytecode keeps the `..` too.
            relative = to_record_path(sources[name], layout)
            if hardlink_entry and name not in scripts:
                # This .pyc file is shared between environments, so its `co_filename` is relative.
                # Python replaces that with the real path on import.
                content = self._compiler.for_source(code, key, relative, status)
                file = PlannedFile(to_record_path(path, layout), path, len(content), mode=0)
                hardlink_entry.manifest.bytecode.append(file)
                hardlink_entry.write(file, installation.add(path), [content])
            else:
                content = self._compiler.for_source(code, key, final_site + relative, status)
                write_file(installation.add(path), [content])

    def _compile(
        self, wheel: NewWheel, paths: dict[str, str], scripts: set[str]
    ) -> tuple[str, Iterator[tuple[str, bytes]]]:
        """Return the key of a wheel in the compiler's cache, and the bytecode of each source.

        That cache (`bytecode.py`) is apart from the prepared wheels. `paths` maps the name of each
        source to its present path. `scripts` are the names of those that are scripts.
        """
        if wheel.sha256:
            key = wheel.sha256
            uncached_sources = set[str]() if self._caches_script_bytecode else scripts
        else:
            # pip has built this wheel, so the key is a hash of the sources. Scripts are left out,
            # because their first line would give each environment another key.
            uncached_sources = scripts
            key = digest_of(paths, uncached_sources)

        def before_storing() -> None:
            # Cached bytecode outlives the prepared wheel, so it must never come from an edited
            # source, even one with the old size and time. Hashing is fast compared with compiling.
            if wheel.prepared:
                wheel.prepared.verify(with_hashes=True)

        return key, self._compiler.bytecode(key, paths, uncached_sources, before_storing)


def _python_sources(
    files: Iterable[PlannedFile | PlannedScript], plan: InstallPlan
) -> dict[str, str]:
    """Return the paths of the Python files by their names, unless an entry point replaces them."""
    generated = {f"{plan.layout.scripts}/{name}" for name in plan.entry_points}
    return {
        file.name: file.path
        for file in files
        if file.path.endswith(".py") and file.path not in generated
    }
