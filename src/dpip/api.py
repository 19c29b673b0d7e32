"""The Python API. Import its names from `dpip`; all other modules may change in any release.

The functions do what the commands do, with the same settings, cache and rules: pip's configuration,
the home's node, its blocks and its cooldown. They block, and may be called from several threads.
"""

from __future__ import annotations

import os
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from msgspec.structs import asdict, replace

from dpip import settings
from dpip.base.errors import DpipError, UsageError
from dpip.base.http.urls import without_credentials
from dpip.client.node import users
from dpip.features import DATABASE_DRIVER
from dpip.features.resolve import ignored_settings
from dpip.features.resolve.indexes import default_index
from dpip.features.resolve.inputs import make_request, read_inputs
from dpip.features.resolve.options import ResolveOptions
from dpip.features.resolve.run_resolver import (
    open_resolver,
    reason_of_node,
    with_default_python,
)
from dpip.features.resolve.shared_urls import with_shared_urls, with_true_indexes
from dpip.resolver import Impossible
from dpip.resolver.inputs import ALL, RESOLUTIONS, parse_date
from dpip.resolver.locking import as_json, portable, with_hashes
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from dpip.features.resolve.inputs import CommandInputs
    from dpip.resolver import Pin, Solution

StrPath = str | os.PathLike[str]
settings.register_driver(DATABASE_DRIVER)


@dataclass(frozen=True, slots=True)
class PinnedPackage:
    """One version of a package, and the file to install. `str()` gives it as a requirement."""

    name: str
    """The normalized name (PEP 503)."""
    version: str
    """The normalized version (PEP 440)."""
    url: str
    """Where the file is, without credentials. It is the node's only if no other index has it."""
    filename: str | None
    """The name of the wheel or source distribution; None for a directory or a repository."""
    sha256: str | None
    """The SHA-256 of the file in hexadecimal; None if the index does not say."""
    size: int | None
    """The size of the file in bytes; None if the index does not say."""
    dependencies: tuple[str, ...]
    """The names of the packages in this resolution that it requires, sorted."""
    extras: tuple[str, ...]
    """The extras that are asked of it."""
    requires_python: str
    """The Python versions that it supports, such as ">=3.9"; empty for all."""
    is_direct: bool
    """Whether it was required by URL or path."""

    def __str__(self) -> str:
        return f"{self.name} @ {self.url}" if self.is_direct else f"{self.name}=={self.version}"


@dataclass(eq=False, repr=False)
class Resolution:
    """The result of `resolve`. Iterating over it gives its packages."""

    packages: tuple[PinnedPackage, ...]
    """All packages to install, sorted by name."""
    warnings: tuple[str, ...]
    """What `dpip resolve` would warn of, such as a yanked version."""
    _source: tuple[Solution, CommandInputs]

    def __iter__(self) -> Iterator[PinnedPackage]:
        return iter(self.packages)

    def __len__(self) -> int:
        return len(self.packages)

    def __repr__(self) -> str:
        return f"<Resolution {' '.join(map(str, self))}>"

    def to_json(self) -> str:
        """Return the text that `dpip resolve --format json` prints.

        A file whose index gives no SHA-256 is downloaded to compute it.

        Raises:
            DpipError: Such a download fails, or only this machine's node has a URL for a file.
        """
        solution, given = self._source
        pins = tuple(replace(pin, files=(pin.file,)) for pin in solution.pins)
        solution = replace(solution, pins=pins)
        if any(pin.has_file and not pin.file.sha256 for pin in pins):
            with (
                users.unregistering(settings.find_home().absolute()),
                open_resolver(given) as resolver,
            ):
                solution = with_hashes(solution, resolver.downloads, lambda _file: True)
        solution = with_shared_urls(with_true_indexes(solution, given), given)
        return as_json(portable(solution, given.own_inputs, os.environ, None))


class ResolutionImpossible(DpipError):
    """No set of versions meets the requirements."""

    slug = "no-answer"


def resolve(
    requirements: Iterable[str] = (),
    *,
    files: Iterable[StrPath] = (),
    constraint_files: Iterable[StrPath] = (),
    python: str | None = None,
    platform: str | None = None,
    index_url: str | None = None,
    extra_index_urls: Iterable[str] = (),
    find_links: Iterable[StrPath] = (),
    prereleases: bool = False,
    only_binary: bool = False,
    prefer: Literal["highest", "lowest", "lowest-direct"] | None = None,
    exclude_newer: str | None = None,
    offline: bool = False,
    no_config: bool = False,
) -> Resolution:
    """Pin requirements and all their dependencies, from metadata alone, as `dpip resolve` does.

    If the home has stored packages or rules, this starts its node, which keeps running.

    Args:
        requirements: Requirements such as "flask>=3" (PEP 508), URLs or paths.
        files: Requirements files, scripts, or the pyproject.toml of projects.
        constraint_files: Files that limit versions without requiring the packages.
        python: The Python version to resolve for, such as "3.13". Default: that of the active
            environment or of `.venv`, else of this interpreter.
        platform: "linux", "macos", "windows" or a target triple. Default: this machine.
        index_url: The index to use. Default: the one that dpip or pip is configured with.
        extra_index_urls: Additional indexes.
        find_links: Directories or web pages with files.
        prereleases: Allow pre-releases.
        only_binary: Use only wheels from indexes. As with pip's option, a URL or a path may still
            be built, which runs its code, and a requirements file can undo this.
        prefer: The versions to prefer. Default: "highest".
        exclude_newer: Ignore files uploaded after a date or time (ISO 8601), or within an age
            such as "7 days".
        offline: Use only what is cached or stored in the home.
        no_config: Ignore uv's settings outside of projects, and those that dpip cannot obey.

    Raises:
        ResolutionImpossible: There is no solution. `message` explains why, and `hint` says what to
            change.
        DpipError: An argument or a file is invalid, an index fails, or a build does; or a setting
            of pip or uv would change the result, and dpip cannot obey it.
    """
    if prefer not in {None, *RESOLUTIONS}:
        raise UsageError(f"prefer must be highest, lowest or lowest-direct, not {prefer!r}")
    warnings: list[str] = []
    options = ResolveOptions(
        warn=warnings.append,
        origin="the arguments",
        requirement=_strings(requirements),
        requirements=_strings(files),
        constraint=_strings(constraint_files),
        python_version=python,
        python_platform=platform,
        index_url=index_url,
        extra_index_url=_strings(extra_index_urls),
        find_links=_strings(find_links),
        pre=prereleases,
        choices=[("--only-binary", ALL)] if only_binary else [],
        resolution=prefer,
        exclude_newer=None if exclude_newer is None else parse_date(exclude_newer),
        no_config=no_config,
        offline=offline or settings.load().offline,
    )
    as_given = asdict(options)
    options = with_default_python(options)
    with users.unregistering(settings.find_home().absolute()):
        given = read_inputs(options, default_index(options))
        ignored_settings.check(
            given, as_given, irrelevant=ignored_settings.OF_OUTPUT, way_out="no_config=True"
        )
        with open_resolver(given) as resolver:
            # Making the request takes time, in which the first pages can arrive.
            resolver.facts.prefetch(given.names())
            request = replace(make_request(given), skips_invalid_requirements=True)
            outcome = resolver.solve(request, confirms_failure=True)
            if isinstance(outcome, Impossible):
                why = outcome.explanation
                reason = reason_of_node(why, resolver, given)
                raise ResolutionImpossible(
                    "\n  ".join(["no solution found", *why.lines]),
                    hint="\n".join(filter(None, [reason, *why.hints])),
                )
    packages = tuple(map(_package, outcome.pins))
    return Resolution(packages, (*warnings, *outcome.warnings), (outcome, given))


def download(
    resolution: Resolution,
    directory: StrPath,
    *,
    names: Iterable[str] | None = None,
    progress: Callable[[int, int], object] | None = None,
) -> dict[str, Path]:
    """Download the files of a resolution in parallel, as `dpip resolve --download` does.

    Each file is checked against its hash, and against the metadata that was used to resolve. Files
    that are there already are kept, and interrupted downloads are resumed. They come the way that
    the metadata came: if that was a node, it is started again if necessary.

    Args:
        resolution: The result of `resolve`.
        directory: Where to put the files. It is created if necessary.
        names: The packages to download. Default: all.
        progress: Is called with the total number of bytes and those that have arrived, from
            other threads.

    Returns:
        The path of each file by the name of its package. Directories and repositories have none.

    Raises:
        DpipError: A name is not in the resolution, or a file cannot be fetched, verified or
            written. The files that were verified until then stay.
    """
    solution, given = resolution._source  # noqa: SLF001 - private to this module
    known = {pin.name for pin in solution.pins}
    wanted = known if names is None else set(map(normalize, _strings(names)))
    if unknown := sorted(wanted - known):
        raise UsageError(f"the resolution has no package {', '.join(unknown)}")
    pins = [pin for pin in solution.pins if pin.name in wanted and pin.has_file]

    def report(total: int, done: int, _name: str) -> None:
        if progress is not None:
            progress(total, done)

    with (
        users.unregistering(settings.find_home().absolute()),
        open_resolver(given) as resolver,
    ):
        paths = resolver.download(pins, Path(directory), report)
    return {pin.name: path for pin, path in zip(pins, paths, strict=True)}


def _strings(items: Iterable[StrPath]) -> list[str]:
    """Return the items as text. A single string is one item, not one for each letter."""
    given: object = items
    listed: Iterable[StrPath] = [given] if isinstance(given, str | os.PathLike) else items
    return [os.fspath(item) for item in listed]


def _package(pin: Pin) -> PinnedPackage:
    is_repository = pin.url.startswith("git+")  # the URL of its file names the commit
    return PinnedPackage(
        name=pin.name,
        version=pin.version,
        url=pin.file.url if is_repository else without_credentials(pin.url or pin.file.url),
        filename=pin.file.filename if pin.has_file else None,
        sha256=pin.file.sha256,
        size=pin.file.size,
        dependencies=pin.requires,
        extras=pin.extras,
        requires_python=pin.record.requires_python or pin.file.requires_python,
        is_direct=bool(pin.url),
    )
