"""The scope of a mirror: what its rules keep, and the dependencies of that. Pure."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import TYPE_CHECKING

from dpip.features.mirror.rules.filters import NameRule

if TYPE_CHECKING:
    from dpip.features.mirror.rules.config import MirrorConfig
    from dpip.features.mirror.rules.filters import Excluded, Filters
    from dpip.simple.model import Project

Closure = Mapping[str, frozenset[str]]
"""Normalized project name to the files that the resolver chose for any Python and platform."""

ClosureResult = tuple[Closure, list[str]]
"""A closure, and an error message for each environment that cannot be resolved."""

FindClosure = Callable[[Sequence[str], Sequence[str], Sequence[str], int], ClosureResult]
"""Resolves (requirements, Python versions, platforms, number of latest releases) to a closure.

May take minutes: call it in a thread. Raises DpipError if upstream fails.
"""
_ANY = NameRule()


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
        reason = self.config.filters.names.excludes(name)
        if reason is None or reason.startswith("denied"):
            return reason
        return None if name in self.closure else reason

    @property
    def exact(self) -> frozenset[str] | None:
        """All mirrored names if there are no patterns, see `NameRule.exact`."""
        names = self.config.filters.names.exact
        return None if names is None else names | self.closure.keys()

    def excluded_files(self, project: Project) -> Excluded:
        """Return the excluded files of a page, with reasons."""
        reason = self.excludes(project.name)
        if reason is not None:
            return {file.filename: reason for file in project.files}
        chosen = self.closure.get(project.name, frozenset())
        excluded = self._filters.excludes(project)
        return {name: why for name, why in excluded.items() if name not in chosen}

    def filter_page(self, project: Project) -> tuple[Project, Excluded]:
        """Return the filtered page, and the excluded files."""
        left_out = self.excluded_files(project)
        if not left_out:
            return project, left_out
        kept = tuple(file for file in project.files if file.filename not in left_out)
        return replace(project, files=kept), left_out

    @property
    def _filters(self) -> Filters:
        return replace(self.config.filters, names=_ANY)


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
