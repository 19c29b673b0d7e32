"""The values that each page shows. Only stored data is read: a visit never asks upstream."""

from __future__ import annotations

import asyncio
import logging
import sqlite3
import time
from contextlib import suppress
from dataclasses import replace
from functools import lru_cache, partial
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.handlers.fair_shares import SharedThreads
from dpip.base.pip.indexes import is_public_index
from dpip.base.pip.program import PipMissing
from dpip.client.setup.plain_tools import FIRST_UV_TEXT
from dpip.client.setup.setup import uv_values, uv_variables
from dpip.client.setup.shell_files import script_lines
from dpip.features.guard.rules import WITHHELD, NoticeKind
from dpip.features.identity.server.trust import trust_rules
from dpip.features.mirror import history, mirror
from dpip.features.mirror.sync import queue
from dpip.features.private.packages import PrivatePackages
from dpip.features.team.overview import about_members
from dpip.features.team.status import rules_age
from dpip.features.web.display import plot_week
from dpip.features.web.readme import ReadmeRenderer
from dpip.features.web.releases import ReleaseReader, all_versions
from dpip.features.web.search import Query, SearchIndex
from dpip.features.web.visitors import may_describe
from dpip.simple.names import normalize, version_in
from dpip.simple.repository import FileNotFound, ProjectNotFound
from dpip.simple.routing import project_of, uploads_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from dpip.base.http.public_hosts import PublicHosts
    from dpip.features.guard.service import GuardService
    from dpip.features.peers.service import PeersService
    from dpip.features.team.service import TeamService
    from dpip.features.web.search import SearchResult
    from dpip.features.web.visitors import Visitor
    from dpip.node.core import NodeCore
    from dpip.simple.model import File

log = logging.getLogger(__name__)
T = TypeVar("T")
View = tuple[str, dict[str, Any]]
"""The name of a template, and its values."""
VISITS, VISITS_PER_CLIENT = 8, 2
"""Pages that are made at once. Only they can queue work for the thread."""
PAGE_SIZE = 40
LONGEST_VERSION = 255
"""No file name has a longer one, and Python refuses to read a number of many digits."""
RECENT_PROJECTS = 6
MAX_ROWS = 500
"""Members, or rules of one kind, on the page about the team; also the rows of "Required by"."""
COUNT_INTERVAL_FACTOR = 50
"""Counting a mirror's files scans the catalog; the result is kept this many times as long."""


class ProjectBlocked(ProjectNotFound):
    """The node does not have a project or a release, and would not fetch it."""


class Views:
    """Collects the values of the pages."""

    def __init__(
        self, core: NodeCore, guard: GuardService, peers: PeersService, team: TeamService
    ) -> None:
        self._core = core
        self._guard = guard
        self._peers = peers
        self._team = team
        self._catalog = core.stored.catalog
        self._releases = ReleaseReader(core.stored, partial(may_describe, core.index))
        self._readmes = ReadmeRenderer(core.settings.timeouts.web_readme)
        self._search = SearchIndex(self._catalog, core.index, self._releases)
        self._indexing: asyncio.Task[bool] | None = None
        self._indexing_deadline = 0.0
        self.workers = SharedThreads("web", VISITS, VISITS_PER_CLIENT, threads=1)
        self._coverage: tuple[float, queue.Coverage] | None = None

    async def run(self, work: Callable[..., T], *arguments: Any) -> T:
        """Run blocking work in the page's one thread, so that visitors never delay downloads."""
        return await self.workers.run(work, *arguments)

    async def aclose(self) -> None:
        """Delete the search index, after the work that still reads the catalog."""
        if self._indexing is not None:
            self._indexing.cancel()
        await self.run(self._search.close)
        await self.workers.aclose()

    async def overview(self, visitor: Visitor, url: str) -> View:
        """Show health and how to use the node; to readers also its activity."""
        core = self._core
        health = await core.problems.describe(detailed=visitor.is_owner)
        problems = health.get("problems", [])
        await core.index.upstream.prepare()
        values = {"problems": problems, **self._address(url, visitor)}
        values["uv_files"] = await self.run(_uv_files, url, core.defaults.public_hosts)
        values["is_upstream_pypi"] = await self.run(self._is_upstream_pypi)
        values["first_uv"] = FIRST_UV_TEXT
        as_member = self._team.as_member
        team = as_member.membership.describe() if as_member else None
        values["upload_url"] = team["url"] if team and visitor.is_member else url
        values["sign_in_url"] = await self.run(self._sign_in_url, url)
        if visitor.is_reader:
            alarms, members = [], []
            # The page must also open on a damaged home: it says what is wrong.
            with suppress(DpipError):
                alarms = await self.run(self._guard.alarm_monitor.alarms)
            with suppress(DpipError):
                members = await self._team.as_server.listed_members()
            recent = []
            with suppress(DpipError):
                await self._update_index()
                recent = await self.run(self._search.recent, visitor, RECENT_PROJECTS)
            values |= {
                "recent": recent,
                "blocked": await self.run(self._blocked, recent),
                "alarms": alarms,
                "team": team and {**team, "rules": rules_age(team)},
                "members": sum(member.is_invited for member in members),
                "about_members": about_members(members),
                "week": plot_week(core.traffic.hours, time.time()),
                "savings": core.traffic.summary(time.time()),
                "totals": await self.run(self._catalog.totals),
                "store": await self.run(core.maintenance.use),
                "peers": self._peers.report(),
            }
        return "overview", values

    def _is_upstream_pypi(self) -> bool:
        upstream = self._core.index.upstream.root
        return bool(upstream) and is_public_index(upstream)

    async def uv_file(self, url: str, name: str) -> bytes:
        """Return one of the two files with which uv uses this node, for image builds."""
        if not (files := await self.run(_uv_files, url, self._core.defaults.public_hosts)):
            raise FileNotFound("this node has no pip, so it does not know PyPI")
        return f"{files[name]}\n".encode()

    async def search(self, visitor: Visitor, query: Query) -> View:
        """Show one page of the projects that match a query; an empty query matches all."""
        if not visitor.is_admitted:
            # There would be no results, and to update the index opens archives.
            visitor.require_reader()
        is_complete = await self._update_index()
        results, is_truncated = await self.run(self._search.find, visitor, query, PAGE_SIZE + 1)
        return "search", {
            "query": query.text,
            "is_continued": bool(query.start),
            "blocked": await self.run(self._blocked, results[:PAGE_SIZE]),
            "only_private": query.only_private,
            "results": results[:PAGE_SIZE],
            "following": results[PAGE_SIZE].name if len(results) > PAGE_SIZE else "",
            "is_complete": is_complete,
            "is_truncated": is_truncated,
        }

    async def project(self, visitor: Visitor, url: str, name: str, version: str = "") -> View:
        """Show a release. A hidden project is answered like one that is not stored."""
        if not visitor.is_admitted:
            visitor.require_reader()
        name, version = project_of(normalize(name)), version[:LONGEST_VERSION]
        # An extended project may have nothing but uploads here, or this version only among them.
        pages = await self.run(self._visible, visitor, [name, uploads_of(name)])
        found = [await self.run(self._releases.read, page, version) for page in pages]
        release = next((each for each in found if each and not each.is_empty), None)
        if release is None:
            # Only readers: for others, a private name must look like any that is not stored.
            rules = await self.run(self._guard.guard.rules, name) if visitor.is_reader else None
            if rules is not None and (notice := rules.block(version)) is not None:
                raise ProjectBlocked(notice.message, hint=notice.hint)
            lacks = "does not have" if visitor.is_reader else "has no public package"
            raise ProjectNotFound(
                f"this node {lacks} {name} {version}"[:200].strip(),
                hint="a project appears here after its first install through the node",
            )
        notices = await self.run(self._guard.guard.notices, name)
        if visitor.is_reader and self._core.index.routes().extends(name):
            of_uploads = await self.run(self._guard.guard.decisions, uploads_of(name))
            notices += [notice for notice in of_uploads if notice not in notices]
        lists = [
            each or await self.run(self._releases.read, page)
            for page, each in zip(pages, found, strict=True)
        ]
        versions = all_versions(filter(None, lists))
        withheld = {one.filename: one.kind for one in notices if one.kind in WITHHELD}
        needs = [need.name for need in release.needs]
        readme, is_complete = await asyncio.gather(
            self._readmes.render(release.readme, release.readme_type), self._update_index()
        )
        # A lock file must have the address of the team server, not that of a member's own.
        team_index = self._core.defaults.team_index_of(name)
        private = PrivatePackages(self._core.stored.state)
        is_blocked = "" in withheld
        required_by = await self.run(self._search.required_by, visitor, name, MAX_ROWS + 1)
        return "project", {
            "readme": readme,
            "required_by": required_by,
            "blocked": await self.run(self._blocked, required_by),
            "versions": versions,
            "most": MAX_ROWS,
            "is_complete": is_complete,
            "private_index": team_index or f"{url}/private/",
            "release": release,
            "warnings": release.warnings,
            "notices": [notice for notice in notices if visitor.may_see_notice(notice.kind)],
            # A version with a single blocked file can still be installed.
            "withheld": {
                row.version: NoticeKind.BLOCKED if is_blocked else withheld[min(row.filenames)]
                for row in versions
                if is_blocked or row.filenames <= withheld.keys()
            },
            "withheld_files": withheld,
            "uploads": await self.run(self._uploads, name) if visitor.is_reader else [],
            "uploaders": await self.run(private.uploaders, name) if visitor.is_reader else {},
            "publishers": await self.run(self._releases.publishers, release),
            "known": await self.run(self._visible, visitor, needs),
            **self._address(url, visitor),
        }

    def _blocked(self, results: Iterable[SearchResult]) -> set[str]:
        """Return the projects that are blocked whole, or in the version that a list shows."""
        return {result.name for result in results if self._is_blocked(result)}

    def _is_blocked(self, result: SearchResult) -> bool:
        rules, version = self._guard.guard.rules(result.name), result.version
        if rules.block(version):
            return True
        # Only if one of its files is blocked is it worth reading the project's page.
        if not rules.block(version, sha256=result.metadata_key):
            return False
        files = (x for x in self._catalog.files(result.name) if version_in(x.filename) == version)
        return all(rules.block(version, file.filename, file.sha256 or "") for file in files)

    def _address(self, url: str, visitor: Visitor) -> dict[str, Any]:
        """Return the node's URL, and what tools need for it."""
        parts = urlsplit(url)
        is_local = parts.hostname in {"localhost", "127.0.0.1", "::1"}
        is_closed = not self._core.access.serves_strangers
        return {
            "url": url,
            "host": parts.hostname,
            "is_local": is_local,
            # pip would refuse it for the lack of HTTPS.
            "insecure_host": "" if is_local or parts.scheme == "https" else parts.netloc,
            "is_closed": is_closed,
            # At its public URL, the node does not recognise its own machine.
            "needs_token": visitor.needs_token
            or (is_closed and visitor.is_at_node and not is_local),
        }

    def _sign_in_url(self, url: str) -> str:
        """Return the URL for `dpip join` if people can sign in here, and else ""."""
        # The page must also open on a damaged home.
        with suppress(DpipError):
            if any(rule.client_id for rule in trust_rules(self._core.stored.state)):
                return url
        return ""

    async def network(self, visitor: Visitor) -> View:
        """Show upstream and the peers, those first that have sent most."""
        visitor.require_reader()
        upstream, as_member = self._core.index.upstream, self._team.as_member
        return "network", {
            "peers": sorted(self._peers.report(), key=lambda peer: -peer.size),
            "upstream": upstream.url if visitor.is_owner else "",
            "team": as_member.membership.describe() if as_member else None,
            "upstream_fails": upstream.health.shown_failure is not None,
        }

    async def team(self, visitor: Visitor) -> View:
        """Show the members of this node, the team that it has joined, and all rules."""
        visitor.require_reader()
        team = await self._team.overview()
        age = rules_age(team.member_of) if team.member_of else ""
        return "team", {"team": team, "rules_age": age, "most": MAX_ROWS}

    async def mirror(self, visitor: Visitor) -> View:
        """Show how complete the mirror is, and what fails."""
        visitor.require_reader()
        # The URL may have a token in its path.
        is_shown = visitor.is_owner and self._core.settings.index_url
        upstream = self._core.index.upstream.url if is_shown else ""
        return "mirror", {"upstream": upstream, **await self.run(self._mirror)}

    async def _update_index(self) -> bool:
        """Return whether the search index is current. If that takes long, the work goes on."""
        if self._indexing is None or self._indexing.done():
            # All visits share the deadline, so a long update delays only the first of them.
            self._indexing_deadline = time.monotonic() + self._core.settings.timeouts.web_search
            self._indexing = asyncio.create_task(self._index_changes())
        indexing = self._indexing
        await asyncio.wait([indexing], timeout=max(0, self._indexing_deadline - time.monotonic()))
        return indexing.done() and indexing.result()

    async def _index_changes(self) -> bool:
        try:
            while True:
                began = time.monotonic()
                if not await self.run(self._search.update):
                    return True
                if began > self._indexing_deadline:
                    # Nobody is waiting any more, so leave half of the time to installs.
                    await asyncio.sleep(time.monotonic() - began)
        except (DpipError, sqlite3.Error) as error:
            log.warning("cannot update the search index: %s", error)
            return False

    def _mirror(self) -> dict[str, Any]:
        if not self._core.stored.home.mirror_config.exists():
            return {"coverage": None}
        began = time.monotonic()
        if self._coverage is None or self._coverage[0] < began:
            try:
                counted = mirror.status(mirror.read(self._core.settings.home), self._catalog)
            except DpipError as error:
                # With invalid rules, the node still serves what is stored.
                counted = replace(queue.coverage(self._catalog), problems=[error.message])
            self._coverage = began + (time.monotonic() - began) * COUNT_INTERVAL_FACTOR, counted
        failing = queue.SyncQueue(self._catalog).failing(PAGE_SIZE)
        coverage = replace(self._coverage[1], syncs=history.read(self._catalog))
        return {"coverage": coverage, "failing": failing}

    def _uploads(self, name: str) -> list[File]:
        """Return the files that stand beside upstream's."""
        if not self._core.index.routes().extends(name):
            return []
        page = self._catalog.project(uploads_of(name))
        return list(page.files) if page else []

    def _visible(self, visitor: Visitor, names: Iterable[str]) -> list[str]:
        """Return those of the names that have a page which the visitor may see."""
        routes = self._core.index.routes()
        stored = (
            page for page in map(self._catalog.page_record, names) if page and not page.absent
        )
        return [page.name for page in stored if visitor.may_see(routes, page.name, page.source)]


@lru_cache(maxsize=8)
def _uv_texts(url: str, hosts: PublicHosts) -> dict[str, str]:
    return {
        "uv.toml": f"index = {uv_values(url, 'node', hosts.indexes)['index']}",
        "uv.sh": "\n".join(script_lines(uv_variables(url, hosts.indexes))),
    }


def _uv_files(url: str, hosts: PublicHosts) -> dict[str, str]:
    """Return by their names the files that send uv to the node at a URL, and stop no older uv.

    There are none if the public index is not known.
    """
    try:
        return _uv_texts(url, hosts)
    except PipMissing:
        return {}
