"""Decides whether a package that is installed, or is in a tool's cache, breaks the user's rules.

Such a package is called a *copy* (`copies.py`). dpip's commands find copies on disk, and send their
descriptions to the node, which has the rules and runs this module. The node's own sweep of uv's
caches uses it too (`uv_sweeper.py`). A copy can have one of four faults:

    BLOCKED    a block, a malware feed or an index's quarantine (PEP 792) forbids it, or its index
               has deleted it while it was young
    FOREIGN    its name is private or routed to one index, and that source does not list it; so it
               may be an attacker's package of the same name (dependency confusion)
    COOLDOWN   its file was uploaded more recently than the user allows
    UNCHECKED  a rule needs the hash or the age of its file, and the node does not know that file

A block of a name or a version is easy to apply, because each copy has both. The other rules are
about files, and an installer seldom records which file it has used. So a copy is judged as each
file of its release that it may have come from. These candidates are taken from the catalog, the
node's database of the project pages that it has read.

For example, the user has blocked one SHA-256, and an environment has `lamp` 1.0 with the tag
`py3-none-any`. The catalog lists `lamp-1.0-py3-none-any.whl` and `lamp-1.0.tar.gz`. Only the wheel
has that tag, so the copy is blocked if the wheel has the blocked hash. If the catalog has no page
of `lamp`, the copy is reported as unchecked: it never passes for lack of facts.

*Upstream* is the index that the node caches, usually PyPI. An *extra index* is any other that a
command names, as with `--extra-index-url`. A name is *public* if its source is upstream.
"""

from __future__ import annotations

import asyncio
import contextlib
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple, TypeVar

from msgspec import structs

from dpip.base.errors import DpipError
from dpip.base.http.urls import filename_in, index_root, location_of, origin_of, without_credentials
from dpip.base.packages.popular_names import PROJECTS
from dpip.features.guard.copies.copies import Fault, Judgement, Suspects
from dpip.features.guard.rules import NoticeKind, Subject, short_line
from dpip.simple.names import wheel_name
from dpip.simple.page import Freshness, PageRequest
from dpip.simple.routing import project_of
from dpip.store.archives.owner_files import is_private_archive
from dpip.store.catalog.digest_paths import DigestPath
from dpip.store.catalog.file_records import BY_URL, UNVERIFIED
from dpip.store.catalog.quarantine_keys import location_digest
from dpip.store.catalog.url_contents import last_content, storable_url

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


class _BlockedHashes(NamedTuple):
    """What the catalog knows about the hashes that the rules block."""

    projects: set[str]
    """The projects that have a file with a blocked hash."""
    unlisted: list[str]
    """The blocked hashes whose project is unknown, or only guessed from a source archive's name."""


class RulesJudge:
    """Judges copies by the node's rules, for one query. It implements `copies.Judge`.

    Each index has a `Guard`, which applies the rules to its files. `guards.main` is the guard of
    the index that the node itself serves.

    Create the judge in the event loop, but call its methods in a thread, because they block.
    """

    def __init__(self, guards: GuardsByIndex, core: NodeCore) -> None:
        self._guards = guards
        self._guard = guards.main
        self._core = core
        self._loop = asyncio.get_running_loop()

    def suspects(self, names: Collection[str]) -> Suspects:
        """Return which of these projects have a block, so that the caller can skip the others."""
        blocked_hashes = self._blocked_hashes()
        quarantined = {quarantine.project for quarantine in self._guard.policy.quarantines.in_force}
        with_blocked_file = blocked_hashes.projects | quarantined
        with_blocked_file |= self._guard.catalog.young_deleted().projects
        # `names_project` says that a rule or a malware feed is about the project by its name.
        projects = [
            name
            for name in names
            if name in with_blocked_file or self._guard.rules(name).names_project
        ]
        return Suspects(projects, blocked_hashes.unlisted, self._core.index.routes().patterns())

    def forbidden(self, copies: Sequence[Copy]) -> list[Judgement]:
        """Return a judgement for each copy that is BLOCKED or FOREIGN."""
        blocked_hashes = self._blocked_hashes()
        # A blocked hash may be on no page that the node has read. A copy that records this hash
        # reveals its project. Fetching that project's page links the hash to a file name, so that
        # copies of the same file that record no hash are recognized too.
        urls = {
            copy.project: copy.url
            for copy in copies
            if not set(copy.hashes).isdisjoint(blocked_hashes.unlisted)
        }
        if urls:
            self._wait_for(self._fetch_public_pages(urls, Freshness.CONFIRMED))
            blocked_hashes = self._blocked_hashes()

        # A lost upload may have been uploaded again since its page was stored.
        private = (copy for copy in copies if not self._guard.is_public(copy.project))
        if lost := {copy.project for copy in private if self._judge_young_deletion(copy)}:
            self._wait_for(self._pages(lost, Freshness.RELOADED))

        # No index lists what the user has built from a local folder.
        unlisted = self._judge_sources([copy for copy in copies if not copy.may_be_own_build])
        # What its source has just deleted or lost is no stranger's. Unless pinned, it is blocked.
        foreign = [found for found in unlisted if not self._is_vanished_upload(found.copy)]
        block_checks = [self._judge_blocks(copy, blocked_hashes.projects) for copy in copies]
        return [judgement for judgement in block_checks if judgement] + foreign

    def examine(
        self, copies: Sequence[Copy], seen_at: Mapping[str, str], *, are_new: bool
    ) -> list[Judgement]:
        """Return the judgements of `forbidden`, and also those of COOLDOWN and UNCHECKED.

        `seen_at` maps a project to a URL from which a tool has downloaded one of its files. The
        cooldown applies only if the copies `are_new`: the command has just installed them.
        """
        has_cooldown = are_new and bool(self._guard.policy.longest_cooldown)
        if has_cooldown or self._blocked_hashes().unlisted:
            # Only a page gives the age and the hash of a file, so fetch the pages that are missing.
            urls = {}
            for copy in copies:
                if not copy.may_be_own_build and not _on_pages(self._candidate_files(copy)):
                    urls[copy.project] = copy.url or seen_at.get(copy.project, "")
            # For old copies a recent page is enough. Otherwise, a copy that no page will ever list
            # would cost a request in each command.
            freshness = Freshness.CONFIRMED if are_new else Freshness.RECENT
            self._wait_for(self._fetch_public_pages(urls, freshness))

        judgements = self.forbidden(copies)
        unlisted_hashes = self._blocked_hashes().unlisted
        for copy in copies:
            if copy.may_be_own_build or any(judgement.copy is copy for judgement in judgements):
                continue
            if has_cooldown and (cooldown_judgement := self._judge_cooldown(copy)):
                judgements.append(cooldown_judgement)
            # A blocked hash that no page lists may belong to any file whose hash is unknown.
            if unlisted_hashes and not self._has_known_hash(copy):
                judgements.append(Judgement(copy, Fault.UNCHECKED, "the blocked hashes"))
        return judgements

    def _wait_for(self, work: Coroutine[None, None, _T]) -> _T:
        """Run a coroutine in the node's event loop, and block this thread until it is done."""
        return asyncio.run_coroutine_threadsafe(work, self._loop).result()

    def _blocked_hashes(self) -> _BlockedHashes:
        """Look up each hash that the rules block on the stored pages of all indexes."""
        projects, unlisted = set[str](), []
        for sha256 in self._guard.policy.by_hash:
            guards = self._guards.all()
            files = [file for guard in guards for file in guard.catalog.files_with_hash(sha256)]
            projects.update(project_of(file.project) for file in files)
            # For a file that is known only by its URL, the project is a guess from its name. That
            # is reliable for a wheel, but `release-1.0.tar.gz` can build anything.
            if not (_on_pages(files) or any(wheel_name(file.filename) for file in files)):
                unlisted.append(sha256)
        return _BlockedHashes(projects, unlisted)

    def _candidate_files(self, copy: Copy) -> list[FileRecord]:
        """Return the files in the catalog, of any index, that a copy may have come from."""
        project_files = self._guard.catalog.files_of_all_indexes(copy.project)
        files = [file for file in project_files if copy.is_from_release_of(file.filename)]
        if not copy.url:
            # The tags in a wheel may differ from those in its name. If no file has the copy's
            # tags, it may therefore be any file of the release.
            with_same_tags = [file for file in files if _has_tags(file.filename, copy.tags)]
            return with_same_tags or files

        filename = filename_in(copy.url)
        with_same_name = [file for file in files if file.filename == filename]
        if not copy.hashes:
            # The URL counts whatever the release, because `lamp-main.zip` may build any version.
            url = storable_url(copy.url)
            at_url = [file for file in project_files if file.url == url]
            return at_url + [file for file in with_same_name if file.url != url]
        with_same_hash = [file for file in project_files if file.sha256 in copy.hashes]
        # Some indexes give no hashes, and their files can only be matched by name.
        return with_same_hash + [file for file in with_same_name if not file.sha256]

    def _judge_blocks(self, copy: Copy, with_blocked_file: Collection[str]) -> Judgement | None:
        """Return a BLOCKED judgement if a block or a quarantine covers a copy.

        `with_blocked_file` are the projects that have a file whose hash is blocked.
        """
        # With "" as the hash, `rules.block` checks only the blocks by name and by version.
        hashes = ["", *copy.hashes]
        # Listing the files decodes a page, so it is done only where it can change the answer.
        if copy.project in with_blocked_file:
            hashes += [file.sha256 for file in self._candidate_files(copy) if file.sha256]
        # A quarantine covers only the files of its own index, so it is checked separately below.
        rules = replace(self._guard.rules(copy.project), quarantine=None)
        for sha256 in hashes:
            if notice := rules.block(copy.version, "", sha256):
                return Judgement(copy, Fault.BLOCKED, notice.message, hint=notice.hint)

        if quarantine := self._covering_quarantine(copy):
            # The copy is known to be covered; `rules.block` is called only to word the message. An
            # ended quarantine still blocks the files that the index deleted, but matches them by
            # file name or hash, which the copy may lack. Clearing `ended_at` makes it match.
            rules = replace(rules, quarantine=structs.replace(quarantine, ended_at=None))
            if notice := rules.block(copy.version):
                return Judgement(copy, Fault.BLOCKED, notice.message)
        return self._judge_young_deletion(copy)

    def _judge_young_deletion(self, copy: Copy) -> Judgement | None:
        """Return BLOCKED if each file that a copy may be has left its index while it was young."""
        if copy.project not in self._guard.catalog.young_deleted().projects:
            return None
        files = _on_pages(self._candidate_files(copy))
        notices = [self._guards.of(file.index_url).young_deletion(file.key) for file in files]
        if all(notices) and (notice := next(iter(notices), None)):
            return Judgement(copy, Fault.BLOCKED, f"{notice.message}; {notice.hint}")
        return None

    def _is_vanished_upload(self, copy: Copy) -> bool:
        """Return whether a copy is of a private file that has left its page while it was young."""
        files, home = _on_pages(self._candidate_files(copy)), self._core.settings.home
        return bool(files) and all(
            self._core.pages.young.has_vanished(file.project, file.filename, file.index_url)
            and is_private_archive(home, file.key)
            for file in files
        )

    def _covering_quarantine(self, copy: Copy) -> Quarantine | None:
        """Return the quarantine that covers a copy, if any.

        An index can quarantine only its own files (`policy/quarantines.py`), so the question is
        which index the copy has come from.
        """
        name, scope = copy.project, self._guard.quarantines
        if not self._guard.policy.quarantines.of_project(name):
            # No index at all has quarantined this project.
            return None
        # First look at the index that the project normally comes from, usually PyPI.
        quarantine = scope.of_project(name)
        if quarantine and any(quarantine.has_listed(sha256=sha256) for sha256 in copy.hashes):
            return quarantine
        if copy.url:
            filename = filename_in(copy.url)
            indexes = self._indexes_of_download(copy)
            return self._guards.url_quarantines.of_url(name, filename, copy.url, indexes)
        if quarantine and self._covers_copy_without_url(quarantine, copy):
            return quarantine
        return None

    def _covers_copy_without_url(self, quarantine: Quarantine, copy: Copy) -> bool:
        """Return whether the quarantine of a project's source covers a copy of unknown origin."""
        catalog = self._guard.catalog
        quarantined_files = [
            file for file in quarantine.files if copy.is_from_release_of(file.filename)
        ]
        is_listed = any(
            copy.is_from_release_of(file.filename) for file in catalog.files(copy.project)
        )
        # After its end, a quarantine covers only the releases that the index has deleted.
        if not quarantine.is_active and (is_listed or not quarantined_files):
            return False
        # The copy does not record its index, so that is inferred from what the node has downloaded.
        # If the node has a file that the quarantining index has listed (only those have a
        # `url_digest`), the copy is assumed to be from that file.
        if catalog.stored_keys(file.sha256 for file in quarantined_files if file.url_digest):
            return True
        # Otherwise the copy is covered, unless the node has this release from another index.
        files_of_others = self._guard.quarantines.files_of_others(quarantine)
        keys = (file.key for file in files_of_others if copy.is_from_release_of(file.filename))
        return not catalog.stored_keys(keys)

    def _indexes_of_download(self, copy: Copy) -> list[str]:
        """Return the extra indexes that list the URL from which uv downloaded a cached file.

        The URL may be on a CDN, so its host does not identify the index. A hostile index could
        list another index's URL to get that file quarantined. The only effect is that the file is
        deleted from uv's cache and downloaded again.
        """
        if not copy.is_download:
            return []
        if self._core.defaults.roots_with_files_at(location_of(copy.url)):
            # The URL is on the host of upstream's or PyPI's files.
            return []
        # A quarantine keeps only a hash of each file's URL, because the URL may be a secret.
        url_digest = location_digest(copy.url)
        # Only the quarantines of extra indexes have a host.
        index_urls = [
            quarantine.source
            for quarantine in self._guard.policy.quarantines.of_project(copy.project)
            if quarantine.host and quarantine.has_listed(url_digest=url_digest)
        ]
        index_urls += [
            file.index_url
            for file in _on_pages(self._candidate_files(copy))
            if file.index_url and location_digest(file.url) == url_digest
        ]
        # The catalog adds this suffix to an index whose certificate was not checked.
        return [url.removesuffix(UNVERIFIED) for url in index_urls]

    def _judge_sources(self, copies: Sequence[Copy]) -> list[Judgement]:
        """Return a FOREIGN judgement for each copy of a private name that its source lacks."""
        unconfirmed = [copy for copy in copies if not self._guard.is_public(copy.project)]
        # The stored page is tried first. It usually lists the copy, and then the command does not
        # have to wait for a source that may be unreachable. Each round keeps the unlisted copies.
        for freshness in (Freshness.STORED, Freshness.RECENT):
            pages = self._wait_for(self._pages({copy.project for copy in unconfirmed}, freshness))
            unconfirmed = [
                copy for copy in unconfirmed if not self._is_listed(copy, pages.get(copy.project))
            ]
        judgements = []
        for copy in unconfirmed:
            why = "has no such file" if copy.project in pages else "lacks it or cannot be reached"
            text = f"may be a stranger's: the name is private or routed, and its source {why}"
            message = f"{_release_for_message(copy)} {text}"
            judgements.append(Judgement(copy, Fault.FOREIGN, message))
        return judgements

    def _is_listed(self, copy: Copy, page: Page | None) -> bool:
        """Return whether a page lists the copy's file, or its version if the copy has no URL."""

        def is_file_of_copy(file: File) -> bool:
            if not copy.url:
                return copy.is_from_release_of(file.filename)
            is_at_url = without_credentials(file.url) == copy.url
            return (
                file.sha256 in copy.hashes
                or is_at_url
                or self._was_served_from_snapshot(file, copy)
            )

        # Reading `project` decodes the page, which may be invalid.
        with contextlib.suppress(DpipError):
            return page is not None and any(map(is_file_of_copy, page.content.project.files))
        return False

    def _was_served_from_snapshot(self, file: File, copy: Copy) -> bool:
        """Return whether the node has sent this private file when a tool asked for the copy's URL.

        A snapshot is an offline bundle of packages. A node that has one answers for an unreachable
        URL with the snapshot's file of the same name (`node/relay/snapshot_fallback.py`). uv then
        records the URL that it has asked for, but no hash.
        """
        if copy.hashes or filename_in(copy.url) != file.filename:
            return False
        if not self._core.index.has_snapshots():
            return False
        if DigestPath.of(copy.url.partition("?")[0]):
            # This is a PyPI-style URL. A private name on PyPI is someone else's package.
            return False
        # If the node has reached the URL after all, it must have got this same file from there.
        last_download = last_content(self._guard.catalog, copy.url)
        return last_download is None or last_download.sha256 == file.sha256

    def _judge_cooldown(self, copy: Copy) -> Judgement | None:
        """Return COOLDOWN if the copy's file may be too new, or UNCHECKED if its age is unknown."""
        name, files = copy.project, _on_pages(self._candidate_files(copy))
        is_age_unknown = not files and bool(self._guard.rules(name).cooldown)
        # Each index has its own upload times, and so its own guard.
        for index_url in dict.fromkeys(file.index_url for file in files):
            guard = self._guards.of(index_url)
            filenames = {file.filename for file in files if file.index_url == index_url}
            for notice in guard.decisions(name):
                if notice.kind is NoticeKind.COOLDOWN and notice.filename in filenames:
                    return Judgement(copy, Fault.COOLDOWN, notice.message)
            if not is_age_unknown:
                is_age_unknown = not filenames.isdisjoint(guard.of_unknown_age(name))
        return Judgement(copy, Fault.UNCHECKED, "the cooldown") if is_age_unknown else None

    def _has_known_hash(self, copy: Copy) -> bool:
        """Return whether a copy's hash is known, so that it was compared with the blocked ones."""
        if copy.hashes:
            return True
        if not self._guard.is_public(copy.project):
            # The caller has ruled out FOREIGN, so the private source lists the copy's file.
            return True
        return any(file.sha256 for file in self._candidate_files(copy))

    async def _fetch_public_pages(self, urls: Mapping[str, str], freshness: Freshness) -> None:
        """Fetch project pages into the catalog, skipping names that may be confidential.

        Requesting a page reveals the name to the index. So a page is fetched only for a popular
        project, or for one whose file came from upstream or PyPI. `urls` maps each project to the
        URL of one of its files, or to "".
        """
        defaults, upstream_origin = self._core.defaults, origin_of(self._core.index.upstream.url)
        # `index_root` returns nothing for a text that is no HTTP URL.
        http_urls = {name: url for name, url in urls.items() if index_root(url.partition("?")[0])}
        if http_urls:
            await defaults.load()
        from_public_index = [
            name
            for name, url in http_urls.items()
            if origin_of(url) == upstream_origin or defaults.is_at_public_index(location_of(url))
        ]
        popular = [name for name in urls if name in PROJECTS]
        await self._pages({*from_public_index, *popular}, freshness)
        # Pages are stored in the background, and the caller reads the catalog next.
        await self._core.pages.writes.finish_all()

    async def _pages(self, names: Iterable[str], freshness: Freshness) -> dict[str, Page]:
        """Return each project's unfiltered page from its source. One that fails is left out."""
        pages = {}

        async def get(name: str) -> None:
            with contextlib.suppress(DpipError):
                await self._core.rule_checks.require()
                cache = self._core.pages.of_source(self._guard.source_of(name))
                pages[name] = await cache.get(PageRequest(name, freshness))

        await asyncio.gather(*map(get, names))
        return pages


def _release_for_message(copy: Copy) -> str:
    return short_line(str(Subject(copy.project, copy.version)))


def _on_pages(files: Iterable[FileRecord]) -> list[FileRecord]:
    """Leave out the files that are known only by a URL. Only a page says how old a file is."""
    return [file for file in files if file.index_url not in BY_URL]


def _has_tags(filename: str, tags: Collection[str]) -> bool:
    """Return whether a file is a wheel with one of these tags. Empty tags match an sdist."""
    if (wheel := wheel_name(filename)) is None:
        return not tags
    return any("-".join(tag).lower() in tags for tag in wheel.tags())
