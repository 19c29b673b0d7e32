"""Looks for a locked release on its indexes, in the order in which an installer would.

The project's own indexes come first, and the node's index last. They are asked one after the other,
so that none hears of a name that an earlier one has.

An index *denies* a name if it answers that it has no such project. The cause may be merely a login
that is missing or has expired, so such a denial leaves a *doubt*: a message that says so. With a
doubt, a release that no index has is "unchecked", and not "missing".
"""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

from dpip.base.http.urls import BY_REDIRECT, BY_UPSTREAM, REDIRECTS, index_root
from dpip.features.watch.answers import OtherIndex
from dpip.features.watch.check_round import Unchecked
from dpip.features.watch.findings import absence_of
from dpip.features.watch.index_pages import IndexPages
from dpip.node.relay.pages import is_anonymous
from dpip.simple.answers import LOGIN_HINT
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.catalog.file_records import OWN_INDEX, UNVERIFIED

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.features.watch.answers import LockedRelease, LockFinding
    from dpip.features.watch.check_round import CheckRound
    from dpip.features.watch.page_checks import PageChecks
    from dpip.node.core import NodeCore
    from dpip.store.catalog.records import PageRecord


class ReleaseSearch:
    """The search for one release. Its methods raise Unchecked and DpipError."""

    def __init__(
        self, locked: LockedRelease, core: NodeCore, checks: PageChecks, check_round: CheckRound
    ) -> None:
        self._locked = locked
        self._core = core
        self._checks = checks
        self._round = check_round
        self._pages = IndexPages(core, check_round)
        self._other_indexes = list(locked.indexes)
        """The project's indexes for the release, and then the targets of their redirects."""
        self._asks_own_index = locked.is_on_default_index
        self._on_first_page: list[LockFinding] | None = None
        """The findings on the first index that has the project, but not the release."""
        self._doubt: str | None = None
        """Why an index that has denied the name may have the release nevertheless."""

    async def findings(self) -> list[LockFinding]:
        """Return what has happened to the release on the index that it comes from."""
        findings = await self._search()
        if not any(finding["kind"] == "missing" for finding in findings):
            return findings
        if self._doubt:
            raise Unchecked(self._doubt)
        # An index that has the project tells more than a later one that may not know the name.
        return self._on_first_page or findings

    async def _search(self) -> list[LockFinding]:
        """Return the findings on the last index that has to be asked."""
        if self._is_routed():
            return await self._ask_own_index()
        for index in self._other_indexes:  # A redirect makes this list longer.
            if await self._belongs_to_own_index(index):
                self._asks_own_index = True
                continue
            findings = await self._ask_other_index(index)
            if findings is not None:
                return findings
        if self._locked.unknown_place:
            # The node's own index is not asked: it would tell upstream a name that may be private.
            raise Unchecked(
                f"it may come from {self._locked.unknown_place};"
                " name its source with `dpip rules route set`"
            )
        if self._asks_own_index:
            return await self._ask_own_index()
        return [absence_of(self._locked, listed=None, tombstones=())]

    def _is_routed(self) -> bool:
        """Return whether the node's routes decide the source of the name, and not the file."""
        name, routes = self._locked.name, self._core.index.routes()
        has_pattern = any(fnmatchcase(name, pattern) for pattern in routes.patterns())
        return has_pattern or routes.source_of(name) != DEFAULT_SOURCE or routes.extends(name)

    async def _belongs_to_own_index(self, index: OtherIndex) -> bool:
        """Return whether the node's own index is asked in place of one of the project's.

        That is so if that index is the node's upstream, or if the name has another fixed source.
        """
        own_index, root = self._core.index, _root_of(index)
        await own_index.upstream.prepare()
        if root == own_index.upstream.root:
            return True
        return not await own_index.may_ask(self._locked.name, root)

    async def _ask_other_index(self, index: OtherIndex) -> list[LockFinding] | None:
        """Return the findings on one of the project's indexes; None if the search goes on."""
        locked = self._locked
        record = await self._pages.answer_of(index, locked.name)
        if record.absent:
            await self._note_denial(index, record)
            findings = [await self._checks.absence(locked, index.key, None)]
        else:
            page = await self._pages.stored_page(index, locked.name)
            findings = await self._checks.findings_on(page, locked)
            if not _lacks_release(findings):
                if is_anonymous(page.content):  # This shows that the index needs no login.
                    self._round.open_pages[_root_of(index)] = locked.name
                return findings
            if not locked.searches_all:
                return findings
            self._on_first_page = self._on_first_page or findings
        # An index that once had the release is its source, so no later one counts.
        return findings if await self._checks.was_listed(locked, index.key) else None

    async def _ask_own_index(self) -> list[LockFinding]:
        """Return the findings on the node's own index."""
        locked, upstream = self._locked, self._core.index.upstream
        has_login = upstream.sharing.has_needed_credentials
        page = await self._pages.own_page(locked.name)
        if page is None:
            is_from_upstream = self._core.index.routes().source_of(locked.name) == DEFAULT_SOURCE
            doubt = None
            if is_from_upstream:
                doubt = self._judge_denial(upstream.root, has_login=has_login)
            if doubt:
                raise Unchecked(self._doubt or doubt)
            return [await self._checks.absence(locked, OWN_INDEX, None)]
        if page.answered_by == BY_REDIRECT:
            # Upstream has sent a request without a login elsewhere, which counts as a denial.
            doubt = self._judge_denial(upstream.root, has_login=False)
            if doubt:
                self._go_on_despite(doubt)
        findings = await self._checks.findings_on(page, locked)
        if page.answered_by == BY_UPSTREAM and not _lacks_release(findings):
            self._round.open_pages[upstream.root] = locked.name
        return findings

    async def _note_denial(self, index: OtherIndex, denial: PageRecord) -> None:
        """Prepare the search to go on after one of the project's indexes has denied the name."""
        if doubt := self._judge_denial(_root_of(index), has_login=index.has_login):
            if await self._checks.was_listed(self._locked, index.key):
                raise Unchecked(doubt)
            self._go_on_despite(doubt)
        if denial.http_status in REDIRECTS:
            self._follow_redirect(_root_of(index), denial.location)

    def _judge_denial(self, root: str, *, has_login: bool) -> str | None:
        """Return the doubt about an index that has denied or redirected the name without a login.

        None lets the search go on. A denial despite a login returns None too, but sets `_doubt`.
        """
        if self._core.defaults.is_public_index(root):
            return None
        if not has_login:
            return self._round.doubt_about(root, self._locked.name)
        # The index would answer the same if the login had expired.
        self._doubt = self._doubt or f"{root} does not show the project; {LOGIN_HINT}"
        return None

    def _go_on_despite(self, doubt: str) -> None:
        """Note a doubt and go on, if the release has hashes. Otherwise raise Unchecked.

        Without hashes, a stranger's release on a later index would pass for the locked one.
        """
        if not self._locked.hashes:
            raise Unchecked(doubt)
        self._doubt = doubt

    def _follow_redirect(self, root: str, location: str) -> None:
        """Add the index to which another sends the names that it lacks, as pypiserver does."""
        target = index_root(location.rstrip("/").removesuffix(self._locked.name))
        has_too_many_redirects = len(self._other_indexes) > 2 * len(self._locked.indexes)
        if target is None or has_too_many_redirects:
            raise Unchecked(f"{root} redirects to no other index")
        if self._core.defaults.is_public_index(target):
            self._asks_own_index = True
        else:
            self._other_indexes.append(OtherIndex(target))


def _root_of(index: OtherIndex) -> str:
    return index.key.removesuffix(UNVERIFIED)


def _lacks_release(findings: Sequence[LockFinding]) -> bool:
    return any(finding["kind"] in {"deleted", "missing"} for finding in findings)
