"""Applies the rules to copies that tools have made, with or without the node (`copies.py`).

A block of a name or a version needs nothing but those. Other rules are about files, and a copy
seldom says which file it was. So it counts as each file of its release that it may have been. If
the node knows no such file, the copy is reported as unchecked: it never passes for lack of facts.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
from dataclasses import replace
from typing import TYPE_CHECKING, TypeVar

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.http.urls import filename_in, index_root, location_of, origin, without_credentials
from dpip.base.popular_names import PROJECTS
from dpip.features.guard.copies.copies import Fault, Judgement, Suspects
from dpip.features.guard.rules import NoticeKind, Subject, short_line
from dpip.simple.names import version_in, wheel_name
from dpip.simple.page import Freshness, PageRequest
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import BY_URL, UNVERIFIED
from dpip.store.catalog.quarantine_keys import location_digest
from dpip.store.catalog.url_contents import last_content

if TYPE_CHECKING:
    from collections.abc import Collection, Coroutine, Iterable, Mapping, Sequence

    from dpip.features.guard.copies.copies import Copy
    from dpip.features.guard.policy.catalogs import GuardsByIndex
    from dpip.node.core import NodeCore
    from dpip.simple.model import File
    from dpip.simple.page import Page
    from dpip.store.catalog.file_records import FileRecord
    from dpip.store.quarantine import Quarantine

_T = TypeVar("_T")


class RulesJudge:
    """The Judge of a node, for one query. Create it in the event loop; use it in a thread."""

    def __init__(self, guards: GuardsByIndex, core: NodeCore) -> None:
        self._guards = guards
        self._guard = guards.main
        self._core = core
        self._loop = asyncio.get_running_loop()

    def suspects(self, names: Collection[str]) -> Suspects:
        """Return which of these projects, and what else, the rules may forbid."""
        with_file, unknown = self._blocked_files()
        with_file |= {each.project for each in self._guard.policy.quarantines.in_force}
        projects = [n for n in names if n in with_file or self._guard.rules(n).names_project]
        return Suspects(projects, unknown, self._core.index.routes().patterns())

    def forbidden(self, copies: Sequence[Copy]) -> list[Judgement]:
        """Return the copies that are blocked or foreign."""
        with_file, unknown_hashes = self._blocked_files()
        # A copy with such a hash says whose it is. With that page, the others are found too.
        telling = (copy for copy in copies if not set(copy.hashes).isdisjoint(unknown_hashes))
        if urls := {copy.project: copy.url for copy in telling}:
            self._wait_for(self._look_up(urls, Freshness.CONFIRMED))
            with_file, _ = self._blocked_files()
        blocked = [judgement for copy in copies if (judgement := self._block(copy, with_file))]
        return blocked + self._foreign([copy for copy in copies if not copy.is_own_build])

    def examine(
        self, copies: Sequence[Copy], seen_at: Mapping[str, str], *, are_new: bool
    ) -> list[Judgement]:
        """Return all that is wrong with copies, or cannot be checked.

        `seen_at` has a URL from which a tool has got a file of a project. The cooldown is only for
        copies that `are_new`.
        """
        has_cooldown = are_new and bool(self._guard.policy.longest_cooldown)
        if has_cooldown or self._blocked_files()[1]:
            unlisted = (c for c in copies if not (c.is_own_build or _on_pages(self._files(c))))
            urls = {copy.project: copy.url or seen_at.get(copy.project, "") for copy in unlisted}
            # A copy that no page will ever list must not cost a request in each command.
            freshness = Freshness.CONFIRMED if are_new else Freshness.RECENT
            self._wait_for(self._look_up(urls, freshness))
        judgements = self.forbidden(copies)
        _, unknown_hashes = self._blocked_files()
        for copy in copies:
            if copy.is_own_build or any(each.copy is copy for each in judgements):
                continue
            if has_cooldown and (young := self._cooldown(copy)):
                judgements.append(young)
            if unknown_hashes and not self._has_known_hash(copy):
                judgements.append(Judgement(copy, Fault.UNCHECKED, "the blocked hashes"))
        return judgements

    def _wait_for(self, work: Coroutine[None, None, _T]) -> _T:
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def _blocked_files(self) -> tuple[set[str], list[str]]:
        """Return the projects with a file whose hash is blocked, and the hashes of no project."""
        projects, unknown = set[str](), []
        for sha256 in self._guard.policy.by_hash:
            names = {name for guard in self._guards.all() for name, _ in guard.listings(sha256)}
            projects |= names
            if not any(names):
                unknown.append(sha256)
        return projects, unknown

    def _files(self, copy: Copy) -> list[FileRecord]:
        """Return the files of all indexes that a copy may have come from."""
        name, release = copy.project, Subject(copy.project, copy.version).key
        known = self._guard.catalog.files_of_all_indexes(name)
        files = [f for f in known if Subject(name, version_in(f.filename, name)).key == release]
        if copy.url:
            filename = filename_in(copy.url)
            named = [file for file in files if file.filename == filename]
            if copy.hashes:
                # An index may give no hashes.
                same = [file for file in files if file.sha256 in copy.hashes]
                return same + [file for file in named if not file.sha256]
            return named
        # A wheel need not tell the truth about its tags. Then it may be any file.
        return [file for file in files if _has_tags(file.filename, copy.tags)] or files

    def _block(self, copy: Copy, with_blocked_file: Collection[str]) -> Judgement | None:
        hashes = ["", *copy.hashes]
        # Listing the files decodes a page, so it is done only where it can change the answer.
        if copy.project in with_blocked_file:
            hashes += [file.sha256 for file in self._files(copy) if file.sha256]
        rules = replace(self._guard.rules(copy.project), quarantine=None)
        notices = (rules.block(copy.version, "", sha256) for sha256 in hashes)
        notice = next(filter(None, notices), None)
        if notice is None and (quarantine := self._quarantine(copy)):
            # That it covers this copy is settled, although the copy may not say which file it was.
            rules = replace(rules, quarantine=structs.replace(quarantine, ended_at=None))
            notice = rules.block(copy.version)
        return Judgement(copy, Fault.BLOCKED, notice.message) if notice else None

    def _quarantine(self, copy: Copy) -> Quarantine | None:
        """Return the quarantine that covers a copy; `quarantines.py` has the principle."""
        name, scope = copy.project, self._guard.quarantines
        if not self._guard.policy.quarantines.of_project(name):
            return None
        own = scope.of_project(name)
        if own and any(own.has_listed(sha256=sha256) for sha256 in copy.hashes):
            return own
        if copy.url:
            filename = filename_in(copy.url)
            return scope.of_url(name, filename, copy.url, self._indexes_of_download(copy))
        if own is None:
            return None
        release, catalog = Subject(name, copy.version).key, self._guard.catalog

        def is_of_release(filename: str) -> bool:
            return Subject(name, version_in(filename, name)).key == release

        covered = [file for file in own.files if is_of_release(file.filename)]
        is_listed = any(is_of_release(file.filename) for file in catalog.files(name))
        if not own.is_active and (is_listed or not covered):
            return None
        # An installed package does not say which index it is from, but the store may.
        if catalog.stored_keys(file.sha256 for file in covered if file.url_digest):
            return own
        others = (file.key for file in scope.files_of_others(own) if is_of_release(file.filename))
        return None if catalog.stored_keys(others) else own

    def _indexes_of_download(self, copy: Copy) -> list[str]:
        """Return the extra indexes that link to a download in uv's cache, as to one on a CDN.

        If such a link is a lie, that costs uv another download and no more.
        """
        # uv's note of a download is a file. Installed and unpacked packages are folders.
        is_note = not copy.tags and os.path.isfile(copy.place)  # noqa: PTH113 - never raises
        if not is_note or self._core.defaults.roots_with_files_at(location_of(copy.url)):
            return []
        digest = location_digest(copy.url)
        quarantines = self._guard.policy.quarantines.of_project(copy.project)
        indexes = [q.source for q in quarantines if q.host and q.has_listed(url_digest=digest)]
        files = _on_pages(self._files(copy))
        indexes += [f.index_url for f in files if f.index_url and location_digest(f.url) == digest]
        return [url.removesuffix(UNVERIFIED) for url in indexes]

    def _foreign(self, copies: Sequence[Copy]) -> list[Judgement]:
        left = [copy for copy in copies if not self._guard.is_public(copy.project)]
        # The stored page usually has the copy, and then nobody waits for a source that is away.
        for freshness in (Freshness.STORED, Freshness.RECENT):
            pages = self._wait_for(self._pages({copy.project for copy in left}, freshness))
            left = [copy for copy in left if not self._is_listed(copy, pages.get(copy.project))]
        text = "may be a stranger's: the name is private or routed, and its source has no such file"
        return [Judgement(copy, Fault.FOREIGN, f"{_release(copy)} {text}") for copy in left]

    def _is_listed(self, copy: Copy, page: Page | None) -> bool:
        """Return whether a page has the file of a copy; its version, if nothing else is known."""
        release = Subject(copy.project, copy.version).key

        def is_same(file: File) -> bool:
            if not copy.url:
                return Subject(copy.project, version_in(file.filename, copy.project)).key == release
            is_at_url = without_credentials(file.url) == copy.url
            return file.sha256 in copy.hashes or is_at_url or self._stands_in_for(file, copy)

        with contextlib.suppress(DpipError):
            return page is not None and any(map(is_same, page.content.project.files))
        return False

    def _stands_in_for(self, file: File, copy: Copy) -> bool:
        """Return whether the node sends this private file in place of the URL of a copy.

        With a snapshot, it does so for any URL that has the name of the file and cannot be reached
        (`node/relay/snapshot_fallback.py`). uv records that URL, but no hash.
        """
        if copy.hashes or filename_in(copy.url) != file.filename:
            return False
        # On PyPI, a private name is a stranger's.
        if not self._core.index.has_snapshots() or DigestPath.of(copy.url.partition("?")[0]):
            return False
        # The URL may have been reached after all.
        last = last_content(self._guard.catalog, copy.url)
        return last is None or last.sha256 == file.sha256

    def _cooldown(self, copy: Copy) -> Judgement | None:
        name, listed = copy.project, _on_pages(self._files(copy))
        is_unknown = not listed and bool(self._guard.rules(name).cooldown)
        for index_url in dict.fromkeys(file.index_url for file in listed):
            guard = self._guards.of(index_url)
            filenames = {file.filename for file in listed if file.index_url == index_url}
            for notice in guard.decisions(name):
                if notice.kind is NoticeKind.COOLDOWN and notice.filename in filenames:
                    return Judgement(copy, Fault.COOLDOWN, notice.message)
            is_unknown = is_unknown or not filenames.isdisjoint(guard.of_unknown_age(name))
        return Judgement(copy, Fault.UNCHECKED, "the cooldown") if is_unknown else None

    def _has_known_hash(self, copy: Copy) -> bool:
        # A private package that is not foreign is a file of its source.
        if copy.hashes or not self._guard.is_public(copy.project):
            return True
        return any(file.sha256 for file in self._files(copy))

    async def _look_up(self, urls: Mapping[str, str], freshness: Freshness) -> None:
        """Fetch the pages of projects that are well known, or whose file has upstream's URL.

        Any other name may be a secret of the user, as that of a wheel in a folder.
        """
        defaults, upstream = self._core.defaults, origin(self._core.index.upstream.url)
        remote = {name: url for name, url in urls.items() if index_root(url.partition("?")[0])}
        if remote:
            await defaults.load()
        public = [
            name
            for name, url in remote.items()
            if origin(url) == upstream or defaults.is_at_public_index(location_of(url))
        ]
        await self._pages({*public, *(name for name in urls if name in PROJECTS)}, freshness)
        await self._core.pages.writes.finish_all()

    async def _pages(self, names: Iterable[str], freshness: Freshness) -> dict[str, Page]:
        """Return the pages that the sources of projects have, without any filter."""
        pages = {}

        async def get(name: str) -> None:
            with contextlib.suppress(DpipError):
                cache = self._core.pages.of_source(self._guard.source_of(name))
                pages[name] = await cache.get(PageRequest(name, freshness))

        await asyncio.gather(*map(get, names))
        return pages


def _release(copy: Copy) -> str:
    return short_line(str(Subject(copy.project, copy.version)))


def _on_pages(files: Iterable[FileRecord]) -> list[FileRecord]:
    """Return the files that a page lists. Only a page says how old a file is."""
    return [file for file in files if file.index_url not in BY_URL]


def _has_tags(filename: str, tags: Collection[str]) -> bool:
    """Return whether a file is a wheel with one of these tags; without tags, whether it is none."""
    if (wheel := wheel_name(filename)) is None:
        return not tags
    return any("-".join(tag).lower() in tags for tag in wheel.tags())
