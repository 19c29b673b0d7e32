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
from dpip.resolver.places import RequirementPlace
from dpip.resolver.search.facts import PackageSource

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping

    from dpip.resolver.formats.lock_parser import PylockPackage
    from dpip.resolver.formats.requirements_txt import Inputs


def add_pylock(
    location: str, text: str, inputs: Inputs, environ: Mapping[str, str], *, constraints: bool
) -> list[PackageSource]:
    """Add the packages of a lock to `inputs`, and return their indexes. Raises UsageError.

    If the lock names no index for a package, its source has the `url` of a file instead.
    """
    shown = bare_url(location)
    try:
        lock = parse_pylock(text)
        if not lock.lock_version.startswith("1."):
            raise ValueError("it has no lock-version 1")
        lines = [line for package in lock.packages for line in _lines(package, location)]
    except ValueError as error:
        raise BadLockFile(f"cannot take packages from {shown}: {error}") from None
    generated = "\n".join(dict.fromkeys(lines))
    reader = RequirementsReader(lambda _: generated, str(Path.cwd()), environ, names_lines=False)
    parsed = reader.read(location)
    requirements = [replace(given, origin=RequirementPlace(shown)) for given in parsed.requirements]
    if constraints:
        inputs.constraints += requirements
    else:
        inputs.requirements += requirements
        if lock.environments:
            inputs.locked_for[shown] = lock.environments
        if lock.requires_python:
            inputs.requires_python[shown] = lock.requires_python
    inputs.find_links += parsed.find_links
    inputs.written |= parsed.written
    return _sources(lock.packages, shown, environ)


def _sources(
    packages: Iterable[PylockPackage], shown: str, environ: Mapping[str, str]
) -> list[PackageSource]:
    """Return the index of each package, or else the URL of one of its files if that is on the web.

    `shown` is the lock's location for messages.
    """
    by_file, by_index = [], []
    for package in packages:
        name, files = package.locked().name, package.file_entries()
        if package.index:
            source = PackageSource(
                name,
                str(RequirementPlace(shown)),
                index=expand_variables(package.index, environ),
                written=package.index,
                marker=package.marker,
            )
            by_index.append(source)
        elif not package.archive and files and is_on_web(files[0].url):
            by_file.append(PackageSource(name, shown, url=files[0].url))
    return by_file + by_index


def _lines(package: PylockPackage, lock_location: str) -> Iterator[str]:
    """Yield the lines of a requirements file that stand for a package. Raises ValueError."""
    if re.search(r"\b(extras|dependency_groups)\b", package.marker):
        raise ValueError("it has extras or groups, so export the ones that you need")
    locked = package.locked()
    url = _direct_url(package, lock_location)
    if url is None:
        if not (locked.version and locked.hashes):
            raise ValueError(f"{package.name} has no version with a SHA-256, and no other source")
        if locked.index and not package.index:
            # The files have only paths, and `locked.index` is their folder.
            folder = _from_here(locked.index, package, lock_location)
            yield format_line(options=[("--find-links", folder)], written_by_user=locked.index)
    is_editable = package.directory.editable
    if is_editable:
        requirement = url or ""
    elif url:
        requirement = f"{locked.name} @ {url}"
    else:
        requirement = f"{locked.name}=={locked.version}"
    yield format_line(
        requirement,
        [("--hash", digest) for digest in locked.hashes],
        marker=package.marker,
        editable=is_editable,
        written_by_user=url or "",
    )


def _direct_url(package: PylockPackage, lock_location: str) -> str | None:
    """Return the URL or the path of a package's repository, folder or archive, if it has one."""
    locked = package.locked()
    if repository := locked.repository:
        url = repository.url
        if "://" not in url:
            url = Path(_from_here(url, package, lock_location)).absolute().as_uri()
        return _with_subdirectory(f"git+{url}@{repository.commit}", repository.subdirectory)
    if folder := package.folder():
        return _from_here(f"{folder}/{package.directory.subdirectory}", package, lock_location)
    if locked.archive:
        archive = _from_here(locked.archive, package, lock_location)
        return _with_subdirectory(archive, locked.subdirectory)
    return None


def _with_subdirectory(url: str, subdirectory: str) -> str:
    return f"{url}#subdirectory={subdirectory}" if subdirectory else url


def _from_here(written: str, package: PylockPackage, lock_location: str) -> str:
    """Return a path in a lock as seen from the working directory. A URL stays as it is."""
    if "://" in written or written.startswith("$"):
        return written
    if is_on_web(lock_location):
        raise ValueError(f"it is on the web, but has a path for {package.name}")
    return relative_path(Path(lock_location).parent / written, Path.cwd())
