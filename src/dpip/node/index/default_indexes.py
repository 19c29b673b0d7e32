"""Upstream and the public index: the two that the node can answer for, and their hosts."""

from __future__ import annotations

import contextlib
import re
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.http.public_hosts import PublicHosts
from dpip.base.http.urls import decoded_location, host_in, index_root, location_of, origin_of
from dpip.simple.names import normalize, project_from_filename
from dpip.simple.page import PageRequest
from dpip.simple.routing import DEFAULT_SOURCE, uploads_of
from dpip.simple.server import METADATA_SUFFIX
from dpip.store.team_config import with_team_settings

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable

    from dpip.base.pip.indexes import PublicIndex
    from dpip.cache.pages.cache import PageCache
    from dpip.ipc.answers import NodeIndexes
    from dpip.node.foundation import Foundation
    from dpip.node.index.index import Index
    from dpip.store.catalog.catalog import Catalog

_PAGE = re.compile(r"(?:.*?/)?simple/([^/]*/?)")
JSON_API = re.compile(r"(?:.*/)?pypi/(?P<name>[^/]+)(?:/(?P<version>[^/]+))?/json")
SAMPLE = 3
"""Stored pages that are searched for the hosts of files."""


def project_in_json_api(location: str) -> str | None:
    """Return the normalized name that a location in the JSON API is about; None for others."""
    match = JSON_API.fullmatch(location)
    return match and normalize(match["name"])


class DefaultIndexes:
    """Says which locations belong to upstream or the public index. A location is "host/path"."""

    def __init__(self, foundation: Foundation, index: Index) -> None:
        """Raises UsageError for an invalid entry in the setting `public_hosts`."""
        self._settings = settings = foundation.settings
        self._state = foundation.stored.state
        self.public_hosts = self._read_public_hosts()
        self._is_chosen = bool(settings.index_url)
        """Whether the user has named upstream in dpip's settings, and not only in pip's."""
        self._index = index
        self._catalog = foundation.stored.catalog
        self._public_index = foundation.public_index
        self._own: set[str] = set()
        """The origins of the pages and files of upstream."""

    def reload_public_hosts(self) -> None:
        """Apply the entries that the team has now. Blocks."""
        self.public_hosts = self._read_public_hosts()

    def _read_public_hosts(self) -> PublicHosts:
        settings = with_team_settings(self._settings, self._state)
        of_team = self._state.team_hosts() if settings.team else []
        return PublicHosts([*settings.public_hosts, *of_team])

    async def describe(self, pages: PageCache) -> NodeIndexes:
        """Return the hosts' origins, the index URLs, and whether names have routes.

        One of upstream's `pages` may be fetched, to see where its files are.
        """
        has_routes = self._index.routes().sources != {DEFAULT_SOURCE}
        origins = await self._origins(pages)
        # A tool is about to start.
        self._index.check_network()
        urls = [self._index.upstream.url]
        if self.public and (self.replaces(self.roots[-1]) or len(set(self.roots)) == 1):
            urls.append(self.public.url)
        sources = [source for source in self._index.named_sources.values() if source.url]
        named = [url for source in sources for url in (source.url, source.private_url)]
        urls += named
        origins = sorted({*origins, *map(_origin, named)})
        return {"origins": origins, "urls": urls, "has_routes": has_routes}

    @property
    def public(self) -> PublicIndex | None:
        """Where PyPI is. None before `load`, and if there is no pip to ask."""
        return self._public_index.result

    @property
    def roots(self) -> list[str]:
        """The URLs of upstream and, if it is known, of the public index."""
        public = [index_root(self.public.url) or ""] if self.public else []
        return [self._index.upstream.root, *public]

    def team_index_of(self, name: str) -> str:
        """Return the URL of the team's private index if a name is the team's, and else ""."""
        routes = self._index.routes()
        page = uploads_of(name) if routes.extends(name) else name
        source = self._index.named_sources.get(routes.source_of(page))
        return source.private_url if source else ""

    def is_public_index(self, url: str) -> bool:
        """Return whether a URL is that of the public index."""
        return self._public_index.is_root(url)

    def explicit_indexes(self, roots: Iterable[str]) -> set[str]:
        """Return those of a command's explicit indexes that may be asked for private names.

        A lock file makes each of its indexes an explicit one, upstream and PyPI too.
        """
        return set(roots).difference(self.roots)

    def replaces(self, root: str) -> bool:
        """Return whether the node's own index answers in the place of one of the `roots`.

        Another index stands in for the public one only if the user has told dpip so.
        """
        return self._index.is_composed or (self._is_chosen and root != self.roots[0])

    def keeps_tools_from_public_index(self) -> bool:
        """Return whether the user has chosen an index or a team in the place of the public one."""
        is_other_index = len(set(self.roots)) > 1
        return is_other_index and (self._is_chosen or bool(self._settings.team))

    def replaced_origins(self) -> list[str]:
        """Return the origins of the public index if the node's own index stands in for it."""
        return self._public_origins() if self.replaces(self.roots[-1]) else []

    def _public_origins(self) -> list[str]:
        if self.public is None:
            return []
        return [_origin(self.public.url), f"https://{self.public.files}"]

    def replaces_file(self, location: str, read_from: Collection[str] = ()) -> bool:
        """Return whether the node's own index answers for the file at a location.

        `read_from` are the indexes on which a tool has read its page. If upstream has answered in
        the place of PyPI, the tool has upstream's links, but need not have its password.
        """
        roots = self.roots_with_files_at(location)
        if roots and self.roots[-1] in read_from:
            roots.append(self.roots[-1])
        return any(map(self.replaces, roots))

    def roots_with_files_at(self, location: str) -> list[str]:
        """Return those of the `roots` whose files may be at a location."""
        if self.is_at_public_index(location):
            return self.roots[1:]
        return self.roots[:1] if any(_is_on_host(location, url) for url in self._own) else []

    def is_json_api(self, location: str) -> bool:
        """Return whether a location is in the JSON API of an index that the node has as its own."""
        if not JSON_API.fullmatch(location):
            return False
        if self.is_at_public_index(location):
            return len(set(self.roots)) == 1 or self.replaces(self.roots[-1])
        parent = decoded_location(self.roots[0]).rstrip("/").rpartition("/")[0]
        return location.startswith(f"{parent}/pypi/")

    async def load(self) -> None:
        """Find out the URLs of upstream and of the public index, unless they are known."""
        await self._public_index.load()
        await self._index.upstream.client()
        self._own.add(_origin(self._index.upstream.url))

    async def _origins(self, pages: PageCache) -> list[str]:
        await self.load()
        if len(set(self.roots)) > 1 or self.public is None:
            self._own |= await self._of_files(pages)
        return sorted(self._own.union(self._public_origins()))

    def project_in(self, location: str) -> str | None:
        """Return the last part of a page's location, such as "flask/"; None for other locations."""
        root = location_of(self._index.upstream.url).rstrip("/") + "/"
        if project_from_filename(location.rpartition("/")[2].removesuffix(METADATA_SUFFIX)):
            # Some indexes have their files beside the pages.
            return None
        if location.startswith(root) and location.count("/", len(root)) <= 1:
            return location[len(root) :]
        match = _PAGE.fullmatch(location)
        return match and match[1]

    def is_page_of_other_index(self, location: str) -> bool:
        """Return whether a location asks for a project of an index that is none of the `roots`."""
        # Without pip, the node cannot know where the public index is.
        if self.public is None:
            return False
        # One host may have several indexes, so the path counts too.
        path = _path_in(location)
        own = [_path_in(decoded_location(url)) for url in self.roots if _is_on_host(location, url)]
        if (page := self.project_in(location)) is not None:
            return _path_in(location.removesuffix(page)) not in own
        if JSON_API.fullmatch(location):
            return not any(path.startswith(f"{each.rpartition('/')[0]}/pypi/") for each in own)
        return False

    def is_at_own_index(self, location: str) -> bool:
        """Return whether a location is, or may be, on the host of one of the `roots`."""
        # Without pip, the node cannot know the host of the public index.
        return self.public is None or any(_is_on_host(location, root) for root in self.roots)

    def is_at_public_index(self, location: str) -> bool:
        """Return whether a location is on a host of the public index."""
        return is_at_index(location, self.public)

    async def public_host_names(self) -> frozenset[str]:
        """Return the names of the hosts in the setting `public_hosts`, without their ports."""
        # This is for the answer to a failed request, which another failure must not replace.
        with contextlib.suppress(DpipError, OSError):
            await self._public_index.load()
        names = {entry.origin.host for entry in self.public_hosts.hosts}
        if self.public_hosts.has_public_index and self.public:
            urls = self.public.url, f"https://{self.public.files}"
            names.update(origin_of(url).host for url in urls)
        return frozenset(names)

    def is_public_url(self, url: str) -> bool:
        """Return whether the setting `public_hosts` covers a URL. Call `load` before."""
        return self.public_hosts.covers(url, self.public)

    async def _of_files(self, pages: PageCache) -> set[str]:
        """Return the origins of some files of upstream."""
        rows = self._catalog.page_names()
        names = [name for name, _, source in rows if source == DEFAULT_SOURCE][:SAMPLE]
        if not names:
            # Most indexes have it.
            names = ["pip"]
            if not self._index.is_private("pip"):
                with contextlib.suppress(DpipError):
                    await pages.get(PageRequest("pip"))
        return origins_of_files(self._catalog, names)


def origins_of_files(catalog: Catalog, names: list[str]) -> set[str]:
    """Return the origins of the files on the stored pages of some projects."""
    urls = {url for name in names for url in catalog.file_urls(name).values()}
    starts = {"/".join(url.split("/", 3)[:3]) for url in urls}
    return {_origin(root) for url in starts if (root := index_root(url))}


def is_at_index(location: str, index: PublicIndex | None) -> bool:
    """Return whether a location is on the host of an index's pages, or on that of its files."""
    urls = (f"https://{index.files}", index.url) if index else ()
    return any(_is_on_host(location, url) for url in urls)


def _is_on_host(location: str, url: str) -> bool:
    """Return whether a location has the host of a URL, also in capitals or with a default port."""
    try:
        return origin_of(f"{urlsplit(url).scheme}://{host_in(location)}") == origin_of(url)
    except ValueError:
        return False


def _path_in(location: str) -> str:
    """Return "/simple" for "host/simple/", and "" for "host/"."""
    return f"/{location.partition('/')[2]}".rstrip("/")


def _origin(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}"
