"""Read the core metadata that metadata rules need.

One file per release is read: preferably a wheel for any platform, then any wheel, then a source
distribution, which must be downloaded. Metadata that was read before is in the catalog. If only the
latest releases are mirrored, reading stops as soon as enough releases pass.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING

from dpip.cache.files.archive_metadata import NotAnSdist, NotAWheel
from dpip.features.mirror.rules.filters import NO_RELEASES
from dpip.features.mirror.rules.metadata_rules import field_values
from dpip.simple.archive_metadata import MAX_METADATA
from dpip.simple.client import metadata_url
from dpip.simple.codecs import file_key
from dpip.simple.repository import FileNotFound
from dpip.store.catalog.file_records import to_records

if TYPE_CHECKING:
    from packaging.version import Version

    from dpip.cache.protocols import FileFetcher
    from dpip.features.mirror.rules.filters import ExcludedReleases, ParsedFile
    from dpip.features.mirror.rules.metadata_rules import MetadataRules
    from dpip.features.mirror.rules.scope import MirrorScope
    from dpip.simple.model import File, Project
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

AT_ONCE = 8
"""Concurrent requests for metadata files, for all projects together."""
UNKNOWN = "its metadata cannot be read"

ReadMetadata = Callable[["FileRecord"], Awaitable[bytes]]
"""Returns the METADATA of a wheel, or the PKG-INFO of an sdist. Raises DpipError."""


class MetadataFilter:
    """Applies metadata rules to releases. `read` fetches metadata that the catalog lacks."""

    def __init__(self, catalog: Catalog, read: ReadMetadata) -> None:
        self._catalog = catalog
        self._read = read
        self._semaphore = asyncio.Semaphore(AT_ONCE)

    async def excluded_releases(self, scope: MirrorScope, project: Project) -> ExcludedReleases:
        """Return the releases that the rules exclude. Raises DpipError if upstream fails."""
        rules, releases = scope.config.metadata, _releases(scope, project)
        if rules is None or not releases:
            return NO_RELEASES
        latest = scope.config.filters.latest
        judged: dict[Version, str] = {}
        passed, versions = 0, list(releases)
        while versions and (latest is None or passed < latest.count):
            some, versions = versions[:AT_ONCE], versions[AT_ONCE:]
            reasons = await asyncio.gather(
                *(self._release(rules, project, releases[version]) for version in some)
            )
            judged |= {v: why for v, why in zip(some, reasons, strict=True) if why is not None}
            passed += sum(1 for v in some if v not in judged and not v.is_prerelease)
        return judged

    async def _release(self, rules: MetadataRules, project: Project, file: File) -> str | None:
        body = self._catalog.metadata(file_key(file))
        if body is None:
            [record] = (r for r in to_records(project) if r.filename == file.filename)
            async with self._semaphore:
                body = await self._fetch(record)
        return UNKNOWN if body is None else rules.excludes(field_values(body))

    async def _fetch(self, record: FileRecord) -> bytes | None:
        """Return a file's metadata, None if it does not exist or is invalid."""
        try:
            return await self._read(record)
        except (FileNotFound, NotAWheel, NotAnSdist):
            return None


def read_sidecars(upstream: FileFetcher) -> ReadMetadata:
    """Return a function that reads only upstream's metadata files (PEP 658), unverified."""

    async def read(record: FileRecord) -> bytes:
        if not record.sidecar:
            raise FileNotFound(f"{record.filename} has no metadata file")
        return await upstream.read(metadata_url(record.url), MAX_METADATA)

    return read


def known_exclusions(catalog: Catalog, scope: MirrorScope, project: Project) -> ExcludedReleases:
    """Return the releases that the rules exclude, using only metadata in the catalog."""
    rules = scope.config.metadata
    if rules is None:
        return NO_RELEASES
    judged: dict[Version, str] = {}
    for version, file in _releases(scope, project).items():
        body = catalog.metadata(file_key(file))
        reason = rules.excludes(field_values(body)) if body is not None else None
        if reason is not None:
            judged[version] = reason
    return judged


def _releases(scope: MirrorScope, project: Project) -> dict[Version, File]:
    """Return the releases to check, newest first, each with the file whose metadata is read."""
    by_version: dict[Version, list[ParsedFile]] = {}
    for parsed in scope.metadata_candidates(project):
        if parsed.version is not None:
            by_version.setdefault(parsed.version, []).append(parsed)
    return {
        version: min(by_version[version], key=_rank).file
        for version in sorted(by_version, reverse=True)
    }


def _rank(parsed: ParsedFile) -> tuple[bool, bool, str]:
    """Sort key for the files of a release: the preferred file is the smallest."""
    bound = all(tag.platform != "any" for tag in parsed.tags)
    return not parsed.file.is_wheel, bound, parsed.file.filename
