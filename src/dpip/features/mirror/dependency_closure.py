"""Dependencies of a mirror's projects, found by resolving them.

The projects of a mirror need not be compatible with each other, so each one is resolved on its own,
for every Python and platform. If the mirror keeps the newest N releases, each of them is resolved.
Where there is no wheel, the requirements of the build are dependencies too.

uv and poetry lock for all platforms, so they also need what only another platform requires, such as
colorama. That is mirrored too if it is pure Python. Anything else may have gigabytes, and is named.

The resolver may build source archives, so it never sees a file that is denied, blocked or in
cooldown.
"""

from __future__ import annotations

import contextlib
import time
from itertools import product
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import FILE_NAME
from dpip.base.http.pauses import Patience
from dpip.cache.upstream_index import upstream_of
from dpip.features.mirror.rules.platforms import PLATFORM_FAMILIES, machine_of
from dpip.home import Home
from dpip.projects.inputs import ProjectInputs
from dpip.projects.reader import to_request
from dpip.projects.sources import TreeReader
from dpip.projects.without_builds import archive_build_requires
from dpip.resolver import (
    Impossible,
    IndexConfig,
    ResolveCache,
    Resolver,
    UserRequirement,
)
from dpip.resolver.formats import requirements_txt
from dpip.resolver.markers.environment import target
from dpip.simple.routing import DEFAULT_SOURCE, Routes
from dpip.store.state.routing_table import routes_at

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence, Set

    from dpip.features.mirror.rules.config import MirrorConfig
    from dpip.features.mirror.rules.scope import Closure
    from dpip.resolver import Pin, Solution
    from dpip.resolver.markers.environment import Target
    from dpip.resolver.search.facts import Requirement
    from dpip.settings import Settings

    Files = Sequence[tuple[str, str, str | None]]
    """The name, the SHA-256 and the upload time of each file of a project."""


class FoundClosure(NamedTuple):
    """What `find_closure` has found."""

    closure: Closure
    problems: list[str]
    """A message for each project that cannot be resolved."""
    elsewhere: dict[str, str]
    """The projects that only another platform needs and that are left out, with that platform."""


def find_closure(
    settings: Settings,
    config: MirrorConfig,
    installs: Sequence[ProjectInputs] = (),
    *,
    withheld: Callable[[str, Files], Collection[str]],
) -> FoundClosure:
    """Return the dependencies of a mirror, by upstream's present pages.

    It resolves on the upstream of a home, with a cache in the home, which may take minutes.
    Projects with other sources are never requested from upstream, not even by a build.
    `installs` are the requirements that are installed together. `withheld` returns the names of
    the files that the node would not list. Raises DpipError if upstream fails.
    """

    def left_out(name: str, files: Files) -> Collection[str]:
        return {file[0] for file in files} if config.denies(name) else withheld(name, files)

    upstream = upstream_of(settings)
    directory = Home(settings.home).resolver_cache
    directory.mkdir(parents=True, exist_ok=True)
    routes = routes_at(settings.home)
    places = IndexConfig(
        (upstream.index_url,),
        connection=upstream.connection,
        routes=routes,
        withheld=left_out,
        read_tree=TreeReader(),
        skips_failures=True,  # One project must not end the sync of all.
    )
    engine = Resolver(places, ResolveCache(directory / FILE_NAME), directory, time.time())
    engine.transport.patience = Patience()
    with contextlib.closing(engine):
        found = _find(engine, config, installs, routes)
        # The sync asks for each page, and would get a release that a cached one lacks.
        return _find(engine, config, installs, routes) if engine.confirm_pages() else found


def _find(
    engine: Resolver, config: MirrorConfig, installs: Sequence[ProjectInputs], routes: Routes
) -> FoundClosure:
    pythons, platforms = config.filters.pythons, config.filters.platforms
    pins, problems = _resolve(engine, config, installs, routes, [*_targets(pythons, platforms)])
    chosen: dict[str, set[str]] = {}
    for pin in pins:
        chosen.setdefault(pin.name, set()).add(pin.file.filename)
    needed_here = {(pin.name, pin.version) for pin in pins}
    elsewhere: dict[str, str] = {}
    for platform in (name for name in PLATFORM_FAMILIES if name not in (platforms or ())):
        targets = [*_targets(pythons, [platform])]
        # Where a project has no solution, no tool locks anything for it.
        for pin in _resolve(engine, config, installs, routes, targets, with_builds=False)[0]:
            if (pin.name, pin.version) in needed_here:
                continue
            if pin.file.filename.endswith("-none-any.whl"):
                chosen.setdefault(pin.name, set()).add(pin.file.filename)
            else:
                elsewhere.setdefault(pin.name, platform)
    return FoundClosure(
        {name: frozenset(files) for name, files in chosen.items()},
        problems,
        {name: platform for name, platform in elsewhere.items() if name not in chosen},
    )


def _resolve(
    engine: Resolver,
    config: MirrorConfig,
    installs: Sequence[ProjectInputs],
    routes: Routes,
    targets: Sequence[tuple[str, Target]],
    *,
    with_builds: bool = True,
) -> tuple[list[Pin], list[str]]:
    """Return all pins for some environments, and why some projects have none."""
    releases = config.filters.latest or 1
    chosen: list[Pin] = []
    problems: list[str] = []
    built: set[tuple[str, str]] = set()
    # Upstream may have a stranger's package under the name of a local project.
    excluded = {name for inputs in installs for name in inputs.excluded}

    def add(pins: Iterable[Pin], name: str, environment: Target) -> None:
        for pin in (pin for pin in pins if not pin.url):
            filename = pin.file.filename
            chosen.append(pin)
            if with_builds and pin.file.kind != "wheel" and (filename, name) not in built:
                built.add((filename, name))
                if (needed := _build_pins(engine, pin, environment, excluded)) is None:
                    problems.append(f"no solution for the build of {filename} on {name}")
                add(needed or (), name, environment)

    def within_versions(given: UserRequirement) -> UserRequirement:
        versions = str(config.filters.versions.get(given.requirement.name, ""))
        return structs.replace(given, requirement=_narrowed(given.requirement, versions))

    def is_mirrored(given: UserRequirement) -> bool:
        return routes.source_of(given.requirement.name) == DEFAULT_SOURCE

    # Together and under their constraints, they may need older releases than each one alone.
    for inputs, (name, environment) in product(installs, targets):
        mirrored = filter(is_mirrored, inputs.requirements)
        together = structs.replace(inputs, requirements=[*map(within_versions, mirrored)])
        outcome = engine.solve(to_request(together, environment), with_hints=False)
        add(() if isinstance(outcome, Impossible) else outcome.pins, name, environment)
    for root in config.roots:
        given = requirements_txt.parse_requirement(
            root, working_directory=str(Path.cwd()), origin="mirror"
        )
        if config.denies(given.requirement.name) or not is_mirrored(given):
            continue
        for name, environment in targets:
            if not environment.matches(given.requirement.marker):
                continue
            wanted = within_versions(given)
            for number, outcome in enumerate(
                _outcomes(engine, wanted, environment, releases, excluded)
            ):
                if not isinstance(outcome, Impossible):
                    add(outcome.pins, name, environment)
                    # Else the mirror would pass for current while upstream refuses all new files.
                    problems += (error for error in outcome.forbidden if error not in problems)
                elif number == 0:
                    why = " ".join(outcome.explanation.lines)
                    problems.append(f"no solution for {root} on {name}: {why}")
    return chosen, problems


def _build_pins(
    engine: Resolver, pin: Pin, environment: Target, excluded: Set[str]
) -> tuple[Pin, ...] | None:
    """Return what an installer needs to build a source archive; None if it cannot be built."""
    path = engine.downloads.path_of(pin.file)
    try:
        requires = archive_build_requires(path, pin.file.filename)
    except DpipError:
        return None
    inputs = ProjectInputs(list(requires), excluded=sorted(excluded))
    outcome = engine.solve(to_request(inputs, environment), with_hints=False)
    return None if isinstance(outcome, Impossible) else outcome.pins


def _outcomes(
    engine: Resolver, root: UserRequirement, environment: Target, releases: int, excluded: Set[str]
) -> Iterator[Solution | Impossible]:
    """Yield the dependencies of a project's newest releases, until there are no more."""
    wanted = root
    for _ in range(releases):
        alone = ProjectInputs([wanted], excluded=sorted(excluded - {root.requirement.name}))
        outcome = engine.solve(to_request(alone, environment))
        yield outcome
        if isinstance(outcome, Impossible):
            return
        [version] = [pin.version for pin in outcome.pins if pin.name == root.requirement.name]
        # A version with a local part, such as 2.0+cpu, is invalid after "<".
        public, has_local, _ = version.partition("+")
        older = f"<={public},!={version}" if has_local else f"<{version}"
        wanted = UserRequirement(_narrowed(wanted.requirement, older), "mirror")


def _narrowed(requirement: Requirement, specifier: str) -> Requirement:
    both = ",".join(filter(None, [requirement.specifier, specifier]))
    return structs.replace(requirement, specifier=both)


def _targets(
    pythons: Sequence[str] | None, platforms: Sequence[str] | None
) -> Iterator[tuple[str, Target]]:
    """Yield every environment with its name; by default, the current one."""
    for python in pythons or (None,):
        for platform in platforms or (None,):
            name = " on ".join(filter(None, [f"Python {python}" if python else "", platform or ""]))
            yield name or "this Python", _target(python, platform)


def _target(python: str | None, platform: str | None) -> Target:
    if platform is None or platform in PLATFORM_FAMILIES or machine_of(platform):
        return target(python, platform)
    return target(python, None, [platform])
