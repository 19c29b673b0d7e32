"""Which quarantine applies to a file. An index speaks only for its own files.

Upstream is chosen by the owner, and is believed. Its quarantine applies to the files that it had,
wherever they turn up, and to any other file of that project unless an extra index is its source.
That exception protects a company's package from the quarantine of an attacker's package of the same
name on PyPI.

An extra index may be a stranger's, and can list any name, hash and URL. So none of these makes a
file its own. Its quarantine applies to its page, to URLs below its own, and to its links elsewhere
only for a command that uses the index.

For example, PyPI and a company's index both have a project `lamp`. If PyPI quarantines it, the
company's files still install, except for one that has the hash of a file of PyPI. If the company's
index quarantines it, all of PyPI's files still install.

A request for a URL is checked in two steps: `UrlQuarantines` asks whose URL it is, and
`of_file_at_url` then looks at the hash. A request for a hash has no URL, and is checked by
`of_file`.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.http.urls import index_root, origin_of
from dpip.base.times import moment
from dpip.features.guard.rules import short_line
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import BY_URL, OWN_INDEX, UNVERIFIED
from dpip.store.catalog.quarantine_keys import location_digest, source_key

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.quarantine import Quarantine
    from dpip.store.state.quarantine_table import Quarantines


class QuarantineScope:
    """Finds the quarantines for the index of a catalog. The other arguments are as for `Guard`."""

    def __init__(
        self,
        quarantines: Quarantines,
        catalog: Catalog,
        source_of: Callable[[str], str],
    ) -> None:
        self._quarantines = quarantines
        self._catalog = catalog
        self._source_of = source_of

    def of_project(self, name: str) -> Quarantine | None:
        """Return what this index has said about a project, if that blocks anything."""
        for quarantine in self._quarantines.of_project(name):
            if quarantine.source == source_key(self._catalog.index_url, self._source_of(name)):
                return quarantine
        return None

    def of_file_at_url(self, name: str, filename: str, sha256: str) -> Quarantine | None:
        """Return the quarantine of a file whose URL has passed `UrlQuarantines`."""
        upstream = self._of_upstream(name)
        if upstream and upstream.has_listed(sha256=sha256):
            return upstream
        own = self.of_project(name) if self._catalog.index_url == OWN_INDEX else None
        return own if own and own.covers(filename, sha256) else None

    def of_file(self, name: str, filename: str, sha256: str) -> Quarantine | None:
        """Return the quarantine of a file of this index, or of one that is named by its hash."""
        own = self.of_file_at_url(name, filename, sha256) or self.of_project(name)
        if own and own.covers(filename, sha256):
            return own
        # All indexes share one store, so the file of an extra index can be requested by its hash.
        is_by_hash = self._catalog.index_url in {OWN_INDEX, *BY_URL}
        return self._of_only_index_with(name, sha256) if is_by_hash else None

    def _of_only_index_with(self, name: str, sha256: str) -> Quarantine | None:
        """Return the quarantine of an extra index for a stored file that no other index has."""
        if self._source_of(name) != DEFAULT_SOURCE:
            return None
        for quarantine in filter(_is_by_extra_index, self._quarantines.of_project(name)):
            if quarantine.has_listed(sha256=sha256) and self._catalog.is_stored(sha256):
                others = self.files_of_others(quarantine)
                if not any(file.sha256 == sha256 for file in others):
                    return quarantine
        return None

    def files_of_others(self, quarantine: Quarantine) -> list[FileRecord]:
        """Return the files of the same project on the pages of indexes without a quarantine."""
        name, files = quarantine.project, []
        sources = {each.source for each in self._quarantines.of_project(name) if each.is_active}
        sources.add(quarantine.source)
        with contextlib.suppress(DpipError):
            for url in (OWN_INDEX, *self._catalog.indexes(name)):
                index = self._catalog.for_index(url)
                record = index.page_record(name)
                # Upstream has a second page for the tools that use other credentials than the node.
                is_same = record and record.origin and record.origin == quarantine.origin
                if not is_same and source_key(url, self._source_of(name)) not in sources:
                    files += index.known_files(name)
        return files

    def _of_upstream(self, name: str) -> Quarantine | None:
        quarantine = self._quarantines.get(DEFAULT_SOURCE, name)
        return quarantine if quarantine and self._source_of(name) == DEFAULT_SOURCE else None


class UrlQuarantines:
    """Finds the quarantine of the file at a URL, which may be that of any index.

    `own` is the scope of the node's own index. `upstream` returns the URL of upstream.
    """

    def __init__(
        self,
        quarantines: Quarantines,
        own: QuarantineScope,
        catalog: Catalog,
        upstream: Callable[[], str],
    ) -> None:
        self._quarantines = quarantines
        self._own = own
        self._catalog = catalog
        self._upstream = upstream

    def of_url(
        self, name: str, filename: str, url: str, indexes: Collection[str] = (), sha256: str = ""
    ) -> Quarantine | None:
        """Return it, or None. `indexes` are those that the command uses on the host of the URL."""
        of_source = self._own.of_project(name)
        for quarantine in self._quarantines.of_project(name):
            if not quarantine.covers(filename, sha256):
                continue
            if quarantine is of_source and self._may_be_of_source(quarantine, url, indexes):
                return quarantine
            if _is_by_extra_index(quarantine) and self._is_of_extra_index(quarantine, url, indexes):
                return quarantine
        return None

    def _may_be_of_source(self, quarantine: Quarantine, url: str, indexes: Collection[str]) -> bool:
        """Return whether a URL may have a file of the source that the owner has chosen.

        Upstream may keep its files on any host. So every URL may, except those of extra indexes.
        """
        if quarantine.has_listed(url_digest=location_digest(url)):
            return True
        known = (
            each.removesuffix(UNVERIFIED) for each in self._catalog.indexes(quarantine.project)
        )
        extra = {*indexes, *known} - {quarantine.origin, index_root(self._upstream())}
        return not any(_has_files_at(index, url, indexes) for index in extra)

    def _is_of_extra_index(
        self, quarantine: Quarantine, url: str, indexes: Collection[str]
    ) -> bool:
        """Return whether a URL has a file of the extra index that has made a quarantine."""
        index, digest = quarantine.source.removesuffix(UNVERIFIED), location_digest(url)
        is_linked = index in indexes and quarantine.has_listed(url_digest=digest)
        if not (is_linked or _has_files_at(index, url, indexes)):
            return False
        # One server may have both this index and upstream.
        return not any(
            location_digest(file.url) == digest
            for file in self._own.files_of_others(quarantine)
            if file.index_url == OWN_INDEX or file.index_url in indexes
        )


def _is_by_extra_index(quarantine: Quarantine) -> bool:
    """Return whether its index is neither upstream nor the team server."""
    return bool(quarantine.host)


def _has_files_at(index: str, url: str, indexes: Collection[str]) -> bool:
    """Return whether a URL belongs to an index, whatever its pages say."""
    if (location := index_root(url.partition("#")[0].partition("?")[0])) is None:
        return False
    if origin_of(index) != origin_of(location):
        # A host such as a CDN belongs to an index if the command uses it for no other one.
        return set(indexes) == {index}
    # Servers have the files of /team/simple/ at a place such as /team/packages/.
    return location.startswith(index.removesuffix("+simple/").removesuffix("simple/"))


def describe_quarantine(quarantine: Quarantine) -> str:
    """Return a quarantine as a line for the owner, with the URL of its index."""
    index = quarantine.source
    if not quarantine.host and quarantine.origin:
        index += f" ({quarantine.origin})"
    subject = quarantine.project
    if not quarantine.is_active:
        subject = f"the deleted files of {subject}"
    reason = quarantine.reason or "no reason given"
    return short_line(f"{moment(quarantine.since)}  quarantine of {subject} by {index}: {reason}")


def quarantine_as_json(quarantine: Quarantine) -> dict[str, object]:
    """Return a quarantine for the owner, with the fields of a `RuleEntry` and the covered files."""
    return {
        "action": "quarantine",
        "subject": {"name": quarantine.project, "version": "", "sha256": ""},
        "why": quarantine.reason,
        "by": quarantine.source,
        "at": quarantine.since,
        "until": quarantine.ended_at,
        "issuer": quarantine.origin,
        "files": sorted({file.filename or file.sha256 for file in quarantine.files}),
    }
