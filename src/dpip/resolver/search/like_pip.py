"""The files that pip would choose, if they do not depend on the order in which it works.

The solver of `dpip resolve` finds a right answer, but where several are right it need not be pip's.
pip takes one project after the other, and pins the best version for the requirements that it has
met so far. If it later meets one that excludes this version, it pins another. By then the first may
have left traces: a project stays old because a dropped version had asked for that. And if the
requirements on a project contradict each other, pip backtracks. Its order has changed from release
to release, so this module imitates none. It proves that all orders end alike, or gives up.

1. **Explore.** For each project, collect every requirement that pip could meet, and every version
   that it could pin for some combination of them. Their requirements are collected too, until
   nothing new turns up. If each combination leaves a version, pip never backtracks. Then whatever
   it pins is at least as good as the *last choice*, the best version for all of them together.
2. **Settle.** The user's requirements are certain. If the certain requirements on a project already
   rule out all that is better than its last choice, pip ends with that one, and so its requirements
   are certain too. If this settles every project that is required, the result is pip's.

One kind of contradiction is harmless. If a version requires what no index has, or what the user
has ruled out, pip rejects it at once in any order, and it leaves no trace. Such a version is
treated as if it did not exist.

An installed version is one more candidate. pip prefers it to all others, or with `--upgrade` to all
that are not newer. Either way the candidates keep a fixed order, which is all that the proof needs.

Extras need more. To pip, `lamp[red]` is a project of its own that requires one exact version of
`lamp`, so a later requirement that excludes this version is a contradiction. A requirement with
extras must therefore lead to the last choice by itself.

Like the solver, the search does no I/O: it says which facts it lacks (`facts.py`). The tests
compare it with the oldest and the newest pip (`tests/features/install/oracle.py`).
"""

from __future__ import annotations

from collections import defaultdict
from math import inf
from typing import TYPE_CHECKING

import msgspec

from dpip.base.packages.requires_python import RequiresPython
from dpip.resolver.search.facts import (
    NOT_ON_INDEX,
    FactRequest,
    ProjectPage,
    UnavailableFact,
    is_pin,
    page_key,
)
from dpip.resolver.search.pip_candidates import (
    INSTALLED,
    PipCandidates,
    PipMayDiffer,
    SeenRequirements,
    admits,
    applies,
    check_bounds,
)
from dpip.simple.filenames import release_of

if TYPE_CHECKING:
    from collections.abc import Collection, Sequence

    from dpip.resolver.search.facts import CandidateFile, Dependencies, Facts, Requirement
    from dpip.resolver.search.pip_candidates import PipRequest
    from dpip.resolver.search.request import UserRequirement


class PipChoice(msgspec.Struct, frozen=True):
    """A project in pip's result."""

    metadata: Dependencies
    """The name, version and requirements of the chosen release."""
    file: CandidateFile | None
    """None for one of `PipRequest.present`, and for an installed version that stays."""
    extras: frozenset[str]
    """All that are asked for, also those that it does not have."""
    requires: tuple[Requirement, ...]
    """Those that apply."""
    by_user: tuple[UserRequirement, ...]
    """The user's own requirements on it; empty for a mere dependency."""


class _Project:
    """What the exploration has found out about one project."""

    def __init__(self, name: str, by_user: Sequence[UserRequirement], position: float) -> None:
        self.name = name
        self.by_user = tuple(by_user)
        self.position = position
        """Among the user's requirements."""
        self.seen = SeenRequirements()
        self.candidates: PipCandidates | None = None
        self.possible: list[CandidateFile] | None = None
        """None after a new requirement, until it is worked out again."""
        self.has_rejections = False


class PipSearch:
    """The search for one request. `run` raises PipMayDiffer.

    The dependencies of source archives are not taken from `facts`, because pip builds them. They
    are asked for last, when nothing else is missing, and the caller adds them to `built`.
    """

    def __init__(self, request: PipRequest, facts: Facts) -> None:
        self._request = request
        self._facts = facts
        self.built: dict[CandidateFile, Dependencies] = {}
        self._positions = defaultdict[str, list[int]](list)
        """Where each project stands among the user's requirements."""
        for position, given in enumerate(request.requirements):
            self._positions[given.requirement.name].append(position)
        self._projects: dict[str, _Project] = {}
        self._open: dict[str, _Project] = {}
        """Those with a new requirement, or a missing fact."""
        self._accepted: set[CandidateFile] = set()
        """Files whose requirements can each be met."""
        self._followed: set[tuple[Dependencies, frozenset[str]]] = set()
        for each in request.requirements:
            requirement, project = each.requirement, self._project(each.requirement.name)
            self._open[project.name], seen = project, project.seen
            # Before 23.3, `lamp[red]<2` limits plain `lamp` only once pip has got to it. It gets to
            # exact pins first.
            if requirement.extras and not is_pin(requirement) and not request.splits_extras:
                seen.sometimes.append(requirement)
            else:
                seen.always.append(requirement)
                seen.is_wanted_at_start = True

    def run(self) -> FactRequest | list[PipChoice]:
        """Return the facts that are missing; with all of them, the choices in pip's usual order."""
        missing: dict[str, FactRequest] = {}
        while self._open:
            name = next(iter(self._open))
            missing[name] = self._explore(self._open.pop(name))
        self._open = {name: self._projects[name] for name, facts in missing.items() if facts}
        if not self._open:
            return self._settle()
        pages = tuple(key for each in missing.values() for key in each.projects)
        files = [file for each in missing.values() for file in each.metadata]
        wheels = tuple(file for file in files if file.kind == "wheel")
        if pages or wheels:
            return FactRequest(pages, wheels)
        for project in self._open.values():
            if len(project.possible or ()) > 1:
                # A build runs a stranger's code, so none is made on a guess.
                raise PipMayDiffer(f"pip may build a version of {project.name} that it then drops")
        return FactRequest(metadata=tuple(files))

    # Exploring

    def _project(self, name: str) -> _Project:
        if name not in self._projects:
            given, positions = self._request.requirements, self._positions[name]
            project = _Project(name, [given[at] for at in positions], min(positions, default=inf))
            project.seen.always += (each for each in self._request.constraints if each.name == name)
            self._projects[name] = project
        return self._projects[name]

    def _explore(self, project: _Project) -> FactRequest:
        """Follow each version of a project that pip may pin; return what is missing for that."""
        request, name = self._request, project.name
        if there := request.present.get(name) or request.installed.get(name):
            check_bounds(project.seen.all(), there.version)
        if present := request.present.get(name):
            if not all(admits(each, present.version) for each in project.seen.all()):
                raise PipMayDiffer(f"{name} {present.version} may conflict with a requirement")
            self._follow(project, present)
            return FactRequest()
        if name not in request.to_upgrade and self._is_satisfied(name, project.seen.all()):
            # Like pip, ask no index about it.
            self._follow(project, request.installed[name])
            return FactRequest()
        if pages := self._read_pages(project):
            return FactRequest(pages)
        assert project.candidates is not None
        return self._explore_files(project, project.candidates)

    def _is_satisfied(self, name: str, requirements: Sequence[Requirement]) -> bool:
        installed = self._request.installed.get(name)
        return installed is not None and all(admits(x, installed.version) for x in requirements)

    def _explore_files(self, project: _Project, candidates: PipCandidates) -> FactRequest:
        if project.possible is None:
            project.possible = candidates.possible(project.seen)
        pages, files = list[str](), []
        for file in project.possible:
            if file is INSTALLED:
                self._follow(project, self._request.installed[project.name])
                continue
            if (record := self._record(file)) is None:
                files.append(file)
                continue
            if file not in self._accepted:
                requires = [
                    x
                    for x in self._requires(record, ())
                    if x.name not in self._request.present and not self._is_satisfied(x.name, [x])
                ]
                if keys := [
                    key for x in requires for key in self._read_pages(self._project(x.name))
                ]:
                    pages += keys
                    continue
                if not all(map(self._can_be_met, requires)):
                    candidates.reject(file)
                    project.possible, project.has_rejections = None, True
                    self._open[project.name] = project
                    return FactRequest()
                self._accepted.add(file)
            self._follow(project, record)
        return FactRequest(tuple(pages), tuple(files))

    def _can_be_met(self, requirement: Requirement) -> bool:
        """Return False only if no pip finds a file for a requirement, whatever it has pinned."""
        project = self._projects[requirement.name]
        assert project.candidates is not None
        # Older pips do not compare `lamp[red]` with `lamp` until they pin one of them.
        others = [each for each in project.seen.always if not (each.extras or requirement.extras)]
        return project.candidates.lists_any([requirement, *others])

    def _read_pages(self, project: _Project) -> tuple[str, ...]:
        """Give a project its candidates, or return the keys of the pages that are missing."""
        request, name = self._request, project.name
        if project.candidates is not None:
            return ()
        if request.require_hashes:
            _check_hashes(project)
        pages = []
        if locked := request.locked.get(name):
            release = release_of(locked.filename, name)
            version = str(release[1]) if release else ""
            pages.append(ProjectPage(name, (version,), [(locked,)]))
        else:
            keys = [page_key(name, source) for source in request.sources]
            by_key = {key: self._facts.project(key) for key in keys}
            if missing := tuple(key for key, page in by_key.items() if page is None):
                return missing
            for page in by_key.values():
                if isinstance(page, ProjectPage):
                    pages.append(page)
                elif page is not None and page != NOT_ON_INDEX and page.cause != "not-found":
                    raise PipMayDiffer(page.detail)
        hashes = {each for given in project.by_user for each in given.hashes}
        project.candidates = PipCandidates(name, pages, request, hashes)
        return ()

    def _record(self, file: CandidateFile) -> Dependencies | None:
        record = self.built.get(file) if file.kind == "sdist" else self._facts.dependencies(file)
        if isinstance(record, UnavailableFact):
            raise PipMayDiffer(record.detail)
        bounds = RequiresPython.parse(record.requires_python if record else None)
        if not bounds.admits_as_pip(self._request.python):
            raise PipMayDiffer(f"{file.filename} needs another Python, so pip has to backtrack")
        return record

    def _follow(self, project: _Project, record: Dependencies) -> None:
        """Add the requirements of a version to the projects that they name."""
        extras = _extras(project.seen.all())
        if (record, extras) in self._followed:
            return
        self._followed.add((record, extras))
        for requirement in self._requires(record, extras):
            required = self._project(requirement.name)
            plain = msgspec.structs.replace(requirement, marker="")
            if plain not in required.seen.sometimes:
                required.seen.sometimes.append(plain)
                required.possible = None
                self._open[required.name] = required

    def _requires(self, record: Dependencies, extras: Collection[str]) -> tuple[Requirement, ...]:
        if record.repaired:
            # pip ignores such a version since 24.1.
            raise PipMayDiffer(f"{record.name} {record.version} has invalid requirements")
        if self._request.no_dependencies:
            return ()
        provided = [extra for extra in extras if extra in record.extras]
        requirements = [
            each for each in record.requires if applies(each, self._request.markers, provided)
        ]
        if any(each.url for each in requirements):
            raise PipMayDiffer(f"{record.name} {record.version} requires a URL")
        return tuple(requirements)

    # Settling

    def _settle(self) -> list[PipChoice]:
        required = [x for x in self._projects.values() if x.by_user or x.seen.sometimes]
        last = {project.name: self._last_choice(project) for project in required}
        certain: dict[str, list[Requirement]] = {}
        ready: dict[str, tuple[bool, bool, float, bool, str]] = {}
        settled: dict[str, PipChoice] = {}
        without_file = {**self._request.installed, **self._request.present}

        def add(requirement: Requirement) -> None:
            name, project = requirement.name, self._projects[requirement.name]
            known = certain.setdefault(name, [])
            known.append(requirement)
            # A settled project is taken up again for the requirements of a further extra.
            is_done = name in settled and settled[name].extras.issuperset(requirement.extras)
            if not is_done and self._best(project, known) == last[name]:
                ready[name] = _turn(project, known)

        for each in self._request.requirements:
            add(each.requirement)
        while ready:
            name = min(ready, key=ready.__getitem__)
            del ready[name]
            file, extras = last[name], _extras(certain[name])
            record = self._record(file) if file else without_file[name]
            assert record is not None, "the exploration has read it"
            requires = self._requires(record, extras)
            settled[name] = PipChoice(record, file, extras, requires, self._projects[name].by_user)
            for requirement in requires:
                add(requirement)
        if unsettled := certain.keys() - settled.keys():
            raise PipMayDiffer(
                f"the version of {min(unsettled)} depends on the order of pip's work"
            )
        if not self.built.keys() <= {choice.file for choice in settled.values()}:
            raise PipMayDiffer("a source archive that was built is not needed")
        return list(settled.values())

    def _best(self, project: _Project, known: Sequence[Requirement]) -> CandidateFile | None:
        if project.candidates is None or project.name in self._request.present:
            return None
        best = project.candidates.best(project.seen, known)
        return None if best is INSTALLED else best

    def _last_choice(self, project: _Project) -> CandidateFile | None:
        """Return the best file for all requirements, after checking that extras lead to it."""
        seen = project.seen
        last = self._best(project, seen.sometimes)
        with_extras = [each for each in seen.all() if each.extras]
        if project.candidates is None or not with_extras:
            return last
        # If the user's own requirement leads elsewhere at first, pip may forget to write REQUESTED.
        decisive = [*with_extras, *(each.requirement for each in project.by_user)]
        is_exception = False
        if last is not None and len(seen.all()) > 1:
            # Before 23.3, what allows such a file for `lamp` does not allow it for `lamp[red]`.
            is_early = project.candidates.is_prerelease(last) and not self._request.pre
            # Exact pins each allow it by themselves, as in a lock file with OpenTelemetry's betas.
            is_pinned = all(map(is_pin, decisive if project.by_user else seen.all()))
            is_exception = (is_early and not is_pinned) or last.yanked is not None
            # `--upgrade lamp[red]` does not apply to what others require as `lamp` or `lamp[big]`.
            if project.name in self._request.to_upgrade and project.by_user:
                only_extras = all(each.requirement.extras for each in project.by_user)
                may_keep = any(
                    self._is_satisfied(project.name, [x, *seen.always]) for x in seen.sometimes
                )
                is_exception |= only_extras and may_keep
        is_exception |= project.has_rejections and bool(project.by_user)
        if is_exception or any(self._best(project, [each]) != last for each in decisive):
            raise PipMayDiffer(f"pip may have to backtrack for the extras of {project.name}")
        return last


def _extras(requirements: Sequence[Requirement]) -> frozenset[str]:
    return frozenset(extra for each in requirements for extra in each.extras)


def _check_hashes(project: _Project) -> None:
    """Raise PipMayDiffer unless the user names a project once, with one version and its hashes."""
    if len(project.by_user) == 1:
        (given,) = project.by_user
        if given.hashes and is_pin(given.requirement) and "," not in given.requirement.specifier:
            return
    raise PipMayDiffer(f"hashes are required, and {project.name} is not pinned once with its own")


def _turn(project: _Project, known: Sequence[Requirement]) -> tuple[bool, bool, float, bool, str]:
    """Return when newer pips get to a project. That shows only in the order of their messages."""
    parts = [part for each in known for part in each.specifier.split(",") if part]
    is_capped = any(part.startswith(("<", "~=")) or part[:2] + part[-1] == "==*" for part in parts)
    return not any(map(is_pin, known)), not is_capped, project.position, not parts, project.name
