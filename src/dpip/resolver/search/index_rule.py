"""Rules for a project that several indexes have. Pure.

A rule answers two questions: which indexes are asked for a name, and which of their files are
preferred. The strategies have uv's names, and those of the other tools are variants of them:

    first-index           Only the first index that has the project counts. The others never learn
                          its name, so a stranger cannot replace it (dependency confusion).
    unsafe-first-match    All are asked. The versions of an earlier index are tried first, even its
                          pre-releases. One that is unusable there is not taken from a later index.
    unsafe-best-match     All are asked, and the best version wins, as with pip.

The solver reads one page for each project. So the pages of all indexes that were asked are merged,
and the result tells `candidates.py` which index it should prefer.
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Literal

import msgspec

from dpip.base.http.urls import index_root
from dpip.resolver.names import version
from dpip.resolver.search.facts import ProjectPage

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence, Set

    from packaging.version import Version

    from dpip.resolver.search.facts import CandidateFile

IndexStrategy = Literal["first-index", "unsafe-first-match", "unsafe-best-match"]
INDEX_STRATEGIES: tuple[IndexStrategy, ...] = (
    "first-index",
    "unsafe-first-match",
    "unsafe-best-match",
)


class IndexRule(msgspec.Struct, frozen=True):
    """How to choose among indexes. URLs in it have no credentials, and end with a slash."""

    strategy: IndexStrategy = "first-index"
    """One of the values of uv's `--index-strategy`."""
    mixes_files: bool = False
    """Whether the best file of a version may be on any index, as with pip and pdm. Otherwise a
    version comes from the first index that has a compatible file of it."""
    skips_forbidden: bool = False
    """Whether an index that answers 403 is passed over, as by pip. Buckets say that for 404."""
    supplemental: frozenset[str] = frozenset()
    """Indexes that are asked only for what no earlier one has, whatever the strategy is."""
    search_all: frozenset[str] = frozenset()
    """Normalized names for which later indexes are asked even if an earlier one has the project."""
    included: tuple[tuple[str, str], ...] = ()
    """Indexes with shell patterns. A name that matches any is looked for on those indexes only."""
    excluded: tuple[tuple[str, str], ...] = ()
    """Indexes with shell patterns of the names that are not looked for there."""

    def with_urls(self, new_urls: Mapping[str, str]) -> IndexRule:
        """Return the same rule for indexes that are reached at other URLs.

        `new_urls` has the new URL of each index. If one stands for several indexes, as a mirror
        may, it keeps only the limits that all of them have.
        """

        def limited(old_urls: Set[str]) -> frozenset[str]:
            free = {new for old, new in new_urls.items() if old not in old_urls}
            return frozenset(new_urls.values()) - free

        excluded: dict[str, set[str]] = {}
        for url, pattern in self.excluded:
            excluded.setdefault(pattern, set()).add(url)
        return msgspec.structs.replace(
            self,
            supplemental=limited(self.supplemental),
            included=tuple((new_urls.get(url, url), pattern) for url, pattern in self.included),
            excluded=tuple((url, key) for key, urls in excluded.items() for url in limited(urls)),
        )

    def indexes_for(self, name: str, indexes: Sequence[str]) -> list[str]:
        """Return the URLs of the indexes that may provide a normalized name, in their order."""
        if included := {url for url, pattern in self.included if fnmatchcase(name, pattern)}:
            return [url for url in indexes if index_root(url) in included]
        excluded = {url for url, pattern in self.excluded if fnmatchcase(name, pattern)}
        return [url for url in indexes if not excluded or index_root(url) not in excluded]

    def also_asks(self, index: str, name: str) -> bool:
        """Return whether an index is asked for a normalized name that an earlier index has."""
        if name in self.search_all:
            return True
        return self.strategy != "first-index" and index_root(index) not in self.supplemental

    def merge(self, pages: Mapping[str, ProjectPage]) -> ProjectPage:
        """Return one page with the files of several indexes.

        `pages` has at least one page of a project, by the URL of its index, in order of priority.
        """
        first, *others = pages.values()
        if not others:
            return first
        by_version: dict[Version, dict[str, CandidateFile]] = {}
        ranks: dict[str, int] = {}
        for position, (index, page) in enumerate(pages.items()):
            is_equal = (
                self.strategy == "unsafe-best-match" and index_root(index) not in self.supplemental
            )
            for number, files in zip(page.versions, page.files, strict=True):
                for file in files:
                    by_version.setdefault(version(number), {}).setdefault(file.url, file)
                    ranks.setdefault(file.index, 0 if is_equal else position)
        versions = sorted(by_version, reverse=True)
        return ProjectPage(
            first.name,
            tuple(map(str, versions)),
            [tuple(by_version[each].values()) for each in versions],
            index_ranks=None if self.mixes_files else ranks,
            dropped=tuple(file for page in pages.values() for file in page.dropped),
            is_index_by_index=self.strategy == "unsafe-first-match",
        )
