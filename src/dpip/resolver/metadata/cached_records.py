"""Dependency records in the cache, by the hash of the file and the source of the information.

Invalid metadata and failed builds are cached too, because an old project may have dozens that take
seconds each. What a build depends on besides its archive is part of the key: installing a missing
compiler or setting a variable is enough to build again.
"""

from __future__ import annotations

import os
import sys
from functools import cache
from hashlib import blake2b
from typing import TYPE_CHECKING

import msgspec

from dpip.base.cache_directory import state
from dpip.resolver.fetch.cache import metadata_key
from dpip.resolver.metadata import records
from dpip.resolver.search.facts import UnavailableFact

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


class _Failure(msgspec.Struct, frozen=True, array_like=True):
    until: float
    reason: str


def load_failure(cache: ResolveCache, file: CandidateFile, now: float) -> UnavailableFact | None:
    """Return why the dependencies of a file could not be read a short time ago, or None."""
    key = key_of(file)
    data = cache.metadata(f"{key} {surroundings()}") if key else None
    if data is None:
        return None
    try:
        found = msgspec.msgpack.decode(data, type=_Failure)
    except msgspec.DecodeError:
        return None
    remark = "; use --refresh to build it again" if file.kind == "sdist" else ""
    return UnavailableFact("invalid", found.reason + remark) if found.until > now else None


def save_failure(
    cache: ResolveCache, file: CandidateFile, failure: UnavailableFact, until: float
) -> None:
    """Cache the reason why the dependencies of a file cannot be read."""
    key = key_of(file)
    if key is not None:
        record = msgspec.msgpack.encode(_Failure(until, failure.detail))
        cache.put_metadata(f"{key} {surroundings()}", record)


SHELL_VARIABLES = frozenset({"_", "COLUMNS", "LINES", "OLDPWD", "PWD", "SHLVL"})
"""Variables that differ between two commands in the same shell."""


@cache
def surroundings() -> str:
    """Return a digest of what builds can see here: Python, the environment, installed programs."""
    variables = sorted(each for each in os.environ.items() if each[0] not in SHELL_VARIABLES)
    programs = [state(directory) for directory in os.get_exec_path()]
    seen = repr((sys.version, variables, programs))
    return blake2b(seen.encode("utf-8", "replace"), digest_size=16).hexdigest()


def key_of(file: CandidateFile) -> str | None:
    """Return the cache key for a file's dependencies, or None if its hash is unknown."""
    if file.sha256 is None:
        return None
    return metadata_key(file.sha256, file.metadata_sha256 or file.index)
