"""The scope of a mirror: what its rules keep, and the dependencies of that. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from dpip.features.mirror.rules.config import is_pattern
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from dpip.features.mirror.rules.config import MirrorConfig
    from dpip.features.mirror.rules.filters import Excluded
    from dpip.simple.model import Project

UNRESOLVED = "its dependencies are not mirrored"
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
    def exact(self) -> frozenset[str] | None:
        """All allowed names if there are no patterns, which makes the project list unnecessary."""
        allow = self.config.allow
        if not allow or any(map(is_pattern, allow)):
            return None
        return allow | self.closure.keys()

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
        """Return the releases of a named project that are newer than all with their dependencies.

        Installers would choose them, and fail. They may have come since the resolver ran, or have
        no solution.
        """
        required = self.config.filters.required.get(project.name, ())
        is_locked = any(not each.root for each in required)
        if is_locked or project.name not in self.config.allow:
            return {}
        resolved = [x[1] for name in self.closure.get(project.name, ()) if (x := release_of(name))]
        newest = max(resolved, default=None)
        return {
            file.filename: UNRESOLVED
            for file in project.files
            if newest
            and (x := release_of(file.filename))
            and x[1] > newest
            and not x[1].is_prerelease
        }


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
