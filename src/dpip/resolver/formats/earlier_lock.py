"""Reads what an output file pins, so that the next resolve can keep it.

The file may be from uv or pip-compile, or edited by hand. Lines that pin nothing are ignored.
"""

from __future__ import annotations

import json
import re
import tomllib
from typing import TYPE_CHECKING, Any
from urllib.parse import unquote

import msgspec
from msgspec.structs import replace

from dpip.resolver import names
from dpip.resolver.formats.lockfile import REVISION_COMMENT
from dpip.resolver.locations import expand_variables, fragment, split_revision

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Mapping

_NAME = r"(?P<name>[A-Za-z0-9][\w.-]*)(?:\[[^\]]*\])?"
_PINNED = re.compile(rf"{_NAME}\s*={{2,3}}\s*(?P<version>[^\s;\\#,]+)")
_DIRECT = re.compile(rf"(?:-e\s+)?(?:{_NAME}\s*@\s*)?(?P<url>[^\s#-].*?)(?:\s+;|\s+--|\s*$)")
_COMMIT = re.compile("[0-9a-f]{40,64}")


class EarlierPin(msgspec.Struct, frozen=True):
    """A package in an output file. What the format does not record is empty."""

    name: str
    version: str = ""
    marker: str = ""
    files: tuple[tuple[str, str], ...] = ()
    """The name and the SHA-256 of each file. A requirements file has no names."""
    url: str = ""
    """Of a direct reference. That of a repository has the revision that was asked for."""
    commit: str = ""
    has_hashes: bool = False
    """Whether it has any, also of another algorithm."""


class EarlierLock(msgspec.Struct, frozen=True):
    """The pins of an output file."""

    pins: tuple[EarlierPin, ...] = ()

    def without(self, upgraded: Collection[str]) -> EarlierLock:
        """Return the lock without the pins of some projects."""
        # The packages of one repository are made for each other, so they move together.
        moved = {pin.commit for pin in self.pins if pin.name in upgraded} - {""}
        kept = (pin for pin in self.pins if pin.name not in upgraded and pin.commit not in moved)
        return EarlierLock(tuple(kept))

    def versions(self) -> dict[str, tuple[str, ...]]:
        """Return the versions by project."""
        found: dict[str, tuple[str, ...]] = {}
        for pin in self.pins:
            if pin.version:
                found[pin.name] = (*found.get(pin.name, ()), pin.version)
        return found

    def commits(self) -> tuple[tuple[str, str], ...]:
        """Return the URL and the commit of each package from a repository."""
        return tuple((pin.url, pin.commit) for pin in self.pins if pin.commit)


def read(text: str, form: str, environ: Mapping[str, str]) -> EarlierLock:
    """Read a lock file in one of the output formats. Raises ValueError if it is invalid."""
    if form == "requirements" or not text.strip():
        pins = list(_of_requirements(text, environ))
    else:
        load, pin_of = (json.loads, _of_json) if form == "json" else (tomllib.loads, _of_pylock)
        try:
            pins = [pin_of(package, environ) for package in load(text)["packages"]]
        except (KeyError, TypeError, AttributeError, RecursionError):
            raise ValueError("it has no list of packages") from None
    return EarlierLock(tuple(map(_normalized, pins)))


def _normalized(pin: EarlierPin) -> EarlierPin:
    try:
        version = str(names.version(pin.version))
    except ValueError:
        version = ""
    files = tuple((filename, digest.lower()) for filename, digest in pin.files if digest)
    name, has_hashes = names.normalize(pin.name), pin.has_hashes or bool(files)
    return replace(pin, name=name, version=version, files=files, has_hashes=has_hashes)


def _of_requirements(text: str, environ: Mapping[str, str]) -> Iterator[EarlierPin]:
    # A requirement, and the indented comments below it.
    for block in re.split(r"\n(?![ \t]+#)", re.sub(r"\\\r?\n", " ", text)):
        line = re.split(r"\s#", block)[0].strip()
        marker = line.partition(" ;")[2].partition(" --")[0].strip()
        files = tuple(("", digest) for digest in re.findall(r"--hash[=\s]+sha256:(\w+)", line))
        pin = EarlierPin("", marker=marker, files=files, has_hashes="--hash" in line)
        if found := _PINNED.match(line):
            yield replace(pin, name=found["name"], version=found["version"])
        elif found := _DIRECT.match(line):
            url = expand_variables(found["url"], environ)
            name = found["name"] or fragment(url).get("egg", "").partition("[")[0]
            revision = block.partition(REVISION_COMMENT)[2].partition("\n")[0].strip()
            yield _with_commit(replace(pin, name=name, url=url), revision)


def _of_json(package: Any, environ: Mapping[str, str]) -> EarlierPin:
    files = tuple(
        (str(file.get("filename")), str(file.get("sha256", "")))
        for file in package.get("files", [package])
    )
    url = expand_variables(package["url"], environ) if package.get("direct") else ""
    return _with_commit(replace(_of_package(package), files=files, url=url), "")


def _of_pylock(package: Any, environ: Mapping[str, str]) -> EarlierPin:
    pin = _of_package(package)
    if vcs := package.get("vcs"):
        repository = split_revision(expand_variables(_location(vcs), environ))[0]
        inside = f"#subdirectory={vcs['subdirectory']}" if "subdirectory" in vcs else ""
        url = f"git+{repository}@{vcs.get('commit-id')}{inside}"
        return _with_commit(replace(pin, url=url), str(vcs.get("requested-revision", "")))
    archive = package.get("archive")
    tables = [*filter(None, [archive, package.get("sdist"), *package.get("wheels", ())])]
    files = tuple(
        # uv leaves out a name that is the end of the URL.
        (
            str(file.get("name") or unquote(_location(file).rpartition("/")[2])),
            str(file.get("hashes", {}).get("sha256", "")),
        )
        for file in tables
    )
    url = expand_variables(_location(archive), environ) if archive else ""
    return replace(pin, files=files, url=url, has_hashes=any(x.get("hashes") for x in tables))


def _of_package(package: Any) -> EarlierPin:
    version, marker = package.get("version", ""), package.get("marker", "")
    return EarlierPin(str(package["name"]), str(version), str(marker))


def _location(table: Any) -> str:
    return str(table.get("url") or table.get("path", ""))


def _with_commit(pin: EarlierPin, revision: str) -> EarlierPin:
    """Return a pin whose URL may name a commit, with the requested revision in its place."""
    repository, commit = split_revision(pin.url)
    if not (pin.url.startswith("git+") and _COMMIT.fullmatch(commit)):
        return pin
    _, mark, rest = pin.url.partition("#")
    url = f"git+{repository}{'@' if revision else ''}{revision}{mark}{rest}"
    return replace(pin, url=url, commit=commit)
