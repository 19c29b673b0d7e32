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
from typing import TYPE_CHECKING, Any
from urllib.parse import quote, unquote, urlsplit

import msgspec

from dpip.errors import DpipError
from dpip.guard.rules import PackageBlocked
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
from dpip.simple.server.asgi import base_path, header, send_error
from dpip.simple.server.file_responses import METADATA_SUFFIX
from dpip.simple.server.legacy_json import LegacyJsonApplication
from dpip.simple.server.page_responses import ONLY_STORED, PageResponses

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Container, Iterable

    from dpip.http.pip_config import PublicIndex
    from dpip.node.http.mounts import Application
    from dpip.node.index import Index
    from dpip.simple.repository import PageSource
    from dpip.simple.server.asgi import Receive, Scope, Send
    from dpip.simple.server.legacy_json import ReadMetadata
    from dpip.store.catalog.catalog import Catalog
    from dpip.store.catalog.file_records import FileRecord

PREFIX = "/upstream/"
STAND_IN = "dpip.stand_in"
"""Key in the scope of a request that snapshots answer for its host, with `stand_in_files`."""
OWN_COMMAND = "dpip.own_command"
"""Key in the scope: `RelayContext.is_own_command`, if the request is really the owner's."""
_THROUGH_PROXY = RELAY.encode()
_PAGE = re.compile(r"(?:.*/)?simple/([^/]*/?)")
_JSON = re.compile(r"(?:.*/)?(pypi/[^/]+(?:/[^/]+)?/json)")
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


class NotOnThisIndex(DpipError):
    """A lock file would say that a private package comes from the public index."""

    slug = "not-on-this-index"


class NoPublicUrls(DpipError):
    """uv wants the URLs that files have on the public index, but upstream has paths of its own."""

    slug = "no-public-urls"
    default_hint = "name upstream as uv's default index, or run `dpip setup --undo`"


class NotFollowed(FileNotFound):
    """A lock file names a file of a published index that this home does not follow."""

    slug = "index-not-followed"
    default_hint = "ask the author of the lock file for the index, and run `dpip index use INDEX`"


def project_in_json_api(location: str) -> str | None:
    """Return the normalized name that a location in the JSON API is about; None for others."""
    found = _JSON.fullmatch(location)
    return found and normalize(found[1].split("/")[1])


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


class AsUpstream:
    """ASGI application for `/upstream/`.

    `pages` are those that the caller may see; `is_private` says which of them are private. `serve`
    answers requests for `/files/<key>/<filename>`. `check_name` raises PackageBlocked for the name
    of a file that no page lists, if its release is blocked. `may_see_urls` returns whether a
    request gets links that may hold upstream's token.
    """

    def __init__(
        self,
        hosts: UpstreamHosts,
        pages: PageSource,
        catalog: Catalog,
        *,
        serve: Application,
        read_metadata: ReadMetadata,
        is_private: Callable[[str], bool],
        may_pass_on: Callable[[str], bool],
        may_see_urls: Callable[[Scope], bool],
        check_name: Callable[[str], Awaitable[object]],
    ) -> None:
        self._hosts = hosts
        self._pages = pages
        self._catalog = catalog
        self._serve = serve
        self._is_private = is_private
        self._may_pass_on = may_pass_on
        self._may_see_urls = may_see_urls
        self._check_name = check_name
        # A page in a tool's cache would list files that an offline node cannot serve.
        self._page_responses = PageResponses(
            pages, catalog.metadata, max_age=0, view=self._with_links
        )
        self._json = LegacyJsonApplication(pages, read_metadata, self._with_links)

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope.get(CROSS_SITE):
            await send_error(send, FileNotFound("this is not for web pages"))
            return
        location: str = scope["path"].removeprefix(PREFIX)
        try:
            if not location:
                await send_error(send, FileNotFound("there is nothing at /upstream/"))
            elif (component := self._hosts.project_in(location)) is not None:
                name = component.removesuffix("/")
                scope = self._unless_confirmed(scope, name)
                if _started(scope) is not None or self._is_private(name):
                    send = _not_to_store(send)
                await self._page_responses.project(scope, _naming_followed(send, scope), component)
            elif found := _JSON.fullmatch(location):
                await self._json({**scope, "path": f"/{found[1]}"}, receive, send)
            else:
                path = await self._file_path(scope, location)
                await self._serve({**scope, "path": path}, receive, send)
        except NotForPackages as error:
            await send_error(send, error, status=PASS_THROUGH)
        except (NotOnThisIndex, PackageBlocked) as error:
            await send_error(send, error, status=403)
        except NoPublicUrls as error:
            # For 403 and 404, uv shows words of its own.
            await send_error(send, error, status=409)

    def _unless_confirmed(self, scope: Scope, name: str) -> Scope:
        """Remove pip's demand to ask upstream, if that was done for this install already."""
        started = _started(scope)
        if started is None or self._catalog.confirmed_at(name) < started:
            return scope
        refresh = (b"cache-control", b"max-age=0")
        return {**scope, "headers": [each for each in scope["headers"] if each != refresh]}

    async def _file_path(self, scope: Scope, location: str) -> str:
        """Return where the node has the file that a host has at `location`."""
        filename = location.rpartition("/")[2]
        name = project_from_filename(filename.removesuffix(METADATA_SUFFIX))
        if name is None:
            raise NotForPackages(f"{location[:200]!r} is no package")
        record = None if self._is_private(name) else self._find(scope, name, location)
        # Tools with a lock file request no pages, and the lock may be newer than the stored page.
        readers = [self._pages.page, self._pages.confirmed]
        if header(scope, b"cache-control") == ONLY_STORED:
            readers = [self._pages.only_stored]
        for read_page in readers:
            if record is None:
                with contextlib.suppress(ProjectNotFound):
                    await read_page(name)
                    record = self._find(scope, name, location)
        if record is None:
            await self._check_name(filename.removesuffix(METADATA_SUFFIX))
            if FOLLOWED_FILES in location:
                raise NotFollowed(f"{filename!r} is from an index that is not followed here")
            self._pass_on(scope, name)
            raise FileNotFound(f"no page lists a file {filename!r}")
        return f"/files/{record.key}/{filename}"

    def _find(self, scope: Scope, name: str, location: str) -> FileRecord | None:
        """Return the file at a location; if none is there, that with the same name.

        A mirror has other URLs than the public index, which a lock file names. On other hosts, a
        file of the same name may belong to another index.
        """
        location = location.removesuffix(METADATA_SUFFIX)
        filename = location.rpartition("/")[2]
        # Of a private name, only the private page counts, not one from before.
        found = self._catalog.files_named(name, filename, listed=self._is_private(name))
        if STAND_IN in scope:
            found = [one for one in found if (one.filename, one.sha256) in scope[STAND_IN]]
        if FOLLOWED_FILES in location:
            return next((one for one in found if f"{FOLLOWED_FILES}{one.key}/" in location), None)
        same = [record for record in found if unquote(location_of(record.url)) == location]
        by_name = self._hosts.is_public(location) or not _may_ask_host(scope)
        return next(iter(same or (found if by_name or self._is_private(name) else ())), None)

    def _pass_on(self, scope: Scope, name: str) -> None:
        """Let the host answer a request for a public project, if that breaks no rule."""
        if _may_ask_host(scope) and not self._is_private(name) and self._may_pass_on(name):
            raise NotForPackages(f"this node has no such file of {name}")

    async def _with_links(self, scope: Scope, page: StoredPage) -> StoredPage:
        """Return a page with the links that the caller needs."""
        is_uv = (header(scope, b"user-agent") or "").startswith("uv/")
        # Plain uv may be the first to ask: no command has had the hosts described.
        if self._is_private(page.name) or (is_uv and self._hosts.public is None):
            await self._hosts.load()
        return await asyncio.to_thread(self._linked, scope, page)

    def _linked(self, scope: Scope, page: StoredPage) -> StoredPage:
        through_proxy = header(scope, _THROUGH_PROXY) is not None
        agent = header(scope, b"user-agent") or ""
        urls: dict[str, str] = {}
        followed: set[str] = set()
        if STAND_IN in scope:
            page = _with_only(page, scope[STAND_IN])
        if not self._is_private(page.name):
            location = scope["path"].removeprefix(PREFIX)
            urls = self._catalog.file_urls(page.name)
            canonical = self._hosts.canonical(location, urls)
            if through_proxy and _started(scope) is None and not _UV_INSTALLS.match(agent):
                followed = {name for name, url in urls.items() if url.startswith("ipfs://")}
                scope[FOLLOWED_PROJECT] = page.name if followed else ""
            if len(canonical.keys() | followed) < len(urls) and not takes_any_source(scope):
                self._pass_on(scope, page.name)
            if not through_proxy and _UV_INSTALLS.match(agent) and self._hosts.public:
                # As for private files below: uv refuses links to a mirror with paths of its own.
                base = f"https://{self._hosts.public.files}/packages/"
                urls = {
                    name: base + quote(name) if url.startswith("http") else url
                    for name, url in urls.items()
                }
            elif not through_proxy and _UV_RESOLVES.match(agent) and not canonical:
                _refuse_other_paths(page.name, urls.values())
            urls = self._without_tokens(scope, page.name, urls | canonical)
        elif scope.get(OWN_COMMAND):
            # Its lock files name the index of a route, or the team's. Uploads have no such URL.
            listed = self._catalog.file_urls(page.name)
            urls = {name: without_credentials(url) for name, url in listed.items()}
        elif not through_proxy and _UV_INSTALLS.match(agent) and self._hosts.public:
            # uv accepts only links below the `artifact-base-url` that `dpip setup` has written.
            base = f"{_prefix(scope)}{self._hosts.public.files}/packages"
            return with_links(page, lambda _, served: base + served.removeprefix("../.."))
        elif not (through_proxy and writes_no_lock(scope)):
            raise NotOnThisIndex(
                f"{page.name!r} is private: a lock file must not name this index for it",
                hint="name the node as an index, see docs/how-to/private-packages.md",
            )
        own = f"http://{header(scope, b'host')}" if through_proxy else ""
        if not own and scope["path"].startswith(PREFIX):
            own = base_path(scope)
        keeps_links = through_proxy or scope["path"].startswith(INDEX_FOR_LOCKS)

        def link(filename: str, served: str) -> str:
            url = urls.get(filename, "")
            if filename in followed:
                return _followed_url(scope, served)
            if not url.startswith("http"):
                return own + served.removeprefix("../..")
            return url if keeps_links else _prefix(scope) + location_of(url)

        return with_links(page, link)

    def _without_tokens(self, scope: Scope, name: str, urls: dict[str, str]) -> dict[str, str]:
        """Return the URLs of files that a request may see. The others get links to the node."""
        if self._may_see_urls(scope) or (record := self._catalog.page_record(name)) is None:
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


def _with_only(page: StoredPage, files: Container[tuple[str, str | None]]) -> StoredPage:
    """Return a page with the files that have one of these pairs of name and SHA-256."""
    content = msgspec.json.decode(page.json)
    rows = [
        row for row in content["files"] if (row["filename"], row["hashes"].get("sha256")) in files
    ]
    versions = dict.fromkeys(filter(None, (version_in(row["filename"]) for row in rows)))
    return with_content(page, content | {"files": rows, "versions": list(versions)})


def _may_ask_host(scope: Scope) -> bool:
    """Return whether a proxy has sent a request, and can ask the host itself."""
    return bool(header(scope, _THROUGH_PROXY)) and STAND_IN not in scope


def _prefix(scope: Scope) -> str:
    """Return PREFIX for links. On pages it is relative, since a reverse proxy may add a path."""
    if not scope["path"].startswith(PREFIX):
        return PREFIX
    path: bytes = scope.get("raw_path") or scope["path"].encode()
    return "../" * (path.count(b"/") - PREFIX.count("/"))


def writes_no_lock(scope: Scope) -> bool:
    """Return whether the client of a request is known to write no lock file."""
    return _WRITES_NO_LOCK.match(header(scope, b"user-agent") or "") is not None


def takes_any_source(scope: Scope) -> bool:
    """Return whether a client may get a project from another source than the index it has asked."""
    return bool(scope.get(OWN_COMMAND)) or writes_no_lock(scope)


def _followed_url(scope: Scope, served: str) -> str:
    """Return the URL for lock files of a followed file that the node serves at a link."""
    context = msgspec.json.decode(header(scope, _THROUGH_PROXY) or "", type=RelayContext)
    # The host that the tool has asked: the relay may have put upstream's into the path.
    asked = scope.get("raw_path", b"").decode("latin-1") or scope["path"]
    host = asked.removeprefix(PREFIX).partition("/")[0]
    return f"{context.scheme}://{host}{FOLLOWED_FILES}{served.removeprefix('../../files/')}"


def _naming_followed(send: Send, scope: Scope) -> Send:
    """Tell the proxy if the page has links below FOLLOWED_FILES, so that it warns the user."""

    async def sending(message: Any) -> None:
        if "headers" in message and (name := scope.get(FOLLOWED_PROJECT)):
            field = FOLLOWED_PROJECT.encode(), name.encode()
            message = {**message, "headers": [*message["headers"], field]}
        await send(message)

    return sending


def _started(scope: Scope) -> float | None:
    try:
        return msgspec.json.decode(header(scope, _THROUGH_PROXY) or "", type=RelayContext).started
    except msgspec.DecodeError:
        return None


def _not_to_store(send: Send) -> Send:
    """Keep a page out of a tool's cache.

    For pip, writing it takes longer than getting it again. `uv lock --offline` would take a private
    page for that of the public index.
    """

    async def sending(message: Any) -> None:
        if "headers" in message:
            headers = {**dict(message["headers"]), b"cache-control": b"no-store"}
            message = {**message, "headers": list(headers.items())}
        await send(message)

    return sending


def origins_of_files(catalog: Catalog, names: list[str]) -> set[str]:
    """Return the origins of the files on the stored pages of some projects."""
    urls = {url for name in names for url in catalog.file_urls(name).values()}
    starts = {"/".join(url.split("/", 3)[:3]) for url in urls}
    return {_origin(root) for url in starts if (root := index_root(url))}


def _origin(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}"
