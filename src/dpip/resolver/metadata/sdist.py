"""Source archives and source trees: reads their metadata if it is static, else builds it.

PKG-INFO is reliable from metadata version 2.2 on, except for fields listed as Dynamic (PEP 643). A
`[project]` table in pyproject.toml is reliable except for fields in its `dynamic` list (PEP 621).
Everything else needs a build.
"""

from __future__ import annotations

import errno
import lzma
import tarfile
import tempfile
import zipfile
import zlib
from pathlib import Path
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from dpip.archives import InvalidArchive
from dpip.base.files import toml
from dpip.base.files.text import decode
from dpip.base.files.unpack import unpack_tar
from dpip.base.packages.requirement_lines import split_marker
from dpip.resolver.config import BuildOptions, IndexConfig
from dpip.resolver.errors import BadMetadata, BuildFailed, BuildsTurnedOff, CannotWrite
from dpip.resolver.formats.pyproject import is_static
from dpip.resolver.formats.requirement import unfolded
from dpip.resolver.formats.toml_document import TomlDocument
from dpip.resolver.markers import parser as markers
from dpip.resolver.metadata import core_metadata
from dpip.resolver.metadata.core_metadata import CoreMetadata
from dpip.resolver.metadata.isolated_build import BuildSystem, IsolatedBuild
from dpip.simple.archive_metadata import is_zip, read_source

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Mapping, Sequence

    from dpip.resolver.metadata.isolated_build import BuildProcesses
    from dpip.resolver.search.facts import PackageSource

UNPACK_ERRORS = (
    tarfile.TarError,
    zipfile.BadZipFile,
    zlib.error,
    lzma.LZMAError,
    EOFError,
    ValueError,
    RuntimeError,
    NotImplementedError,
)
LOCAL_ERRORS = frozenset({errno.ENOSPC, errno.EDQUOT, errno.EROFS, errno.EACCES, errno.EMFILE})
"""System errors that are not caused by the archive."""
TREE_FILES = ("PKG-INFO", "pyproject.toml", "setup.py")
"""Files of a source tree that contain static metadata or the build system."""
REQUIRES = "*.egg-info/requires.txt"


class SdistReader:
    """Reads metadata of source archives and trees, and builds them if needed. Thread-safe.

    `provide` is called with requirement strings, the name of the project to build and its sources,
    and returns the paths of the wheels to install.
    """

    def __init__(
        self,
        config: IndexConfig,
        processes: BuildProcesses,
        provide: Callable[[Sequence[str], str, Sequence[PackageSource]], Sequence[Path]],
    ) -> None:
        self._config = config
        self.processes = processes
        self._provide = provide

    def metadata(self, path: Path, filename: str) -> bytes:
        """Return the METADATA of a source archive."""
        if self._config.uses_listed_dependencies:
            return released_metadata(path, filename)
        static = static_metadata(path, filename)
        if static is not None:
            return static
        with self.processes.temporary_directory("dpip-sdist-") as directory:
            return self.unpacked_metadata(unpack(path, directory, filename), filename)

    def unpacked_metadata(self, tree: Path, where: str) -> bytes:
        """Return the METADATA of an unpacked source archive."""
        return _static(read_tree(tree), where) or self.build(tree, where).metadata()

    def project_metadata(self, tree: Path, where: str, sources: Sequence[PackageSource]) -> bytes:
        """Return the METADATA of a folder or a repository. `sources` are for build requirements."""
        # A PKG-INFO there is left from an archive, and the project may have been edited since.
        static = static_project(_pyproject_in(tree, where), None)
        return static or self.build(tree, where, sources).metadata()

    def build(self, tree: Path, where: str, sources: Sequence[PackageSource] = ()) -> IsolatedBuild:
        """Return the build of a source tree. Raises BuildsTurnedOff if no code may run."""
        if not self._config.may_build:
            reason = self._config.why_no_builds or "builds are turned off"
            raise BuildsTurnedOff(
                f"{where}: its dependencies are known only after a build, but {reason}"
            )

        def provide(requires: Sequence[str]) -> Sequence[Path]:
            return self._provide(requires, where, sources)

        system = BuildSystem.of(_pyproject_in(tree, where), where)
        options = self._config.builds or BuildOptions()
        return IsolatedBuild(tree, where, system, options, self.processes, provide)


def released_metadata(path: Path, filename: str) -> bytes:
    """Return the METADATA of a source archive without running its code. Raises BadMetadata.

    If it is not static, the dependencies are those that setuptools wrote into the archive when it
    was released. A build may find others.
    """
    static = static_metadata(path, filename)
    if static is not None:
        return static
    with tempfile.TemporaryDirectory(prefix="dpip-sdist-") as directory:
        tree = unpack(path, Path(directory), filename)
        metadata = core_metadata.parse(read_tree(tree).get("PKG-INFO", b""), filename)
        lines = list(metadata.requires_dist)
        for listed in (*tree.glob(REQUIRES), *tree.glob(f"*/{REQUIRES}")):
            with listed.open("rb") as file:
                text = file.read(core_metadata.MAX_SIZE).decode("utf-8", "replace")
            lines += core_metadata.parse_requires_txt(text)[0]
    return core_metadata.render(replace(metadata, requires_dist=tuple(lines)))


def static_metadata(path: Path, filename: str) -> bytes | None:
    """Return the static METADATA of a source archive, or None. Does not run its code.

    `filename` is its name on the index, which `path` need not have.
    """
    files = _read_checked(path, filename)
    return _static(files, filename) if files else None


def _read_checked(
    path: Path, filename: str, names: Collection[str] = TREE_FILES
) -> dict[str, bytes]:
    """Return files of an archive after checking that it is safe to unpack. Raises BadMetadata."""
    try:
        return read_source(path, names)
    except (InvalidArchive, OSError) as error:
        raise BadMetadata(f"{filename}: not a source distribution: {error}") from None


def unpack(path: Path, directory: Path, filename: str) -> Path:
    """Unpack a source archive into `directory` and return its top-level directory."""
    _read_checked(path, filename, ())
    try:
        if is_zip(path):
            with zipfile.ZipFile(path) as archive:
                archive.extractall(directory)
        else:
            with tarfile.open(path) as archive:
                unpack_tar(archive, directory)
    except OSError as error:
        if error.errno in LOCAL_ERRORS:
            raise CannotWrite.because(error) from None
        raise BadMetadata(f"{filename}: not a source distribution: {error}") from None
    except UNPACK_ERRORS as error:
        reason = str(error).partition("\n")[0].rstrip(":")
        raise BadMetadata(f"{filename}: not a source distribution: {reason}") from None
    if read_tree(directory):
        return directory  # It has no top-level directory, and pip needs none.
    tops = [entry for entry in directory.iterdir() if entry.is_dir()]
    if len(tops) != 1:
        raise BadMetadata(f"{filename}: expected one top-level directory, found {len(tops)}")
    return tops[0]


def read_tree(tree: Path) -> dict[str, bytes]:
    """Return the existing files of TREE_FILES."""
    return {name: (tree / name).read_bytes() for name in TREE_FILES if (tree / name).is_file()}


def _pyproject_in(tree: Path, where: str) -> dict[str, Any]:
    """Return `_pyproject` without opening the other files: in a clone, they may be any link."""
    files = {name: b"" for name in TREE_FILES if (tree / name).is_file()}
    if "pyproject.toml" in files:
        files["pyproject.toml"] = (tree / "pyproject.toml").read_bytes()
    return _pyproject(files, where)


def _pyproject(files: Mapping[str, bytes], where: str) -> dict[str, Any]:
    """Return pyproject.toml, parsed, or {} if there is none. Raises BadMetadata."""
    if not files:
        raise BuildFailed(f"{where}: has neither pyproject.toml nor setup.py")
    try:
        return toml.parse(decode(files.get("pyproject.toml", b""), ".toml"))
    except ValueError as error:
        raise BadMetadata(f"{where}: pyproject.toml: {error}") from None


def _static(files: Mapping[str, bytes], where: str) -> bytes | None:
    """Return the static METADATA in the files of a source tree, or None."""
    pyproject, text = _pyproject(files, where), files.get("PKG-INFO", b"")
    try:
        metadata = core_metadata.parse(text, where)
    except BadMetadata:
        return static_project(pyproject, None)
    # The version in PKG-INFO is final even if it is dynamic in pyproject.toml.
    return text if metadata.is_static else static_project(pyproject, metadata.version)


class _ProjectTable(msgspec.Struct, rename="kebab"):
    """What the resolver needs of `[project]` in pyproject.toml (PEP 621)."""

    name: str
    version: str = ""
    dynamic: list[str] = []
    requires_python: str | None = None
    dependencies: list[str] = []
    optional_dependencies: dict[str, list[str]] = {}


def static_project(pyproject: dict[str, Any], known_version: str | None) -> bytes | None:
    """Return METADATA for a `[project]` table without dynamic dependencies, else None."""
    try:
        project = msgspec.convert(pyproject.get("project"), _ProjectTable)
    except msgspec.ValidationError:
        return None  # If it is not just missing, the build backend says what is wrong with it.
    version = project.version or known_version
    if not version or "requires-python" in project.dynamic:
        return None
    if not is_static(TomlDocument.of(pyproject)):
        return None
    try:
        requires = _requires(project)
    except markers.InvalidMarker:
        return None  # The build backend decides what such a project requires.
    metadata = CoreMetadata(
        metadata_version="2.2",
        name=project.name,
        version=version,
        requires_dist=tuple(requires),
        requires_python=project.requires_python,
        provides_extra=tuple(project.optional_dependencies),
    )
    return core_metadata.render(metadata)


def _requires(project: _ProjectTable) -> list[str]:
    """Return the values for Requires-Dist. Raises InvalidMarker for those of extras."""
    lines = list(project.dependencies)
    for extra, more in project.optional_dependencies.items():
        # Each part must be valid alone: a quote or a parenthesis could cancel the other condition.
        markers.check_string(extra)
        for line in more:
            requirement, marker = split_marker(line)
            condition = ""
            if marker:
                markers.parse(unfolded(marker))
                condition = f"({marker}) and "
            lines.append(f'{requirement} ; {condition}extra == "{extra}"')
    return lines
