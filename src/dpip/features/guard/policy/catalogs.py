"""The guards of a home: that of the node's own index, and one for each extra index.

An extra index may be a mirror of the public index, so the rules about public projects apply to it.
It may also be a company's, so a name that only extra indexes have is kept from peers.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.archive_suffixes import ANY_INSTALLER_PATTERN
from dpip.base.packages.popular_names import PROJECTS
from dpip.features.guard.policy.policy import Guard
from dpip.features.guard.policy.quarantines import UrlQuarantines
from dpip.features.guard.rules import NoticeKind, PackageBlocked
from dpip.simple.names import normalize, version_in
from dpip.store.catalog.file_records import OWN_INDEX
from dpip.store.catalog.quarantine_keys import location_digest

if TYPE_CHECKING:
    from collections.abc import Collection

    from dpip.features.guard.policy.policy import QuarantineOf
    from dpip.features.guard.rules import Notice

_ARCHIVE = re.compile(rf".{{,255}}{ANY_INSTALLER_PATTERN}")
_BEFORE_VERSION = re.compile(r"(?i)-v?\d")


class ExtraIndexGuard(Guard):
    """The guard of an extra index. Requests for its pages are not saved in the history."""

    def __init__(self, main: Guard, index_url: str) -> None:
        catalog, url = main.catalog.for_index(index_url), index_url.partition("#")[0]
        super().__init__(main.policy, catalog, main.source_of, lambda: url)
        self._main = main
        self.warnings = main.warnings

    def by_rules(
        self, key: str, filename: str, quarantine_of: QuarantineOf | None = None
    ) -> Notice | None:
        """Return the notice of a file. A copy of a file that is blocked upstream is blocked too."""
        same = self._main.by_rules(key, "", quarantine_of or self.quarantines.of_file)
        if same is not None and same.filename and same.kind is NoticeKind.BLOCKED:
            return same
        return super().by_rules(key, filename, quarantine_of)


class GuardsByIndex:
    """The guards of a home. The methods block, and are thread-safe."""

    def __init__(self, main: Guard) -> None:
        self.main = main
        self.url_quarantines = UrlQuarantines(
            main.policy.quarantines, main.quarantines, main.catalog, main.upstream
        )
        self._extra: dict[str, Guard] = {}

    def of(self, index_url: str) -> Guard:
        """Return the guard of an index."""
        if index_url == OWN_INDEX:
            return self.main
        if index_url not in self._extra:
            self._extra[index_url] = ExtraIndexGuard(self.main, index_url)
        return self._extra[index_url]

    def all(self, name: str | None = None) -> list[Guard]:
        """Return the main guard, and those of the other indexes, or of those with a project."""
        return [self.main, *map(self.of, self.main.catalog.indexes_with_files(name))]

    def is_only_on_extra_index(self, name: str) -> bool:
        """Return whether an extra index has a project that is not known to be public."""
        main = self.main
        if not name or name in PROJECTS or main.quarantines.of_project(name):
            return False
        is_elsewhere = main.policy.quarantines.of_project(name) or main.catalog.indexes_with_files(
            name
        )
        # Last, because it decodes the page.
        return bool(is_elsewhere) and not main.known_files(name)

    def check_filename(
        self,
        filename: str,
        url: str,
        indexes: Collection[str],
        sha256: str,
        *,
        is_for_stranger: bool = False,
    ) -> None:
        """Raise PackageBlocked if a file of this name is blocked; see `ReleaseRules`."""
        if not _ARCHIVE.fullmatch(filename):
            return
        # In `a-1-2.tar.gz`, the project is `a` or `a-1`.
        for name in (
            normalize(filename[: at.start()]) for at in _BEFORE_VERSION.finditer(filename)
        ):
            if is_for_stranger and not self.main.is_public(name):
                continue
            quarantine = self.url_quarantines.of_url(name, filename, url, indexes, sha256)
            rules = replace(self.main.rules(name), quarantine=quarantine)
            by_name = rules.block(version_in(filename, name), filename, sha256)
            # Only the URL says whose quarantine applies: any index can list a file of this name.
            known = [
                (guard, file)
                for guard in self.all(name)
                for file in guard.catalog.files_named(name, filename, listed=False)
            ]
            by_hash = (guard.by_rules(file.key, filename, lambda *_: None) for guard, file in known)
            # The host of an index may go on sending a file that has left the page.
            at_url = (
                guard.young_deletion(file.key)
                for guard, file in known
                if url and location_digest(file.url) == location_digest(url)
            )
            for notice in (by_name, *by_hash, *at_url):
                if notice is not None and notice.kind is NoticeKind.BLOCKED:
                    raise PackageBlocked(notice.message, hint=notice.hint)
