"""The scope of a mirror: what its rules keep, and the dependencies of that. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import filterfalse
from typing import TYPE_CHECKING

from dpip.features.mirror.rules.config import is_pattern
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from dpip.features.mirror.rules.config import MirrorConfig
    from dpip.features.mirror.rules.filters import Excluded
    from dpip.simple.model import Project

UNRESOLVED = "its dependencies are not mirrored"
_NOT_NEEDED = "no mirrored release needs it"
Closure = Mapping[str, frozenset[str]]
"""Normalized project name to the files that the resolver chose for any Python and platform."""


@dataclass(frozen=True, slots=True)
class MirrorScope:
    """The mirrored projects and files: the configuration, and the closure of dependencies.

    Files in the closure are kept even if a rule excludes them, because the closure must be
    installable. Denied names are excluded in any case. `fingerprint` identifies configuration and
    closure.
    """

    config: MirrorConfig
    closure: Closure = field(default_factory=dict)
    fingerprint: str = ""

    def excludes(self, name: str) -> str | None:
        """Return why a project is excluded, or None."""
        if self.config.denies(name):
            return "denied by name"
        if self.config.allows(name) or name in self.closure:
            return None
        return "not on the list"

    @property
    def names(self) -> frozenset[str]:
        """The projects that the rules, their files or the resolver name."""
        return frozenset(filterfalse(is_pattern, self.config.allow)).union(self.closure)

    @property
    def needs_list(self) -> bool:
        """Whether the rules also select projects that only upstream's list can name."""
        return not self.config.allow or any(map(is_pattern, self.config.allow))

    def filter_page(
        self, project: Project, staying: Iterable[str] = ()
    ) -> tuple[Project, Excluded]:
        """Return a project's filtered page, which keeps `staying`, and the excluded files."""
        chosen = self.closure.get(project.name, frozenset()).union(staying)
        excluded = self._unresolved(project) | self.config.filters.excludes(project)
        left_out = {name: why for name, why in excluded.items() if name not in chosen}
        if not left_out:
            return project, left_out
        kept = tuple(file for file in project.files if file.filename not in left_out)
        return replace(project, files=kept), left_out

    def _unresolved(self, project: Project) -> Excluded:
        """Return the releases that would be listed without their dependencies.

        With `latest`, these are all that the resolver has not chosen. Without it, the mirror keeps
        the older releases of all projects, which need each other. But a named project has no newer
        release than the resolver's, because installers would choose it, and fail.
        """
        name, filters = project.name, self.config.filters
        is_locked = any(not required.root for required in filters.required.get(name, ()))
        chosen = map(release_of, self.closure.get(name, ()))
        resolved = {release[1] for release in chosen if release}
        is_named = name in self.config.allow
        is_by_pattern = not is_named and self.config.allows(name)
        if is_locked or is_by_pattern or not resolved:
            return {}
        newest = max(resolved)
        excluded: Excluded = {}
        for file in project.files:
            if (release := release_of(file.filename)) is None or release[1] in resolved:
                continue
            is_newer = release[1] > newest and not release[1].is_prerelease
            if filters.latest is not None or (is_named and is_newer):
                excluded[file.filename] = UNRESOLVED if is_named else _NOT_NEEDED
        return excluded


def fingerprint(table: Mapping[str, object], texts: Sequence[str], closure: Closure) -> str:
    """Return a hash of configuration, requirements files and closure."""
    files = {name: sorted(chosen) for name, chosen in sorted(closure.items())}
    whole = json.dumps([table, list(texts), files], sort_keys=True)
    return hashlib.sha256(whole.encode()).hexdigest()


def encode_closure(closure: Closure) -> str:
    """Return a closure as JSON."""
    return json.dumps({name: sorted(files) for name, files in sorted(closure.items())})


def decode_closure(text: str) -> Closure:
    """Return a closure from the JSON of `encode_closure`."""
    return {name: frozenset(files) for name, files in json.loads(text).items()}
