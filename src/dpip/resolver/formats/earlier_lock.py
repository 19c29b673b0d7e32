"""Reads what an output file pins, so that the next resolve can keep it.

The file may be from uv or pip-compile, or edited by hand. Lines that pin nothing are only noted,
so that none is lost in silence.
"""

from __future__ import annotations

import json
import re
from contextlib import suppress
from itertools import pairwise
from typing import TYPE_CHECKING, Any

import msgspec
from msgspec.structs import replace

from dpip.base.errors import UsageError
from dpip.base.git.sources import LOCKED_COMMIT
from dpip.base.packages.hashes import checked_digest
from dpip.base.secrets.url_secrets import expand_variables
from dpip.resolver import names
from dpip.resolver.formats.lock_parser import PylockPackage, parse_pylock
from dpip.resolver.formats.lockfile import REVISION_COMMENT
from dpip.resolver.formats.requirements_txt import (
    CHOICES,
    logical_lines,
    parse_options,
    requirement_in,
)
from dpip.resolver.locations import split_revision
from dpip.resolver.markers.parser import InvalidMarker, check_strings
from dpip.resolver.search.facts import Requirement
from dpip.resolver.search.request import ExpectedPin

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterator, Mapping

    from dpip.resolver.search.request import UserRequirement

_VIA_PROJECT = re.compile(r"(?m)#(?: via |   )([\w.-]+)$")
"""A project in the comment `# via lamp`, or in a line `#   lamp` below `# via`."""
_REVISION = re.compile(f"{re.escape(REVISION_COMMENT)}(.*)")
"""The comment with the branch or tag that a commit is from."""


class EarlierPin(msgspec.Struct, frozen=True):
    """A package in an output file. What the format does not record is empty."""

    name: str
    version: str = ""
    marker: str = ""
    files: tuple[tuple[str, str], ...] = ()
    """The name and the SHA-256 of each file. A requirements file has no names."""
    url: str = ""
    """The URL of a direct reference. That of a repository has the revision that was asked for."""
    commit: str = ""
    has_hashes: bool = False
    """Whether the pin has any hash, also of another algorithm than SHA-256."""
    is_exact: bool = False
    """Whether the pin has `===`, which unlike `==` admits no local version such as 2.0+cpu."""
    index: str = ""
    required_by: tuple[str, ...] = ()
    """The names of the other pins that require this one."""


class EarlierLock(msgspec.Struct, frozen=True):
    """The pins of an output file."""

    pins: tuple[EarlierPin, ...] = ()
    """The pins in the order of the file. A universal lock may have several for one project."""
    options: tuple[tuple[str, str], ...] = ()
    """The options of a requirements file, each by its long name, with its normalized value."""
    unpinned: tuple[str, ...] = ()
    """The projects that a requirements file names without an exact version."""

    @property
    def has_only_pins(self) -> bool:
        """Whether the file has nothing but pins: no ranges, folders, branches or included files."""
        includes = any(option in {"--requirement", "--constraint"} for option, _ in self.options)
        if includes or self.unpinned:
            return False
        return all(pin.version or pin.commit or pin.has_hashes for pin in self.pins)

    def without(self, upgraded: Collection[str]) -> EarlierLock:
        """Return the lock without the pins of some projects, given by their normalized names."""
        # The packages of one repository are made for each other, so they move together.
        moved = {pin.commit for pin in self.pins if pin.name in upgraded and pin.commit}
        kept = (pin for pin in self.pins if pin.name not in upgraded and pin.commit not in moved)
        return EarlierLock(tuple(kept))

    def versions(self) -> dict[str, tuple[str, ...]]:
        """Return the versions by project."""
        versions: dict[str, tuple[str, ...]] = {}
        for pin in self.pins:
            if pin.version:
                versions[pin.name] = (*versions.get(pin.name, ()), pin.version)
        return versions

    def expected(self, is_known_index: Callable[[str], bool]) -> dict[str, ExpectedPin]:
        """Return by name the pins from indexes, each with the pins that it has required.

        The resolver uses this to request pages early. The name "" stands for the user's own
        requirements. It is given all pins with a known index, so their pages are requested at once.
        """
        from_indexes = tuple(pin for pin in self.pins if pin.version and not pin.url)
        requires: dict[str, list[Requirement]] = {}
        for pin in from_indexes:
            parents = list(pin.required_by)
            if pin.index and is_known_index(pin.index):
                parents.append("")
            for parent in parents:
                requires.setdefault(parent, []).append(Requirement(pin.name, marker=pin.marker))
        versions_by_name = EarlierLock(from_indexes).versions() | {"": ()}
        return {
            name: ExpectedPin(versions, tuple(requires.get(name, ())))
            for name, versions in versions_by_name.items()
        }

    def commits(self) -> tuple[tuple[str, str], ...]:
        """Return the URL and the commit of each package from a repository."""
        return tuple((pin.url, pin.commit) for pin in self.pins if pin.commit)


def read(text: str, form: str, environ: Mapping[str, str]) -> EarlierLock:
    """Read a lock file in one of the output formats. Raises ValueError if it is invalid.

    `form` is "requirements", "pylock" or "json". An empty text has no pins.
    """
    if form == "requirements" or not text.strip():
        listed = [_normalized(pin) for pin in _of_requirements(text, environ)]
        return EarlierLock(
            pins=tuple(pin for pin in listed if pin.version or pin.url),
            options=tuple(dict.fromkeys(_options_in(text))),
            unpinned=tuple(pin.name for pin in listed if not (pin.version or pin.url)),
        )
    try:
        if form == "json":
            pins = [_of_json(package, environ) for package in json.loads(text)["packages"]]
        else:
            pins = [_of_pylock(package, environ) for package in _pylock_packages(text)]
        for pin in pins:
            check_strings(pin.marker)
    except InvalidMarker as error:
        raise ValueError(error.message) from None
    except (KeyError, TypeError, AttributeError, RecursionError):
        raise ValueError("it has no list of packages") from None
    return EarlierLock(tuple(map(_normalized, pins)))


def _options_in(text: str) -> Iterator[tuple[str, str]]:
    """Yield `EarlierLock.options` for a requirements file. Invalid lines are skipped."""
    for _, line in logical_lines(text):
        if not line.startswith("-") or line.startswith(("-e", "--editable")):
            continue
        with suppress(UsageError, ValueError):
            for option, value in parse_options(line):
                if option in CHOICES:
                    # pip-compile writes a line for each name.
                    yield from ((option, names.normalize(name)) for name in value.split(","))
                else:
                    yield option, value.rstrip("/").removeprefix("./")


def _normalized(pin: EarlierPin) -> EarlierPin:
    """Return a pin with name, version and hashes in normal form. An invalid version becomes ""."""
    try:
        version = str(names.version(pin.version))
    except ValueError:
        version = ""
    files = tuple(
        (filename, checked_digest("sha256", digest)) for filename, digest in pin.files if digest
    )
    return replace(
        pin,
        name=names.normalize(pin.name),
        version=version,
        files=files,
        has_hashes=pin.has_hashes or bool(files),
    )


def _of_requirements(text: str, environ: Mapping[str, str]) -> Iterator[EarlierPin]:
    """Yield each requirement of a requirements file, pinned or not. Raises ValueError."""
    lines = text.splitlines()
    end_of_file = (len(lines) + 1, "")
    for (number, line), (next_number, _) in pairwise([*logical_lines(text), end_of_file]):
        try:
            given = requirement_in(line, environ)
        except UsageError:
            if line[0].isalnum() and ("==" in line or "--hash" in line):
                # The line looks like a pin. Skipping it would silently lose its version or hashes.
                raise ValueError(f"line {number} is no valid requirement") from None
            continue
        if given is not None:
            with_comments = "\n".join(lines[number - 1 : next_number - 1])
            yield _of_requirement(given, with_comments, environ)


def _of_requirement(
    given: UserRequirement, with_comments: str, environ: Mapping[str, str]
) -> EarlierPin:
    """Return the pin of a requirement. `with_comments` is its text, and the comments below it."""
    wanted = given.requirement
    pin = EarlierPin(
        wanted.name,
        marker=wanted.marker,
        files=tuple(("", digest) for digest in given.sha256_hashes),
        has_hashes=bool(given.hashes),
        required_by=tuple(map(names.normalize, _VIA_PROJECT.findall(with_comments))),
    )
    if wanted.url:
        pin = replace(pin, url=expand_variables(given.written, environ))
        revision = _REVISION.search(with_comments)
        return _with_commit(pin, revision[1].strip() if revision else None)
    if wanted.specifier.startswith("=="):
        version = wanted.specifier.partition(",")[0].lstrip("= ")
        return replace(pin, version=version, is_exact=wanted.specifier.startswith("==="))
    return pin


def _of_json(package: Any, environ: Mapping[str, str]) -> EarlierPin:
    """Return the pin for a package in JSON. Without `files`, it has the fields of one file."""
    files = tuple(
        (str(file.get("filename")), str(file.get("sha256", "")))
        for file in package.get("files", [package])
    )
    url = expand_variables(package["url"], environ) if package.get("direct") else ""
    pin = EarlierPin(
        name=str(package["name"]),
        version=str(package.get("version", "")),
        marker=str(package.get("marker", "")),
        files=files,
        url=url,
        index=str(package.get("index", "")),
        required_by=tuple(map(str, package.get("wanted_by", ()))),
    )
    return _with_commit(pin, None)


def _pylock_packages(text: str) -> list[PylockPackage]:
    """Return the packages of a pylock.toml. Raises ValueError."""
    lock = parse_pylock(text)
    if not (lock.packages or lock.lock_version):
        # It is another file, such as a pyproject.toml, and must not be overwritten.
        raise ValueError("it has no list of packages")
    return lock.packages


def _of_pylock(package: PylockPackage, environ: Mapping[str, str]) -> EarlierPin:
    """Return the pin for a package of a pylock.toml."""
    pin = EarlierPin(package.name, package.version, package.marker, index=package.index)
    if vcs := package.vcs:
        repository = split_revision(expand_variables(vcs.url or vcs.path, environ))[0]
        fragment = f"#subdirectory={vcs.subdirectory}" if vcs.subdirectory else ""
        url = f"git+{repository}@{vcs.commit_id}{fragment}"
        return _with_commit(replace(pin, url=url), vcs.requested_revision)
    entries = package.file_entries()
    files = [entry.locked() for entry in entries]
    return replace(
        pin,
        files=tuple((file.filename, file.sha256) for file in files),
        url=expand_variables(package.locked().archive, environ),
        has_hashes=any(entry.hashes for entry in entries),
    )


def _with_commit(pin: EarlierPin, revision: str | None) -> EarlierPin:
    """If a pin's URL names a commit, move that to `commit`, and put `revision` in its place."""
    repository, commit = split_revision(pin.url)
    if not (pin.url.startswith("git+") and LOCKED_COMMIT.fullmatch(commit)):
        return pin
    at_revision = f"@{revision}" if revision else ""
    _, mark, fragment = pin.url.partition("#")
    return replace(pin, url=f"git+{repository}{at_revision}{mark}{fragment}", commit=commit)
