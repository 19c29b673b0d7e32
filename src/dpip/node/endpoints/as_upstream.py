"""`/upstream/<host>/<path>`: what a host of the upstream index would answer.

Lock files name an index and the URLs of its files. So package tools keep their index, and ask the
node in its place, in one of three ways:

- through the proxy of `dpip run`, where a rule keeps the relay from asking the host (`relay.py`).
  The links on pages are those of upstream.
- at a URL below `/upstream/`, as with uv's proxy indexes. The links lead below `/upstream/`, too.
- at `INDEX_FOR_LOCKS`, as plain `pip lock` does. Only the pages come from the node.

The answers have the same sources as those under `/simple/` and `/files/`, so the same rules apply.
Whatever is no request for packages gets the status 421: the proxy then asks the host itself.

A lock file must not say that a private name comes from the public index, where it may belong to a
stranger. So only tools that write no lock file see private packages here, and dpip's own commands,
which write down their true source.

A file that only a followed index has gets a URL on the host of its page, below `FOLLOWED_FILES`.
Unlike one of this node, that works for everybody who follows the index and uses `dpip run`.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, unquote, urlsplit

import msgspec

from dpip.errors import DpipError
from dpip.http.pip_config import PipMissing, public_index
from dpip.http.urls import index_root, location_of, may_hold_token, without_credentials
from dpip.ipc.relay_protocol import (
    FOLLOWED_PROJECT,
    INDEX_FOR_LOCKS,
    PASS_THROUGH,
    RELAY,
    RelayContext,
)
from dpip.node.access.access_control import CROSS_SITE
from dpip.simple.filenames import project_from_filename
from dpip.simple.model import version_in
from dpip.simple.names import normalize
from dpip.simple.render import with_content, with_links
from dpip.simple.repository import FileNotFound, ProjectNotFound, StoredPage
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.simple.server.file_responses import METADATA_SUFFIX
from dpip.simple.server.legacy_json import JsonResponses
from dpip.simple.server.page_responses import ONLY_STORED, PageResponses, redirect_to_normalized
from dpip.simple.server.requests import base_path, header

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Container, Iterable

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.http.pip_config import PublicIndex
    from dpip.node.index import Index
    from dpip.simple.repository import PageSource
    from dpip.simple.server.file_responses import ServeFile
    from dpip.simple.server.legacy_json import ReadMetadata
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

    SnapshotFiles = Container[tuple[str, str | None]]
    """Name and SHA-256 of the files with which snapshots stand in for a host."""

PREFIX = "/upstream/"
_THROUGH_PROXY = RELAY.encode()
_PAGE = re.compile(r"(?:.*/)?simple/([^/]*/?)")
_JSON = re.compile(r"(?:.*/)?pypi/(?P<name>[^/]+)(?:/(?P<version>[^/]+))?/json")
_PACKAGES = re.compile(r"/(packages/[0-9a-f]{2}/[0-9a-f]{2}/[0-9a-f]{60}/[^/]+)$")
"""Where the public index has its files, and many mirrors, too."""
_WRITES_NO_LOCK = re.compile(r'pip/(?!.*"pipenv")|uv/.*"subcommand":\["(?:pip|tool)"')
"""User agents of tools that write no lock file."""
_UV_INSTALLS = re.compile(r'uv/.*"subcommand":\[(?:"tool"|"pip","(?:install|sync)")')
"""User agents of uv where it writes no URLs: for a proxy index, it would write public ones."""
_UV_RESOLVES = re.compile(
    r'uv/.*"subcommand":\["(?:lock|sync|add|remove|run|export|build|pip","compile)"'
)
"""User agents of uv where it needs the files on a page, and may write their URLs."""
FOLLOWED_FILES = "/dpip-followed-index/"
"""Start of the paths of files that only a followed index has; key and file name follow."""
SAMPLE = 3
"""Stored pages that are searched for the hosts of files."""


class NotForPackages(DpipError):
    """The host itself has to answer this request."""

    slug = "not-for-packages"
    http_status = PASS_THROUGH


class NotOnThisIndex(DpipError):
    """A lock file would say that a private package comes from the public index."""

    slug = "not-on-this-index"
    http_status = 403


class NoPublicUrls(DpipError):
    """uv wants the URLs that files have on the public index, but upstream has paths of its own."""

    slug = "no-public-urls"
    # For 403 and 404, uv shows words of its own.
    http_status = 409
    default_hint = "name upstream as uv's default index, or run `dpip setup --undo`"


class NotFollowed(FileNotFound):
    """A lock file names a file of a published index that this home does not follow."""

    slug = "index-not-followed"
    default_hint = "ask the author of the lock file for the index, and run `dpip index use INDEX`"


def project_in_json_api(location: str) -> str | None:
    """Return the normalized name that a location in the JSON API is about; None for others."""
    found = _JSON.fullmatch(location)
    return found and normalize(found["name"])


class UpstreamHosts:
    """The hosts for which the node answers: those of upstream and of the public index."""

    def __init__(self, index: Index, catalog: Catalog, *, is_chosen: bool) -> None:
        """`is_chosen`: the user has named upstream in dpip's settings, not only in pip's."""
        self._is_chosen = is_chosen
        self._index = index
        self._catalog = catalog
        self.public: PublicIndex | None = None
        self._own: set[str] = set()
        """The origins of the pages and files of upstream."""

    async def describe(self) -> dict[str, Any]:
        """Return the hosts' origins, the index URLs, and whether names have routes."""
        has_routes = self._index.routes().sources != {DEFAULT_SOURCE}
        origins = await self._origins()
        # A tool is about to start.
        self._index.check_network()
        urls = [self._index.upstream.url]
        if self.public and (self.replaces(self.roots[-1]) or len(set(self.roots)) == 1):
            urls.append(self.public.url)
        if self._index.team is not None:
            urls.append(self._index.team.url)
            origins = sorted({*origins, _origin(self._index.team.url)})
        return {"origins": origins, "urls": urls, "has_routes": has_routes}

    @property
    def roots(self) -> list[str]:
        """The URLs of upstream and, if it is known, of the public index."""
        public = [index_root(self.public.url) or ""] if self.public else []
        return [self._index.upstream.root, *public]

    def is_public_index(self, url: str) -> bool:
        """Return whether a URL is that of the public index."""
        return url in self.roots[1:]

    def replaces(self, root: str) -> bool:
        """Return whether the node's own index answers in the place of one of the `roots`.

        Another index stands in for the public one only if the user has told dpip so.
        """
        return self._index.is_composed or (self._is_chosen and root != self.roots[0])

    def replaces_file(self, location: str) -> bool:
        """Return whether the node's own index answers for the file at a location."""
        return any(map(self.replaces, self.roots_with_files_at(location)))

    def roots_with_files_at(self, location: str) -> list[str]:
        """Return those of the `roots` whose files may be at a location."""
        if self.is_public(location):
            return self.roots[1:]
        host = location.partition("/")[0]
        return self.roots[:1] if any(each.endswith(f"//{host}") for each in self._own) else []

    def is_json_api(self, location: str) -> bool:
        """Return whether a location is in the JSON API of an index that the node has as its own."""
        if not _JSON.fullmatch(location):
            return False
        if self.is_public(location):
            return len(set(self.roots)) == 1 or self.replaces(self.roots[-1])
        parent = unquote(location_of(self.roots[0])).rstrip("/").rpartition("/")[0]
        return location.startswith(f"{parent}/pypi/")

    async def load(self) -> None:
        """Find out the URLs of upstream and of the public index, unless they are known."""
        if self.public is None:
            with contextlib.suppress(PipMissing):
                self.public = await asyncio.to_thread(public_index)
        await self._index.upstream.upstream()
        self._own.add(_origin(self._index.upstream.url))

    async def _origins(self) -> list[str]:
        await self.load()
        if len(set(self.roots)) > 1 or self.public is None:
            self._own |= await self._of_files()
        public = {_origin(self.public.url), f"https://{self.public.files}"} if self.public else ()
        return sorted(self._own.union(public))

    def project_in(self, location: str) -> str | None:
        """Return the last part of a page's location, such as "flask/"; None for other locations."""
        root = location_of(self._index.upstream.url).rstrip("/") + "/"
        if project_from_filename(location.rpartition("/")[2].removesuffix(METADATA_SUFFIX)):
            # Some indexes have their files beside the pages.
            return None
        if location.startswith(root) and location.count("/", len(root)) <= 1:
            return location[len(root) :]
        found = _PAGE.fullmatch(location)
        return found and found[1]

    def is_public(self, location: str) -> bool:
        """Return whether a location is on a host of the public index."""
        public, host = self.public, location.partition("/")[0]
        return public is not None and host in {urlsplit(public.url).netloc, public.files}

    def canonical(self, location: str, urls: dict[str, str]) -> dict[str, str]:
        """Return the URLs of files by name for a page at `location`, as far as its host has them.

        The public index has a file at the same path as most mirrors.
        """
        public = self.public
        if public is None or not location.startswith(f"{urlsplit(public.url).netloc}/"):
            return urls
        own = f"https://{public.files}/packages/"
        if all(url.startswith(own) and "?" not in url for url in urls.values()):
            return urls
        paths = ((name, _PACKAGES.search(location_of(url))) for name, url in urls.items())
        return {name: f"https://{public.files}/{path[1]}" for name, path in paths if path}

    async def _of_files(self) -> set[str]:
        """Return the origins of some files of upstream."""
        rows = self._catalog.page_names()
        names = [name for name, _, source in rows if source == DEFAULT_SOURCE][:SAMPLE]
        if not names:
            # Most indexes have it.
            names = ["pip"]
            with contextlib.suppress(DpipError):
                await self._index.pages.page("pip")
        return origins_of_files(self._catalog, names)


@dataclass(frozen=True, slots=True)
class _Asked:
    """A request, and what the node answers it with in the place of a host."""

    request: Request
    location: str
    """The host and the path of a page or a file. Empty for the JSON API: its links are absolute."""
    stand_in: SnapshotFiles | None

    @property
    def is_for_lock(self) -> bool:
        """Whether this is the index that `dpip setup` gives to `pip lock`."""
        return f"{PREFIX}{self.location}".startswith(INDEX_FOR_LOCKS)

    @property
    def may_ask_host(self) -> bool:
        """Whether a proxy has sent the request, and can ask the host itself."""
        return bool(header(self.request, _THROUGH_PROXY)) and self.stand_in is None


class AsUpstream:
    """Answers for a host of upstream from the node's own index.

    `pages` are those that the caller may see; `is_private` says which of them are private.
    `check_name` raises PackageBlocked for the name of a file that no page lists, if its release is
    blocked. `for_readers` says whether the callers may read private packages.
    """

    def __init__(
        self,
        hosts: UpstreamHosts,
        pages: PageSource,
        catalog: Catalog,
        *,
        serve_file: ServeFile,
        read_metadata: ReadMetadata,
        is_private: Callable[[str], bool],
        may_pass_on: Callable[[str], bool],
        is_owner: Callable[[Request], bool],
        for_readers: bool,
        check_name: Callable[[str], Awaitable[object]],
    ) -> None:
        self._hosts = hosts
        self._pages = pages
        self._catalog = catalog
        self.serve_file = serve_file
        self._is_private = is_private
        self._may_pass_on = may_pass_on
        self._is_owner = is_owner
        self._for_readers = for_readers
        self._check_name = check_name
        # A page in a tool's cache would list files that an offline node cannot serve.
        self._page_responses = PageResponses(pages, catalog.metadata, max_age=0)
        self._json = JsonResponses(pages, read_metadata)

    async def answer(
        self, request: Request, location: str, stand_in: SnapshotFiles | None = None
    ) -> Response:
        """Return what a host has at a location, such as "host/simple/flask/".

        With `stand_in`, the host has only those files. Raises NotForPackages to leave a request to
        the host.
        """
        if request.get(CROSS_SITE):
            raise FileNotFound("this is not for web pages")
        if not location:
            raise FileNotFound("there is nothing at /upstream/")
        if (written := self._hosts.project_in(location)) is not None:
            return await self._page(_Asked(request, location, stand_in), written)
        if found := _JSON.fullmatch(location):

            async def relink(page: StoredPage) -> StoredPage:
                linked, _ = await self._with_links(_Asked(request, "", stand_in), page)
                return linked

            name, version = found["name"], found["version"] or ""
            return await self._json.answer(request, name, version, relink=relink)
        key = await self.key_of(request, location, stand_in)
        return await self.serve_file(request, key, location.rpartition("/")[2])

    async def _page(self, asked: _Asked, written: str) -> Response:
        """Return the page of a project, whose name is as the tool has written it: "Flask/"."""
        request, name = asked.request, written.removesuffix("/")
        started = _started(request)
        response = redirect_to_normalized(request, written)
        if response is None:
            is_confirmed = started is not None and self._catalog.confirmed_at(name) >= started
            page = await self._page_responses.read(request, name, is_confirmed=is_confirmed)
            linked, has_followed_files = await self._with_links(asked, page)
            response = await self._page_responses.respond(request, linked)
            if has_followed_files:
                # The proxy warns the user of links below FOLLOWED_FILES.
                response.headers[FOLLOWED_PROJECT] = page.name
        if started is not None or self._is_private(name):
            # For pip, writing a page to its cache takes longer than getting it again.
            # `uv lock --offline` would take a private page for that of the public index.
            response.headers["cache-control"] = "no-store"
        return response

    async def key_of(
        self, request: Request, location: str, stand_in: SnapshotFiles | None = None
    ) -> str:
        """Return the key under which the node has the file that a host has at `location`."""
        asked = _Asked(request, location, stand_in)
        filename = location.rpartition("/")[2]
        name = project_from_filename(filename.removesuffix(METADATA_SUFFIX))
        if name is None:
            raise NotForPackages(f"{location[:200]!r} is no package")
        record = None if self._is_private(name) else self._find(asked, name)
        # Tools with a lock file request no pages, and the lock may be newer than the stored page.
        readers = [self._pages.page, self._pages.confirmed]
        if header(request, b"cache-control") == ONLY_STORED:
            readers = [self._pages.only_stored]
        for read_page in readers:
            if record is None:
                with contextlib.suppress(ProjectNotFound):
                    await read_page(name)
                    record = self._find(asked, name)
        if record is None:
            await self._check_name(filename.removesuffix(METADATA_SUFFIX))
            if FOLLOWED_FILES in location:
                raise NotFollowed(f"{filename!r} is from an index that is not followed here")
            self._pass_on(asked, name)
            raise FileNotFound(f"no page lists a file {filename!r}")
        return record.key

    def _find(self, asked: _Asked, name: str) -> FileRecord | None:
        """Return the file at a location; if none is there, that with the same name.

        A mirror has other URLs than the public index, which a lock file names. On other hosts, a
        file of the same name may belong to another index.
        """
        location = asked.location.removesuffix(METADATA_SUFFIX)
        filename = location.rpartition("/")[2]
        # Of a private name, only the private page counts, not one from before.
        found = self._catalog.files_named(name, filename, listed=self._is_private(name))
        if asked.stand_in is not None:
            found = [one for one in found if (one.filename, one.sha256) in asked.stand_in]
        if FOLLOWED_FILES in location:
            return next((one for one in found if f"{FOLLOWED_FILES}{one.key}/" in location), None)
        same = [record for record in found if unquote(location_of(record.url)) == location]
        by_name = self._hosts.is_public(location) or not asked.may_ask_host
        return next(iter(same or (found if by_name or self._is_private(name) else ())), None)

    def _pass_on(self, asked: _Asked, name: str) -> None:
        """Let the host answer a request for a public project, if that breaks no rule."""
        if asked.may_ask_host and not self._is_private(name) and self._may_pass_on(name):
            raise NotForPackages(f"this node has no such file of {name}")

    async def _with_links(self, asked: _Asked, page: StoredPage) -> tuple[StoredPage, bool]:
        """Return a page with the caller's links, and whether any is below FOLLOWED_FILES."""
        is_uv = (header(asked.request, b"user-agent") or "").startswith("uv/")
        # Plain uv may be the first to ask: no command has had the hosts described.
        if self._is_private(page.name) or (is_uv and self._hosts.public is None):
            await self._hosts.load()
        return await asyncio.to_thread(self._linked, asked, page)

    def _linked(self, asked: _Asked, page: StoredPage) -> tuple[StoredPage, bool]:
        request = asked.request
        through_proxy = header(request, _THROUGH_PROXY) is not None
        agent = header(request, b"user-agent") or ""
        urls: dict[str, str] = {}
        followed: set[str] = set()
        if asked.stand_in is not None:
            page = _with_only(page, asked.stand_in)
        if not self._is_private(page.name):
            urls = self._catalog.file_urls(page.name)
            canonical = self._hosts.canonical(asked.location, urls)
            if through_proxy and _started(request) is None and not _UV_INSTALLS.match(agent):
                followed = {name for name, url in urls.items() if url.startswith("ipfs://")}
            takes_any_source = self._is_own_command(request) or writes_no_lock(request)
            if len(canonical.keys() | followed) < len(urls) and not takes_any_source:
                self._pass_on(asked, page.name)
            if not through_proxy and _UV_INSTALLS.match(agent) and self._hosts.public:
                # As for private files below: uv refuses links to a mirror with paths of its own.
                base = f"https://{self._hosts.public.files}/packages/"
                urls = {
                    name: base + quote(name) if url.startswith("http") else url
                    for name, url in urls.items()
                }
            elif not through_proxy and _UV_RESOLVES.match(agent) and not canonical:
                _refuse_other_paths(page.name, urls.values())
            urls = self._without_tokens(asked, page.name, urls | canonical)
        elif self._is_own_command(request):
            # Its lock files name the index of a route, or the team's. Uploads have no such URL.
            listed = self._catalog.file_urls(page.name)
            urls = {name: without_credentials(url) for name, url in listed.items()}
        elif not through_proxy and _UV_INSTALLS.match(agent) and self._hosts.public:
            # uv accepts only links below the `artifact-base-url` that `dpip setup` has written.
            base = f"{_prefix(asked)}{self._hosts.public.files}/packages"
            return with_links(page, lambda _, served: base + served.removeprefix("../..")), False
        elif not (through_proxy and writes_no_lock(request)):
            raise NotOnThisIndex(
                f"{page.name!r} is private: a lock file must not name this index for it",
                hint="name the node as an index, see docs/how-to/private-packages.md",
            )
        own = f"http://{header(request, b'host')}" if through_proxy else ""
        if not own and asked.location:
            own = base_path(request)
        keeps_links = through_proxy or asked.is_for_lock

        def link(filename: str, served: str) -> str:
            url = urls.get(filename, "")
            if filename in followed:
                return _followed_url(request, served)
            if not url.startswith("http"):
                return own + served.removeprefix("../..")
            return url if keeps_links else _prefix(asked) + location_of(url)

        return with_links(page, link), bool(followed)

    def _is_own_command(self, request: Request) -> bool:
        """Return whether one of dpip's own commands asks. Only the owner is believed about that."""
        context = _context(request)
        return context is not None and context.is_own_command and self._is_owner(request)

    def _without_tokens(self, asked: _Asked, name: str, urls: dict[str, str]) -> dict[str, str]:
        """Return the URLs of files that a request may see. The others get links to the node."""
        # Plain `pip lock` writes the URLs of files, and never has the owner's token.
        may_see_all = (self._for_readers and asked.is_for_lock) or self._is_owner(asked.request)
        if may_see_all or (record := self._catalog.page_record(name)) is None:
            return urls
        index = record.origin or self._hosts.roots[0]
        return {
            filename: url
            for filename, url in urls.items()
            if not may_hold_token(url, index) or self._hosts.is_public(location_of(url))
        }


def _refuse_other_paths(name: str, urls: Iterable[str]) -> None:
    """Raise NoPublicUrls for links to a mirror, which uv would refuse without saying why.

    They cannot be replaced as for installs: uv would write URLs that do not exist into its lock.
    """
    if any(url.startswith("http") for url in urls):
        # uv shows only the message.
        raise NoPublicUrls(
            f"dpip cannot give uv the public URLs of {name}, because the node's upstream has other"
            f" paths; {NoPublicUrls.default_hint}"
        )


def _with_only(page: StoredPage, files: SnapshotFiles) -> StoredPage:
    """Return a page with the files that have one of these pairs of name and SHA-256."""
    content = msgspec.json.decode(page.json)
    rows = [
        row for row in content["files"] if (row["filename"], row["hashes"].get("sha256")) in files
    ]
    versions = dict.fromkeys(filter(None, (version_in(row["filename"]) for row in rows)))
    return with_content(page, content | {"files": rows, "versions": list(versions)})


def _prefix(asked: _Asked) -> str:
    """Return PREFIX for links. On pages it is relative, since a reverse proxy may add a path."""
    if not asked.location:
        return PREFIX
    path: bytes = asked.request["raw_path"]
    return "../" * (path.count(b"/") - PREFIX.count("/"))


def writes_no_lock(request: Request) -> bool:
    """Return whether the client of a request is known to write no lock file."""
    return _WRITES_NO_LOCK.match(header(request, b"user-agent") or "") is not None


def _followed_url(request: Request, served: str) -> str:
    """Return the URL for lock files of a followed file that the node serves at a link."""
    context = msgspec.json.decode(header(request, _THROUGH_PROXY) or "", type=RelayContext)
    # The host that the tool has asked: the relay may have upstream's page answer for it.
    host = request["raw_path"].decode("latin-1").removeprefix(PREFIX).partition("/")[0]
    return f"{context.scheme}://{host}{FOLLOWED_FILES}{served.removeprefix('../../files/')}"


def _context(request: Request) -> RelayContext | None:
    try:
        return msgspec.json.decode(header(request, _THROUGH_PROXY) or "", type=RelayContext)
    except msgspec.DecodeError:
        return None


def _started(request: Request) -> float | None:
    context = _context(request)
    return None if context is None else context.started


def origins_of_files(catalog: Catalog, names: list[str]) -> set[str]:
    """Return the origins of the files on the stored pages of some projects."""
    urls = {url for name in names for url in catalog.file_urls(name).values()}
    starts = {"/".join(url.split("/", 3)[:3]) for url in urls}
    return {_origin(root) for url in starts if (root := index_root(url))}


def _origin(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}"
