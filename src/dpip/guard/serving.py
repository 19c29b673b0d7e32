"""Applies the guard to all that leaves a node: pages, files, and blocks.

Stored data never changes. Rules are applied on the way out, so they take effect at once, work
offline, and can be undone. These wrappers sit inside access control: only clients that may know a
package learn why it is blocked.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import time
from dataclasses import dataclass, replace
from functools import partial
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING, Any

import msgspec
from cachetools import LRUCache
from starlette.responses import StreamingResponse

from dpip.errors import DpipError
from dpip.guard.policy import CHECK_AGE, MAX_REMEMBERED, listed_files
from dpip.guard.rules import ContentBlocked, NoticeKind, Subject, short_line, version_of
from dpip.ipfs.cid import CID, DAG_PB, RAW
from dpip.ipfs.errors import InvalidBlock, InvalidCid, NotFound
from dpip.ipfs.gateway.request import requested_path
from dpip.ipfs.unixfs.dag import children, get
from dpip.simple.render import with_content
from dpip.simple.server.requests import client_address
from dpip.simple.server.responses import begun, checked_throughout, holding_back_last
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.guard.policy import Guard
    from dpip.guard.rules import ListedFile, Notice, ProjectRules
    from dpip.ipfs.blockstore import Block, Blockstore
    from dpip.ipfs.disk.archives import Archives
    from dpip.simple.model import ProjectEntry
    from dpip.simple.repository import PageSource, StoredPage
    from dpip.simple.server.file_responses import FileHandler, RequestedFile
    from dpip.simple.server.responses import Handler


log = logging.getLogger(__name__)
MAX_VIEWS = 32 * 2**20
"""Bytes of filtered pages in memory."""
VIEW_AGE = 60.0
"""Seconds after which rules are applied again, because the source of a project may change."""
VIEW_SIZE = 512
"""What each view counts besides its page."""
SMALL_PAGE = 2**19
"""Pages below this size are filtered in about the time that handing them to a thread takes."""


@dataclass(frozen=True, slots=True)
class _View:
    """A page under the rules; `page` is None if they change nothing."""

    etag: str
    version: int
    until: float
    page: StoredPage | None

    @property
    def size(self) -> int:
        return min(VIEW_SIZE + (len(self.page.json) if self.page else 0), MAX_VIEWS)


class GuardedPages:
    """A PageSource without the files that are blocked or in cooldown."""

    def __init__(self, pages: PageSource, guard: Guard) -> None:
        self._pages = pages
        self._guard = guard
        self._policy = guard.policy
        self._views: LRUCache[str, _View] = LRUCache(MAX_VIEWS, attrgetter("size"))

    def cached(self, name: str) -> StoredPage | None:
        """Return a page that is in memory, if the rules were applied to it."""
        page = self._pages.cached(name)
        if page is None or (view := self._view(name, page.etag)) is None:
            return None
        return self._shown(page, view)

    async def page(self, name: str) -> StoredPage:
        """Return a page."""
        return await self.apply(await self._pages.page(name))

    async def confirmed(self, name: str) -> StoredPage:
        """Return a page as its source has it now."""
        return await self.apply(await self._pages.confirmed(name))

    async def only_stored(self, name: str) -> StoredPage:
        """Return a page with the files that are stored here."""
        return await self.apply(await self._pages.only_stored(name))

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the project list."""
        return self._pages.projects()

    def _view(self, name: str, etag: str) -> _View | None:
        view = self._views.get(name)
        if view is None or view.etag != etag or view.version != self._policy.version:
            return None
        return view if self._guard.now() < view.until else None

    def _shown(self, page: StoredPage, view: _View) -> StoredPage:
        self._guard.activity.requests[page.name] += 1
        if view.page is None:
            return page
        return replace(view.page, stale=True) if page.stale else view.page

    async def apply(self, page: StoredPage) -> StoredPage:
        """Return a page without the files that the rules withhold."""
        await self._policy.wait_for_feeds()
        view = self._view(page.name, page.etag)
        if view is None:
            version, rules = self._policy.version, self._guard.rules(page.name)
            if rules and len(page.json) > SMALL_PAGE:
                until, shown = await asyncio.to_thread(self._filter, page, rules)
            else:
                until, shown = self._filter(page, rules) if rules else (inf, None)
            view = _View(page.etag, version, min(until, self._guard.now() + VIEW_AGE), shown)
            self._views[page.name] = view
        result = self._shown(page, view)
        if page.complete is None:
            return result
        complete = None
        if rules := self._guard.rules(page.name):
            _, complete = await asyncio.to_thread(self._filter, page.complete, rules)
        return replace(result, complete=complete or page.complete)

    def _filter(self, page: StoredPage, rules: ProjectRules) -> tuple[float, StoredPage | None]:
        """Return until when the result holds, and the page if it differs."""
        files = listed_files(page)
        notices = self._guard.decide(rules, files)
        until = min((notice.until or inf for notice in notices), default=inf)
        withheld = {each.filename: each for each in notices if each.kind is not NoticeKind.ALLOWED}
        if not withheld:
            return until, None
        content: dict[str, Any] = msgspec.json.decode(page.json, type=dict[str, msgspec.Raw])
        rows = msgspec.json.decode(content["files"], type=list[msgspec.Raw])
        kept: list[ListedFile] = []
        content["files"] = []
        for file, row in zip(files, rows, strict=True):
            notice = withheld.get(file.filename)
            if notice is None:
                content["files"].append(row)
            elif notice.kind is NoticeKind.COOLDOWN and file.key in self._policy.locked:
                # pip and poetry look up locked files on the page. Only pins choose yanked files.
                content["files"].append({**msgspec.json.decode(row), "yanked": notice.message})
            else:
                continue
            kept.append(file)
        _summarize(content, rules, list(withheld.values()), kept)
        # The result is cached, and may outlast an outage.
        return until, replace(with_content(page, content), stale=False)


def _summarize(
    content: dict[str, Any],
    rules: ProjectRules,
    withheld: Sequence[Notice],
    kept: Sequence[ListedFile],
) -> None:
    """Remove versions without files from a page, and name blocks in its status (PEP 792)."""
    if "versions" in content:
        gone = {notice.version for notice in withheld}
        for version in tuple(gone):
            gone -= {version_of(rules.name, f.filename) for f in kept if version in f.filename}
        versions = msgspec.json.decode(content["versions"], type=list[str])
        content["versions"] = [version for version in versions if version not in gone]
        if other_spellings := {Subject("", each).key for each in gone.difference(versions)}:
            left = content["versions"]
            content["versions"] = [v for v in left if Subject("", v).key not in other_spellings]
    blocks = dict.fromkeys(each.message for each in withheld if each.kind is NoticeKind.BLOCKED)
    if whole := rules.block():
        content["project-status"] = {"status": QUARANTINED, "reason": whole.message}
    elif blocks:
        status = {"status": "active", **msgspec.json.decode(content.get("project-status", b"{}"))}
        content["project-status"] = status | {"reason": short_line("; ".join(blocks))}


class GuardedFiles:
    """Refuses blocked files, and hands requests for the others to `serve`."""

    def __init__(self, serve: FileHandler, guard: Guard) -> None:
        self._serve = serve
        self._guard = guard

    async def answer(self, request: Request, file: RequestedFile) -> Response:
        """Return a file, and record who got it. Raises PackageBlocked."""
        guard, key, filename = self._guard, file.key, file.archive_name
        version = guard.policy.version
        guard.activity.files += 1
        warning = await guard.check(key, filename) or await guard.cooldown_of(filename)

        async def check_new_rules() -> None:
            # A block also ends the downloads that have begun.
            if guard.policy.version != version:
                await guard.check(key, filename)

        serve = self._serve_unhashed if guard.depends_on_download(key) else self._serve
        response = await checked_throughout(serve(request, file), check_new_rules)
        if response.status_code in {200, 206} and not file.is_metadata:
            if request.method == "GET":
                self._record(client_address(request), key, warning)
            if warning is not None:
                text = warning.message.encode("ascii", "replace").decode()
                response.headers.append("warning", f'299 dpip "{text}"')
        return response

    async def _serve_unhashed(self, request: Request, file: RequestedFile) -> Response:
        """Serve a file, but check it before its last bytes, when its hash is known."""
        check = partial(self._guard.check, file.key, file.archive_name)
        try:
            response = await self._serve(request, replace(file, needs_hash=True))
        except DpipError:
            await check()
            raise
        if isinstance(response, StreamingResponse):
            # A small file is one chunk, so its block is still answered with a status and a reason.
            chunks = holding_back_last(response.body_iterator, check)
            response.body_iterator = await begun(request, chunks)
        else:
            await check()
        return response

    def _record(self, client: str, key: str, warning: Notice | None) -> None:
        guard = self._guard
        if len(guard.activity.downloads) < MAX_REMEMBERED:
            guard.activity.downloads.setdefault((key, client), guard.now())
        if warning is not None:
            guard.warnings.append((time.monotonic(), client, warning))
            log.warning("served by its hash to %s: %s", client, warning.message)


class BlockedContent:
    """The blocks of blocked archives: their roots and recipes, and all that these link to.

    A bad release shares most chunks with good ones. So a chunk is served again once a served block
    links to it, which is how clients reach the chunks of a good release. Roots never are.

    `is_private` returns whether a file is private; the reason for its block is then not given.
    """

    def __init__(self, guard: Guard, archives: Archives, is_private: Callable[[str], bool]) -> None:
        self._guard = guard
        self._archives = archives
        self._is_private = is_private
        self._scanning = asyncio.Lock()
        self._checked_at: object = None
        self._state: object = None
        self._feeds: tuple[str, ...] = ()
        self._change = 0
        self._malicious: set[str] = set()
        self._blocked: object = None
        self._roots: dict[bytes, str] = {}
        self._parts: dict[bytes, str] = {}
        self._caches: list[Callable[[], None]] = []

    def reason(self, cid: CID) -> str | None:
        """Return why a block is not served, which may be empty; None if it is served."""
        return self._roots.get(cid.multihash, self._parts.get(cid.multihash))

    def note_links(self, cid: CID, data: bytes) -> None:
        """Release the chunks that a served block links to."""
        if self._parts and cid.codec == DAG_PB:
            with contextlib.suppress(InvalidBlock):
                for child in children(cid, data):
                    self._parts.pop(child.multihash, None)

    def wrap(self, serve: Handler, forget: Callable[[], None]) -> Handler:
        """Guard a handler that reads a GuardedBlockstore. `forget` clears its caches."""
        self._caches.append(forget)

        async def guarded(request: Request) -> Response:
            await self._refresh()
            if self._roots and (path := requested_path(request)).startswith("/ipfs/"):
                with contextlib.suppress(InvalidCid):
                    if reason := self.reason(CID.parse(path.split("/")[2])):
                        raise ContentBlocked(reason)
            return await serve(request)

        return guarded

    async def _refresh(self) -> None:
        await self._guard.policy.wait_for_feeds()
        now = (self._guard.policy.version, time.monotonic() // CHECK_AGE)
        if now == self._checked_at:
            return
        async with self._scanning:
            if now != self._checked_at and await asyncio.to_thread(self._scan):
                for forget in self._caches:
                    forget()
            self._checked_at = now

    def _scan(self) -> bool:
        """Find the blocks of blocked archives; return whether they have changed."""
        guard = self._guard
        state = (guard.policy.version, guard.catalog.last_change(), self._archives.newest())
        if state == self._state:
            return False
        files = [(sha256, sha256, "") for sha256 in guard.policy.by_hash]
        files += self._suspects()
        blocked = {}
        for key, sha256, filename in files:
            notice = guard.about_file(key, filename)
            if notice and notice.kind is NoticeKind.BLOCKED and not sha256.startswith("url-"):
                reason = "" if self._is_private(sha256) else notice.message
                blocked[sha256] = reason, self._roots_of(sha256)
        is_changed = blocked != self._blocked
        if is_changed:
            pairs = [(root, reason) for reason, roots in blocked.values() for root in roots]
            self._roots = {root.multihash: reason for root, reason in pairs}
            self._parts = {part: reason for root, reason in pairs for part in self._below(root)}
        self._state, self._blocked = state, blocked
        return is_changed

    def _suspects(self) -> Iterator[tuple[str, str, str]]:
        """Yield the files that may be blocked by name, as `Guard.known_files` does."""
        catalog, policy = self._guard.catalog, self._guard.policy
        of_team = policy.team.malicious
        feeds = (*policy.advisories.version, *([str(policy.team_serial)] if of_team else ()))
        if self._feeds != feeds:
            self._feeds, self._change, self._malicious = feeds, 0, set()
        while self._feeds and (changed := catalog.changed_since(self._change, 5000)):
            self._malicious |= policy.advisories.malicious_among([name for _, name in changed])
            self._malicious |= {name for _, name in changed if name in of_team}
            self._change = changed[-1][0]
        quarantined = catalog.quarantined()
        for name in {*policy.by_name, *self._malicious, *quarantined}:
            rules = self._guard.rules(name)
            rows = self._guard.known_files(name)
            for url in catalog.indexes(name):
                others = catalog.for_index(url).known_files(name)
                rows += [
                    (file.sha256, file.sha256, file.filename) for file in others if file.sha256
                ]
            for row in rows:
                if name in quarantined or rules.block(version_of(name, row[2])):
                    yield row

    def _roots_of(self, sha256: str) -> list[CID]:
        # A small file is a single raw block.
        roots = [CID.parse(f"f01551220{sha256}")]
        if archive := self._archives.find(sha256):
            roots += filter(None, (archive.root, archive.profile, archive.recipe))
        elif (record := self._guard.catalog.archive(sha256)) and record.cid:
            roots.append(CID.parse(record.cid))
        return roots

    def _below(self, root: CID) -> set[bytes]:
        found, nodes = set(), [root]
        while nodes:
            if (cid := nodes.pop()).codec != RAW:
                with contextlib.suppress(NotFound):
                    links = children(cid, get(self._archives.store, cid))
                    nodes += [link for link in links if link.multihash not in found]
                    found |= {link.multihash for link in links}
        return found


class GuardedBlockstore:
    """A Blockstore without the blocks of blocked archives."""

    def __init__(self, blocks: Blockstore, blocked: BlockedContent) -> None:
        self._blocks = blocks
        self._blocked = blocked

    def get(self, cid: CID) -> bytes:
        """Return the block's bytes, or raise NotFound."""
        self._check(cid)
        data = self._blocks.get(cid)
        self._blocked.note_links(cid, data)
        return data

    def has(self, cid: CID) -> bool:
        """Return whether the store has the block and it is not blocked."""
        return self._blocked.reason(cid) is None and self._blocks.has(cid)

    def size(self, cid: CID) -> int:
        """Return the block's length in bytes, or raise NotFound."""
        self._check(cid)
        return self._blocks.size(cid)

    def put(self, blocks: Iterable[Block]) -> None:
        """Store the blocks."""
        self._blocks.put(blocks)

    def delete(self, cids: Iterable[CID]) -> None:
        """Delete the blocks."""
        self._blocks.delete(cids)

    def multihashes(self) -> Iterator[bytes]:
        """Iterate over the multihashes of all stored blocks."""
        return self._blocks.multihashes()

    def _check(self, cid: CID) -> None:
        if (reason := self._blocked.reason(cid)) is not None:
            raise NotFound(reason or f"no block {cid}")
