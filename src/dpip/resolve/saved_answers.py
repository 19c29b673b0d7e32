"""Resolve through a node or an index, and revalidate cached results.

A result through a node depends on the state of the node's index; otherwise it depends on the index
pages that were read. These dependencies are stored with the result as lines of text:

    node <state> <url>
    page <digest> <project> <index>

When a result is no longer fresh, the node is asked for its state, or all pages are revalidated in
parallel. If nothing has changed, the result is fresh again. A result through a node is fresh for
`node_term` seconds, by default 0: a node applies uploads, routes and blocked releases immediately.
"""

from __future__ import annotations

import os
import re
import sys
from hashlib import blake2b
from pathlib import Path
from typing import TYPE_CHECKING, Any, NamedTuple

from dpip import __version__
from dpip.errors import DpipError
from dpip.http.urls import without_credentials
from dpip.resolve.closure import protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping

    from dpip.resolve.closure.client import NodeResult
    from dpip.resolve.fetch.cache import CachedAnswer
    from dpip.resolve.fetch.project_pages import PageRead
    from dpip.resolve.resolver import Resolver
    from dpip.resolve.search.report import Explanation
    from dpip.resolve.search.request import ResolveRequest
    from dpip.resolve.search.result import Impossible, Solution


class ResolveResult(NamedTuple):
    """An outcome, the pages and node state that it depends on, and how long it is fresh."""

    outcome: Solution | Impossible
    reads: bytes
    fresh_until: float


def resolve(
    resolver: Resolver,
    request: ResolveRequest,
    node: str | None = None,
    names: Iterable[str] = (),
    *,
    node_term: float = 0.0,
    own_index: Callable[[], str] | None = None,
    say: Callable[[str], Any] = lambda _line: None,
    on_conflict: Callable[[Explanation], object] = lambda _first: None,
) -> ResolveResult:
    """Resolve a request, with the help of a node if possible.

    A node cannot help with several indexes or with --find-links. `say` gets one line if a node
    fails. A node's facts alone do not prove that there is no solution, because the index may have
    more. `names` are pages to prefetch if no node is used. For `own_index` see `client.resolve`,
    for `on_conflict` see `Resolver.solve`.
    """
    single_index = len(resolver.config.indexes) == 1 and not resolver.config.find_links
    if node is not None and single_index and protocol.is_supported(request):
        from dpip.resolve.closure import client
        from dpip.resolve.search.result import Solution

        try:
            found = client.resolve(resolver, node, request, own_index)
        except DpipError as error:
            say(f"cannot resolve through the node, using the index: {error.message}")
        else:
            if isinstance(found.outcome, Solution):
                return _through_node(node, found, resolver, node_term)
    resolver.facts.prefetch(names)
    outcome = resolver.solve(request, on_conflict=on_conflict)
    return ResolveResult(outcome, _page_lines(resolver.reads), _fresh_until(resolver.reads))


def _through_node(
    node: str, found: NodeResult, resolver: Resolver, node_term: float
) -> ResolveResult:
    reads = f"node {found.state} {without_credentials(node)}\n".encode()
    until = resolver.now + node_term
    return ResolveResult(
        found.outcome, reads + _page_lines(resolver.reads), _fresh_until(resolver.reads, until)
    )


def revalidate(
    resolver: Resolver,
    cached: CachedAnswer,
    request: ResolveRequest,
    node: str | None,
    node_term: float = 0.0,
) -> CachedAnswer | None:
    """Return a cached answer with a new expiry time, or None if it is out of date."""
    lines = [line.split(" ", 3) for line in cached.reads.decode().splitlines()]
    until = float("inf")
    for line in lines:
        if line[0] == "node":
            if not _is_unchanged(resolver, request, node, state=line[1], url=line[2]):
                return None
            until = resolver.now + node_term
    pages = [line for line in lines if line[0] == "page"]
    urls = {without_credentials(url): url for url in resolver.indexes.urls}
    now = resolver.check_pages((urls.get(index, index), name) for _, _, name, index in pages)
    if [page[1] for page in pages] != [read and read.digest.hex() for read in now]:
        return None
    return cached._replace(fresh_until=_fresh_until((read for read in now if read), until))


def _is_unchanged(
    resolver: Resolver, request: ResolveRequest, node: str | None, *, state: str, url: str
) -> bool:
    """Return whether the state of the node's index is still the same."""
    from dpip.resolve.closure import client

    if not state or node is None or without_credentials(node) != url:
        return False
    try:
        return client.fetch_closure(resolver, node, request, state).same
    except DpipError:
        return False


def _page_lines(reads: Iterable[PageRead]) -> bytes:
    return "\n".join(f"page {r.digest.hex()} {r.name} {r.index}" for r in reads).encode()


def _fresh_until(reads: Iterable[PageRead], until: float = float("inf")) -> float:
    return min([until, *(read.fresh_until for read in reads)])


# Cache keys. A key covers all inputs: options, the text of all requirements files, and the
# environment. Results that depend on local directories, repositories or URLs are not cached,
# because those can change without a new index page.

_NESTED = re.compile(r"^\s*(?:-r|-c|--requirement|--constraint)(?:\s*=\s*|\s*)(\S+)")
_INDEX_LINE = re.compile(r"^\s*(?:-i|--index-url|--extra-index-url)\b")
_CHANGEABLE = re.compile(r"[/@]|\\\S|file:|^\s*(?:[.~]|-e|--e|-f|--f)|\.(?:whl|zip|tar|t[gbxl]z)")
_UNUSUAL = re.compile(r"(?:^|\s)(?:-[rcC]|--(?:requirem|con|glo))")
"""Options that may include a file in a way that `_NESTED` misses, or that give a warning."""
_COMMENT = re.compile(r"(?:^|\s)#.*$")
_SEPARATOR = "\x1f"


class CacheKey(NamedTuple):
    """The key of a cacheable result, and the requirements files that are part of it."""

    key: str
    files: Mapping[str, str]
    """Text by path, included files too."""


def cache_key(options: Iterable[tuple[str, object]], files: Iterable[str]) -> CacheKey | None:
    """Return the cache key of a command, or None if its result must not be cached.

    `options` are names with values; `files` are the requirements files named in the command.
    """
    parts = [__version__, sys.version, *_machine()]
    for name, value in options:
        parts += [name, repr(value)]
    read: dict[str, str] = {}
    for path in files:
        if not _read(path, read):
            return None
        parts.append(path)
    parts += [part for each in read.items() for part in each]
    # The inputs may contain names of private packages: store only their digest.
    digest = blake2b(_SEPARATOR.join(parts).encode("utf-8", "surrogateescape"), digest_size=20)
    return CacheKey(digest.hexdigest(), read)


def is_changeable(requirement: str) -> bool:
    """Return whether a requirement names a URL or path, whose content can change at any time."""
    return _CHANGEABLE.search(requirement.partition(";")[0]) is not None


def _machine() -> list[str]:
    return list(os.uname()) if hasattr(os, "uname") else [sys.platform]


def _read(path: str, into: dict[str, str]) -> bool:
    """Add a requirements file and its includes to `into`; return whether all are cacheable."""
    if "://" in path:
        return False
    if path in into:
        return True
    try:
        text = Path(path).read_bytes().decode("utf-8")
    except (OSError, UnicodeDecodeError):
        return False
    into[path] = text
    return all(_is_cacheable(line, path, into) for line in text.splitlines())


def _is_cacheable(line: str, path: str, into: dict[str, str]) -> bool:
    line = _COMMENT.sub("", line)
    if nested := _NESTED.match(line):
        return _read(str(Path(path).parent / nested[1]), into)
    if "${" in line or _UNUSUAL.search(line):
        return False
    return _INDEX_LINE.match(line) is not None or not is_changeable(line)
