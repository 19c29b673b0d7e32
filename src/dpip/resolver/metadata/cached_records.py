"""Dependency records in the cache, by the hash of the file and the source of the information."""

from __future__ import annotations

from typing import TYPE_CHECKING

import msgspec

from dpip.resolver.fetch.cache import metadata_key
from dpip.resolver.metadata import records

if TYPE_CHECKING:
    from dpip.resolver.fetch.cache import ResolveCache
    from dpip.resolver.search.facts import CandidateFile, Dependencies


def load(cache: ResolveCache, file: CandidateFile) -> Dependencies | None:
    """Return the cached dependencies of a listed file, or None."""
    key = key_of(file)
    data = cache.metadata(key) if key else None
    if data is None:
        return None
    try:
        return records.decode(data)
    except msgspec.DecodeError:
        return None


def save(cache: ResolveCache, file: CandidateFile, found: Dependencies) -> None:
    """Cache the dependencies of a file, if its hash is known."""
    key = key_of(file)
    if key is not None:
        cache.put_metadata(key, records.encode(found))


def key_of(file: CandidateFile) -> str | None:
    """Return the cache key for a file's dependencies, or None if its hash is unknown."""
    if file.sha256 is None:
        return None
    return metadata_key(file.sha256, file.metadata_sha256 or file.index)
