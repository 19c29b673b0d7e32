"""Writes the tree of one wheel: a folder that looks like an environment with nothing else in it.

The files come from the archive, and are kept as a prepared wheel while they are written. Or they
come from that prepared wheel. Either way, the same steps then add what depends on the environment:
scripts, bytecode and RECORD.

With hard links, a source has the same time in all environments. So they share its bytecode too,
which is a third of their size. It then names the source without the folder of any environment.
"""

from __future__ import annotations

import errno
import os
import re
from concurrent.futures import CancelledError
from contextlib import closing
from typing import TYPE_CHECKING, NamedTuple

from dpip.features.install.bytecode import Compiler, bytecode_path, digest_of
from dpip.features.install.option_names import Option
from dpip.features.install.options import FallbackToPip
from dpip.features.install.scripts import PipScripts
from dpip.installer import wheel_install
from dpip.installer.wheel_install import Installation, PlannedFile, in_record, write_file
from dpip.store.archives.prepared_wheel import FilesChanged

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from dpip.features.install.distributions import PackageMetadata
    from dpip.features.install.environment import ExaminedCommand
    from dpip.features.install.reuse import WheelReuse
    from dpip.features.install.workers import Workers
    from dpip.installer.wheel_install import InstallPlan, Layout, PlannedScript
    from dpip.resolver.search.facts import CandidateFile
    from dpip.store.archives.prepared_wheel import EntryWriter, PreparedWheel

MAX_SCRIPTS = 2**21
"""Bytes of a wheel's `#!python` scripts. An install may have those of all its wheels in memory at
once, so a wheel with more is left to pip."""


class NewWheel(NamedTuple):
    """A wheel that is to be installed."""

    package: PackageMetadata
    is_requested: bool
    file: CandidateFile | None = None
    """With its SHA-256. None for a wheel that pip has handed over."""
    prepared: PreparedWheel | None = None
    """Its entry in the cache. Without one, `package.path` is its archive."""
    direct_url: str = ""
    """The text of direct_url.json; empty for a release from an index."""

    @property
    def sha256(self) -> str:
        """Empty for a wheel that pip has handed over."""
        return (self.file and self.file.sha256) or ""


class TreeWriter:
    """Writes trees that are going to be moved to `root`. Any thread may use it."""

    def __init__(
        self, examined: ExaminedCommand, root: Path, reuse: WheelReuse, workers: Workers
    ) -> None:
        command, options, python, _ = examined
        assert python.compiler is not None, "`decision.py` has checked it"
        self._root = str(root)
        self._reuse = reuse
        self._workers = workers
        self._scripts = PipScripts(examined)
        self._compiler = Compiler(workers, python, command.environ)
        self._compiles = bool(options.get(Option.COMPILE, "1"))
        self._suffix = python.compiler.suffix
        # `mamba env export` leaves out the packages of installers that it does not know.
        self._installer = "pip" if (root / "conda-meta").is_dir() else "dpip"
        # The path of Python is only a comment in a script. It changes the bytecode by the hash in
        # the header, or if it is no plain text, or if it reads like the name of an encoding.
        is_comment = re.fullmatch(r"(?!.*coding[:=])[ -~]*", python.executable)
        self._stores_scripts = self._compiler.has_times and bool(is_comment)

    def write(self, wheel: NewWheel, layout: Layout, tree: str) -> None:
        """Fill the empty folder `tree`.

        Raises FallbackToPip, BadWheel and OSError; and FilesChanged if the wheel came prepared.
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
        plan = prepared.manifest.plan
        if wheel.package.has_headers and plan.layout != layout:
            # Their folder is named only after the wheel was looked up, so the key cannot have it.
            raise FilesChanged("its headers are for another spelling of its name")
        installation = Installation(plan, tree)
        for file in prepared.manifest.bytecode:
            installation.add(file.path)
        with self._workers.writing, closing(prepared.extract(tree)) as steps:
            for _ in steps:
                self._stop_if_closed()
        has_bytecode = prepared.manifest.link_mode == "hardlink"
        self._finish(wheel, installation, [] if has_bytecode else plan.files)

    def _from_archive(self, wheel: NewWheel, layout: Layout, tree: str) -> None:
        with wheel_install.opened(str(wheel.package.path)) as archive:
            plan = wheel_install.make_plan(
                archive, layout, trusts_modes=self._scripts.trusts_modes, max_scripts=MAX_SCRIPTS
            )
            archive.check_space(tree)
            installation = Installation(plan, tree)
            with self._reuse.keeping(wheel.file, wheel.package, plan) as entry:
                with self._workers.writing:
                    for file in plan.files:
                        self._stop_if_closed()
                        path, pieces = f"{tree}/{file.path}", archive.pieces(file.name)
                        if entry:
                            entry.write(file, path, pieces)
                        else:
                            write_file(path, pieces, file.mode)
                is_linked = self._reuse.link_mode == "hardlink"
                self._finish(wheel, installation, plan.files, entry if is_linked else None)

    def _stop_if_closed(self) -> None:
        """After an error or Ctrl-C, nobody should wait for the rest of a large wheel."""
        if self._workers.is_closed:
            raise CancelledError

    def _finish(
        self,
        wheel: NewWheel,
        installation: Installation,
        files: list[PlannedFile],
        linked: EntryWriter | None = None,
    ) -> None:
        """Write what is not in the plan. Those of `files` that are sources still need bytecode."""
        installation.write_scripts(self._scripts)
        plan = installation.plan
        if self._compiles and (sources := _sources([*files, *plan.scripts], plan)):
            self._add_bytecode(wheel, installation, sources, linked)
        installation.write_metadata(
            is_requested=wheel.is_requested, direct_url=wheel.direct_url, installer=self._installer
        )

    def _add_bytecode(
        self,
        wheel: NewWheel,
        installation: Installation,
        sources: dict[str, str],
        linked: EntryWriter | None,
    ) -> None:
        """Write the bytecode of some sources; also into `linked`, an entry for hard links."""

        def check_sources() -> None:
            # Bytecode outlives the entry, so even an edit that keeps size and time must not get
            # into it. Hashing takes little time beside compiling.
            if wheel.prepared:
                wheel.prepared.verify(with_hashes=True)

        layout = installation.plan.layout
        paths = {name: f"{installation.target}/{path}" for name, path in sources.items()}
        scripts = {script.name for script in installation.plan.scripts}
        not_stored = set[str]() if wheel.sha256 and self._stores_scripts else scripts
        key = wheel.sha256 or digest_of(paths, not_stored)
        final_site = os.path.join(self._root, *layout.site.split("/"), "")
        for name, code in self._compiler.bytecode(key, paths, not_stored, check_sources).items():
            path, status = bytecode_path(sources[name], self._suffix), os.stat(paths[name])
            # As in pip's bytecode, a `..` in this name stays.
            relative = in_record(sources[name], layout)
            if linked and name not in scripts:
                # Python corrects the path when it imports the module.
                content = self._compiler.finished(code, key, relative, status)
                file = PlannedFile(in_record(path, layout), path, len(content), 0)
                linked.manifest.bytecode.append(file)
                linked.write(file, installation.add(path), [content])
            else:
                content = self._compiler.finished(code, key, final_site + relative, status)
                write_file(installation.add(path), [content])


def _sources(files: Iterable[PlannedFile | PlannedScript], plan: InstallPlan) -> dict[str, str]:
    """Return the paths of the Python files by their names, unless an entry point replaces them."""
    generated = {f"{plan.layout.scripts}/{name}" for name in plan.entry_points}
    return {x.name: x.path for x in files if x.path.endswith(".py") and x.path not in generated}
