"""Resolve results: pins with their files, or the explanation why there is no solution."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dpip.resolver.search.facts import FactRequest

if TYPE_CHECKING:
    from dpip.resolver.places import Origin
    from dpip.resolver.search.facts import CandidateFile, Dependencies
    from dpip.resolver.search.report import Explanation


class Pin(msgspec.Struct, frozen=True):
    """The version that was chosen for a project, with its files."""

    name: str
    """The normalized name of the project (PEP 503)."""
    version: str
    """The normalized version (PEP 440)."""
    file: CandidateFile
    """The file to install: the most specific compatible wheel, else the source archive."""
    files: tuple[CandidateFile, ...]
    """All compatible files, best first; `file` is the first. With `all_files` the others follow."""
    record: Dependencies
    """The metadata that was used to resolve."""
    read_from: CandidateFile
    """The file that this metadata is from."""
    extras: tuple[str, ...] = ()
    """The requested extras that exist."""
    requires: tuple[str, ...] = ()
    """Names of the pinned projects that it requires, sorted."""
    marker: str = ""
    """The environments that need it; empty: all. Set with `universal` or `keeps_markers` only."""
    url: str = ""
    """The URL of its direct reference, if it has one."""
    written: str = ""
    """That URL, or the index of its source, as the user wrote it, if it is known."""
    editable: bool = False
    """Whether it is installed in editable mode, as with `-e`."""
    required_by: frozenset[str] = frozenset()
    """Names of the projects that require it. Its own is among them if an extra of it is wanted."""
    origins: frozenset[Origin] = frozenset()
    """Where the user has required it."""
    kept_hashes: tuple[str, ...] = ()
    """Those in an earlier requirements file. They stay even if the index lacks their files now."""
    has_foreign_index: bool = False
    """Whether the index in `written` was named by a git dependency, and not by the user."""
    held_back: str = ""
    """With `explains_pins`: why the newest release is not taken, unless this is it."""

    @property
    def has_file(self) -> bool:
        """Whether it has an archive, as opposed to a directory or a repository."""
        return not self.url or self.file.sha256 is not None


class InstallerWarning(str):
    """A warning that pip or uv will refuse a pin. It does not concern other installers."""

    __slots__ = ()


class Solution(msgspec.Struct, frozen=True):
    """Pins, sorted by name (and by version if environments differ)."""

    pins: tuple[Pin, ...]
    """All packages to install, including indirect dependencies."""
    warnings: tuple[str, ...] = ()
    """Lines for the user, such as about a yanked version. Some are an `InstallerWarning`."""
    environments: tuple[str, ...] = ()
    """Markers of the parts that were solved separately; empty if there was one part."""
    forbidden: tuple[str, ...] = ()
    """The errors for files that the index has forbidden, so that another release was taken."""


class Impossible(msgspec.Struct, frozen=True):
    """There is no solution."""

    explanation: Explanation
    """Which requirements conflict, and what the user can change."""


Outcome = Solution | Impossible | FactRequest
"""Of one step of a search: its result, or the facts that it needs to continue."""
