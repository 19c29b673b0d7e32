"""Reads a pylock.toml as requirements or constraints: its versions, hashes and places.

Its packages become the lines of a requirements file, so that URLs, paths and variables mean the
same in both.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dpip.base.http.urls import is_on_web
from dpip.base.packages.requirement_lines import format_line
from dpip.base.secrets.url_secrets import bare_url, expand_variables
from dpip.resolver.formats.lock_parser import BadLockFile, parse_pylock
from dpip.resolver.formats.requirements_txt import RequirementsReader
from dpip.resolver.locations import relative_path
from dpip.resolver.places import Place
from dpip.resolver.search.facts import PackageSource

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.resolver.formats.lock_parser import PylockPackage
    from dpip.resolver.formats.requirements_txt import Inputs


def add_pylock(
    location: str, text: str, inputs: Inputs, environ: Mapping[str, str], *, constraints: bool
) -> list[PackageSource]:
    """Add the packages of a lock to `inputs`, and return their indexes. Raises UsageError.

    For a package of an index that is not named, the source has the `url` of a file in its place.
    """
    shown = bare_url(location)
    try:
        lock = parse_pylock(text)
        if not lock.lock_version.startswith("1."):
            raise ValueError("it has no lock-version 1")
        lines = [line for package in lock.packages for line in _lines(package, location)]
    except ValueError as error:
        raise BadLockFile(f"cannot take packages from {shown}: {error}") from None
    reader = RequirementsReader(
        lambda _: "\n".join(dict.fromkeys(lines)), str(Path.cwd()), environ, names_lines=False
    )
    read = reader.read(location)
    origin = Place(shown)
    listed = inputs.constraints if constraints else inputs.requirements
    listed += [replace(each, origin=origin) for each in read.requirements]
    if lock.environments and not constraints:
        inputs.locked_for[shown] = lock.environments
    if lock.requires_python and not constraints:
        inputs.requires_python[shown] = lock.requires_python
    inputs.find_links += read.find_links
    inputs.written |= read.written
    unnamed = [
        PackageSource(package.locked().name, shown, url=entry.url)
        for package in lock.packages
        if not (package.index or package.archive)
        for entry in package.file_entries()[:1]
        if is_on_web(entry.url)
    ]
    return unnamed + [
        PackageSource(
            each.locked().name,
            str(origin),
            index=expand_variables(each.index, environ),
            written=each.index,
            marker=each.marker,
        )
        for each in lock.packages
        if each.index
    ]


def _lines(package: PylockPackage, location: str) -> Iterator[str]:
    if re.search(r"\b(extras|dependency_groups)\b", package.marker):
        raise ValueError("it has extras or groups, so export the ones that you need")

    def place(written: str) -> str:
        if "://" in written or written.startswith("$"):
            return written
        if is_on_web(location):
            raise ValueError(f"it is on the web, but has a path for {package.name}")
        return relative_path(Path(location).parent / written, Path.cwd())

    locked = package.locked()
    hashes = locked.hashes
    if repository := locked.repository:
        url = (
            repository.url
            if "://" in repository.url
            else Path(place(repository.url)).absolute().as_uri()
        )
        where, inside = f"git+{url}@{repository.commit}", repository.subdirectory
    elif folder := package.folder():
        where, inside = place(f"{folder}/{package.directory.subdirectory}"), ""
    elif locked.archive:
        where, inside = place(locked.archive), locked.subdirectory
    elif locked.version and hashes:
        where = inside = ""
        if locked.index and not package.index:
            yield format_line(
                options=[("--find-links", place(locked.index))], written_by_user=locked.index
            )
    else:
        raise ValueError(f"{package.name} has no version with a SHA-256, and no other source")
    if inside:
        where += f"#subdirectory={inside}"
    is_editable = package.directory.editable
    wanted = f"{locked.name} @ {where}" if where else f"{locked.name}=={locked.version}"
    yield format_line(
        where if is_editable else wanted,
        [("--hash", each) for each in hashes],
        marker=package.marker,
        editable=is_editable,
        written_by_user=where,
    )
