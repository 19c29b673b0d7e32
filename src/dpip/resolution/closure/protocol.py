"""Closure protocol: the JSON messages between a client and a node that helps it to resolve.

    POST /resolve/v1/closure
    {"requirements": […], "constraints": […], "environment": {…}, "options": {…}}

The response contains facts, not a solution: for every project that a solver looks at, all its
versions, the files of the versions that it considers, and their dependencies. The client runs its
own solver on them.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dpip.resolution.fetch.page_parser import FileRow  # noqa: TC001 - msgspec reads the annotations
from dpip.resolution.formats.requirement import parse
from dpip.resolution.markers.environment import Tags, Target
from dpip.resolution.metadata.records import DependencyRecord  # noqa: TC001
from dpip.resolution.search.request import (
    ALL,
    FormatControl,
    ReleaseControl,
    ResolveRequest,
    UserRequirement,
)

if TYPE_CHECKING:
    from collections.abc import Iterable


PATH = "/resolve/v1/closure"
ORIGINS_PATH = "/resolve/v1/origins"
"""`POST` with a list of [key, filename], as in `/files/`, returns their origins in this order."""
ENCODINGS = "xz, gzip"
"""Encodings that a client accepts. A long response in xz saves a round trip over gzip."""
MAX_REQUEST = 4 * 2**20
MAX_RESPONSE = 64 * 2**20


class WireRequirement(msgspec.Struct, frozen=True, omit_defaults=True):
    """A requirement from the user."""

    requirement: str
    origin: str = "the command line"
    hashes: tuple[str, ...] = ()


class WireEnvironment(msgspec.Struct, frozen=True):
    """The target environment: marker variables and wheel tags, best first."""

    variables: dict[str, str]
    pairs: list[tuple[str, str]]
    platforms: list[str]


class WireOptions(msgspec.Struct, frozen=True, omit_defaults=True):
    """Options of the resolve request."""

    resolution: str = "highest"
    prereleases: bool = False
    all_releases: tuple[str, ...] = ()
    only_final: tuple[str, ...] = ()
    exclude_newer: float | None = None
    exclude_newer_packages: dict[str, float] = {}
    prefer_binary: bool = False
    ignore_requires_python: bool = False
    no_dependencies: bool = False
    all_files: bool = False
    preferences: dict[str, tuple[str, ...]] = {}
    no_wheels: tuple[str, ...] = ()
    no_sdists: tuple[str, ...] = ()
    universal: bool = False
    requires_python: str = ""
    required_environments: tuple[str, ...] = ()


class ClosureRequest(msgspec.Struct, frozen=True, omit_defaults=True):
    """The body of a request."""

    requirements: tuple[WireRequirement | str, ...]
    environment: WireEnvironment
    constraints: tuple[WireRequirement | str, ...] = ()
    overrides: tuple[WireRequirement | str, ...] = ()
    options: WireOptions = WireOptions()


decode_request = msgspec.json.Decoder(ClosureRequest).decode
encode = msgspec.json.encode


def closure_request(request: ResolveRequest) -> ClosureRequest:
    """Return the message for a resolve request."""
    target = request.target
    return ClosureRequest(
        requirements=_encode_requirements(request.requirements),
        environment=WireEnvironment(
            dict(target.variables), list(target.tags.pairs), list(target.tags.platforms)
        ),
        constraints=_encode_requirements(request.constraints),
        overrides=_encode_requirements(request.overrides),
        options=WireOptions(
            resolution=request.resolution,
            prereleases=ALL in request.releases.every,
            all_releases=tuple(sorted(request.releases.every - {ALL})),
            only_final=tuple(sorted(request.releases.final)),
            exclude_newer=request.exclude_newer,
            exclude_newer_packages=dict(request.exclude_newer_packages),
            prefer_binary=request.prefer_binary,
            ignore_requires_python=request.ignore_requires_python,
            no_dependencies=request.no_dependencies,
            all_files=request.all_files,
            preferences=dict(request.preferences),
            no_wheels=tuple(sorted(request.formats.no_wheels)),
            no_sdists=tuple(sorted(request.formats.no_sdists)),
            universal=request.universal,
            requires_python=request.requires_python,
            required_environments=request.required_environments,
        ),
    )


def resolve_request(body: ClosureRequest) -> ResolveRequest:
    """Return the resolve request in a message. Raises InvalidRequirement."""
    options, environment = body.options, body.environment
    pairs = {pair: rank for rank, pair in enumerate(environment.pairs)}
    platforms = {platform: rank for rank, platform in enumerate(environment.platforms)}
    return ResolveRequest(
        requirements=_decode_requirements(body.requirements),
        target=Target(environment.variables, Tags(pairs, platforms)),
        constraints=_decode_requirements(body.constraints),
        overrides=_decode_requirements(body.overrides),
        resolution=options.resolution,  # type: ignore[arg-type]
        releases=_releases(options),
        exclude_newer=options.exclude_newer,
        exclude_newer_packages=options.exclude_newer_packages,
        prefer_binary=options.prefer_binary,
        ignore_requires_python=options.ignore_requires_python,
        no_dependencies=options.no_dependencies,
        all_files=options.all_files,
        preferences=options.preferences,
        formats=FormatControl(frozenset(options.no_wheels), frozenset(options.no_sdists)),
        universal=options.universal,
        requires_python=options.requires_python,
        required_environments=options.required_environments,
    )


def _releases(options: WireOptions) -> ReleaseControl:
    every = {*options.all_releases, *([ALL] if options.prereleases else [])}
    return ReleaseControl(frozenset(every), frozenset(options.only_final))


def is_supported(request: ResolveRequest) -> bool:
    """Return whether a node can help. It cannot read URLs and directories for a client."""
    if request.sources or request.environments:
        return False
    given = (*request.requirements, *request.constraints, *request.overrides)
    return not any(each.requirement.url or each.editable for each in given)


def _encode_requirements(given: Iterable[UserRequirement]) -> tuple[WireRequirement, ...]:
    return tuple(WireRequirement(str(each.requirement), each.origin, each.hashes) for each in given)


def _decode_requirements(given: Iterable[WireRequirement | str]) -> tuple[UserRequirement, ...]:
    full = [WireRequirement(each) if isinstance(each, str) else each for each in given]
    return tuple(
        UserRequirement(parse(each.requirement), each.origin, each.hashes) for each in full
    )


class WireProject(msgspec.Struct, frozen=True, array_like=True, gc=False):
    """A project: all versions, newest first, and the files of those that the search considered.

    A file with an empty URL is at `files/<sha256>/<filename>` on the node. If it has no hash
    either, the search excluded its version: the entry only explains why and cannot be downloaded.
    `records` are the dependencies of the `files`, in the same order; null if the node could not
    read them.
    """

    name: str
    versions: list[str]
    files: dict[int, list[FileRow]]
    records: dict[int, list[DependencyRecord | None]] = {}


class ClosureResponse(msgspec.Struct, frozen=True, omit_defaults=True):
    """The body of a response."""

    projects: list[WireProject]
    missing: list[str] = []


decode_response = msgspec.json.Decoder(ClosureResponse).decode


class Origin(msgspec.Struct, frozen=True, array_like=True):
    """Upstream's URL of a file, and the URL of its index."""

    url: str
    index: str


decode_files = msgspec.json.Decoder(list[tuple[str, str]]).decode
decode_origins = msgspec.json.Decoder(list[Origin | None]).decode
