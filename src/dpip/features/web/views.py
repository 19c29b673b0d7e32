"""The values that each page shows. Only stored data is read: a visit never asks upstream."""

from __future__ import annotations

import asyncio
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import lru_cache, partial
from itertools import islice
from typing import TYPE_CHECKING, Any, TypeVar
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.http.pip_config import PipMissing
from dpip.client.plain_tools import FIRST_UV_TEXT
from dpip.client.setup import uv_values, uv_variables
from dpip.client.shell_files import script_lines
from dpip.features.guard.rules import WITHHELD
from dpip.features.mirror.sync import queue
from dpip.features.private.packages import PrivatePackages
from dpip.features.team.overview import about_members
from dpip.features.team.status import rules_age
from dpip.features.web.releases import ReleaseReader
from dpip.features.web.visitors import may_describe
from dpip.simple.names import normalize
from dpip.simple.repository import FileNotFound, ProjectNotFound
from dpip.simple.routing import project_of, uploads_of

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Iterator

    from dpip.base.http.public_hosts import PublicHosts
    from dpip.features.guard.service import GuardService
    from dpip.features.peers.service import PeersService
    from dpip.features.team.service import TeamService
    from dpip.features.web.visitors import Visitor
    from dpip.node.core import NodeCore
    from dpip.simple.model import File

T = TypeVar("T")
View = tuple[str, dict[str, Any]]
"""The name of a template, and its values."""
PAGE_SIZE = 40
MAX_QUERY = 100
_NAMES = (
    "SELECT name, source FROM projects WHERE index_url='' AND name>=? AND name<? AND NOT absent"
    " ORDER BY name LIMIT 1000"
)
"""All characters of project names sort between "!" and "~"."""
MAX_ROWS = 500
"""Members, or rules of one kind, on the page about the team."""
COUNT_INTERVAL_FACTOR = 50
"""Counting a mirror's files scans the catalog; the result is kept this many times as long."""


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
        self._thread = ThreadPoolExecutor(1, "web")
        self._coverage: tuple[float, queue.Coverage] | None = None

    async def run(self, work: Callable[..., T], *arguments: Any) -> T:
        """Run blocking work in the page's one thread, so that visitors never delay downloads."""
        return await asyncio.wrap_future(self._thread.submit(work, *arguments))

    async def aclose(self) -> None:
        """Wait for the work that still reads the catalog."""
        await asyncio.to_thread(self._thread.shutdown)

    async def overview(self, visitor: Visitor, url: str) -> View:
        """Show health and how to use the node; to readers also its activity."""
        core = self._core
        health = await core.readiness.describe(detailed=visitor.is_owner)
        problems = health.get("problems", [])
        values = {"problems": problems, **_address(url)}
        values["uv_files"] = await self.run(_uv_files, url, core.defaults.public_hosts)
        values["first_uv"] = FIRST_UV_TEXT
        if visitor.is_reader:
            alarms, members = [], []
            team = self._team.membership.describe() if self._team.membership else None
            # The page must also open on a damaged home: it says what is wrong.
            with suppress(DpipError):
                alarms = await self.run(self._guard.watch.alarms)
            with suppress(DpipError):
                members = await self._team.listed_members()
            values |= {
                "alarms": alarms,
                "team": team and {**team, "rules": rules_age(team)},
                "members": sum(member.is_invited for member in members),
                "about_members": about_members(members),
                "month": core.traffic.this_month(time.time()),
                "savings": core.traffic.summary(time.time()),
                "totals": await self.run(self._catalog.totals),
                "store": await self.run(core.maintenance.use),
                "peers": self._peers.report(),
            }
        return "overview", values

    async def uv_file(self, url: str, name: str) -> bytes:
        """Return one of the two files with which uv uses this node, for image builds."""
        if not (files := await self.run(_uv_files, url, self._core.defaults.public_hosts)):
            raise FileNotFound("this node has no pip, so it does not know the public index")
        return f"{files[name]}\n".encode()

    async def search(self, visitor: Visitor, text: str, start: str) -> View:
        """Show the projects whose names begin with a string, from the name `start` on."""
        text = text[:MAX_QUERY].strip()
        projects = self._projects(visitor, normalize(text), start)
        results = await self.run(lambda: list(islice(projects, PAGE_SIZE + 1)))
        following = results.pop()[0] if len(results) > PAGE_SIZE else ""
        return "search", {"query": text, "results": results, "following": following}

    def _projects(self, visitor: Visitor, prefix: str, start: str) -> Iterator[tuple[str, str]]:
        """Yield name and source of the visible projects with a prefix, in order. Blocks."""
        routes = self._core.index.routes()
        # A mirror has too many names to look for a string inside each of them.
        while rows := self._catalog.read(_NAMES, max(prefix, start), prefix + "~"):
            for name, source in rows:
                # Uploads beside upstream's files are found by the page of their project.
                if name == project_of(name) and visitor.may_see(routes, name, source):
                    yield name, source
            start = name + "!"

    async def project(self, visitor: Visitor, url: str, name: str, version: str = "") -> View:
        """Show a release. A hidden project is answered like one that is not stored."""
        name, release = project_of(normalize(name)), None
        # An extended project may have nothing but uploads here, or this version only among them.
        for page in await self.run(self._visible, visitor, [name, uploads_of(name)]):
            if release is None:
                release = await self.run(self._releases.read, page, version)
        if release is None:
            raise ProjectNotFound(
                f"this node does not have {name} {version}"[:200].strip(),
                hint="a project appears here after its first install through the node",
            )
        notices = await self.run(self._guard.guard.notices, name)
        needs = [need.name for need in release.needs]
        return "project", {
            "release": release,
            "warnings": release.warnings,
            "notices": [notice for notice in notices if visitor.may_see_notice(notice.kind)],
            "withheld": {one.version: one.kind for one in notices if one.kind in WITHHELD},
            "uploads": await self.run(self._uploads, name) if visitor.is_reader else [],
            "publishers": await self.run(self._releases.publishers, release),
            "known": await self.run(self._visible, visitor, needs),
            **_address(url),
        }

    async def network(self, visitor: Visitor) -> View:
        """Show upstream and the peers, those first that have sent most."""
        visitor.require_reader()
        upstream = self._core.index.upstream
        return "network", {
            "peers": sorted(self._peers.report(), key=lambda peer: -peer.size),
            "upstream": upstream.url if visitor.is_owner else "",
            "upstream_fails": upstream.health.failure is not None,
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
        return "mirror", await self.run(self._mirror)

    def _mirror(self) -> dict[str, Any]:
        if not self._core.stored.home.mirror_config.exists():
            return {"coverage": None}
        began = time.monotonic()
        if self._coverage is None or self._coverage[0] < began:
            counted = queue.coverage(self._catalog)
            self._coverage = began + (time.monotonic() - began) * COUNT_INTERVAL_FACTOR, counted
        failing = queue.SyncQueue(self._catalog).failing(PAGE_SIZE)
        return {"coverage": self._coverage[1], "failing": failing}

    def _uploads(self, name: str) -> list[tuple[File, str]]:
        """Return the files that stand beside upstream's, each with its uploader, if known."""
        if not self._core.index.routes().extends(name):
            return []
        page = self._catalog.project(uploads_of(name))
        uploaders = PrivatePackages(self._core.stored.state).uploaders()
        return [(file, uploaders.get(file.filename, "")) for file in (page.files if page else ())]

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


def _address(url: str) -> dict[str, Any]:
    """Return the node's URL, and its host if pip would refuse it for the lack of HTTPS."""
    parts = urlsplit(url)
    is_local = parts.hostname in {"localhost", "127.0.0.1", "::1"}
    insecure_host = "" if is_local or parts.scheme == "https" else parts.netloc
    return {"url": url, "is_local": is_local, "insecure_host": insecure_host}
