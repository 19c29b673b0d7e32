"""`/upstream/<host>/<path>`, answered from the node's own index.

Lock files name an index and the URLs of its files. So package tools keep their index, and ask the
node in its place, in one of three ways:

- through the proxy of `dpip run`, where a rule keeps the relay from asking the host (`relay.py`);
- at a URL below `/upstream/`, as with uv's proxy indexes (https://github.com/astral-sh/uv/pull/20790);
- at `INDEX_FOR_LOCKS`, as plain `pip lock` does.

The pages and files are those of `/simple/` and `/files/`, with other links (`host_links.py`).
Whatever is no request for packages gets the status 421: the proxy then asks the host itself.
"""

from __future__ import annotations

import contextlib
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import CROSS_SITE
from dpip.base.http.urls import decoded_location, location_of
from dpip.base.secrets.url_secrets import IndexTokens
from dpip.ipc.relay_protocol import FOLLOWED_FILES, FOLLOWED_PROJECT, OWN_SOURCE
from dpip.node.access.sessions import has_token
from dpip.node.index.default_indexes import JSON_API
from dpip.node.index.extended_pages import ExtendedPages
from dpip.node.relay.errors import NoPublicUrls, NotFollowed, NotForPackages
from dpip.node.relay.host_links import choose_links
from dpip.node.relay.host_request import HostRequest
from dpip.node.relay.responses import with_notes
from dpip.node.relay.verification import require_verified
from dpip.simple.codecs import render
from dpip.simple.model import with_files
from dpip.simple.names import normalize, possible_projects
from dpip.simple.page import Freshness, PageRequest, StepReason
from dpip.simple.repository import FileNotFound, ProjectNotFound, UpstreamInvalid
from dpip.simple.routing import uploads_of
from dpip.simple.server import (
    METADATA_SUFFIX,
    JsonResponses,
    answer_for_placeholder,
    freshness_of,
    page_request,
    page_response,
    project_of_placeholder,
    redirect_to_normalized,
    render_with_placeholders,
    tool_for_placeholders,
)
from dpip.store.catalog.digest_paths import DigestPath

if TYPE_CHECKING:
    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.cache.files.files import Files
    from dpip.cache.pages.cache import PageCache
    from dpip.ipc.owner import Owner
    from dpip.node.access.policy import View
    from dpip.node.access.private_packages import PackageAccess
    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import FallbackFiles, Index
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.node.relay.host_links import LinkFacts, LinkNeeds, Links
    from dpip.simple.codecs import RenderedPage
    from dpip.simple.model import Project
    from dpip.simple.page import Page, RunInThread
    from dpip.simple.server import PageWorkers, RenderedPages, ServeFile
    from dpip.store.catalog.file_records import FileRecord
    from dpip.tools import UserAgent


class _LinkedPage(NamedTuple):
    rendered: RenderedPage
    facts: LinkFacts

    @property
    def size(self) -> int:
        return self.rendered.size


class HostPaths:
    """Answers for a host of upstream from the node's own index.

    `view` has the pages that the callers may see. Requests for files are handed to `serve_file`.
    """

    def __init__(
        self,
        view: View,
        serve_file: ServeFile,
        *,
        index: Index,
        defaults: DefaultIndexes,
        rules: ReleaseRules,
        upstream_pages: PageCache,
        workers: PageWorkers,
        rendered: RenderedPages,
        files: Files,
        access: PackageAccess,
        owner: Owner,
    ) -> None:
        self._index = index
        self._defaults = defaults
        self._rules = rules
        self._upstream_pages = upstream_pages
        self._catalog = upstream_pages.catalog
        self._workers = workers
        self._rendered = rendered
        self._files = files
        self._access = access
        self._owner = owner
        self._pages = view.pages
        self.is_reader = view.is_reader
        self.serve_file = serve_file
        self.json = JsonResponses(view.pages, self._metadata)

    async def answer(
        self, http: Request, location: str, fallback: FallbackFiles | None = None
    ) -> Response:
        """Return what a host has at a location, such as "host/simple/flask/".

        With a `fallback`, snapshots answer for the host: it then has only their files. Raises
        NotForPackages to leave a request to the host.
        """
        if http.get(CROSS_SITE):
            raise FileNotFound("this is not for web pages")
        if not location:
            raise FileNotFound("there is nothing at /upstream/")
        if (name := project_of_placeholder(location)) is not None:
            extended = ExtendedPages(self._pages, self._index.routes)
            pages = extended if self.is_reader else self._pages
            return await answer_for_placeholder(pages, name, location)
        if (written := self._defaults.project_in(location)) is not None:
            if (redirect := redirect_to_normalized(http, written)) is not None:
                return redirect
            request, name = self.request(http, location, fallback), written.removesuffix("/")
            await self._require_verified(request, name)
            pages = self._pages
            if self.has_uploads_for(http, location, name):
                # For `six==1.0` with hashes, uv would choose 1.0+acme1 and then refuse its hash.
                # pip chooses among the files with one of the hashes (`filter_unallowed_hashes`):
                # https://github.com/pypa/pip/blob/main/src/pip/_internal/index/package_finder.py
                only_if_pinned = request.agent.chooses_version_before_hash
                pages = ExtendedPages(pages, self._index.routes, only_if_pinned=only_if_pinned)
            wanted = page_request(http, name, request.started)
            page = await pages.get(self._workers.with_turns(http, wanted))
            return await self.respond(request, page)
        if in_api := JSON_API.fullmatch(location):
            request = self.request(http, "", fallback)
            return await self._answer_json(request, in_api["name"], in_api["version"] or "")
        key = await self.key_of(self.request(http, location, fallback))
        return await self.serve_file(http, key, location.rpartition("/")[2])

    async def _answer_json(self, request: HostRequest, name: str, version: str) -> Response:
        await self._require_verified(request, normalize(name))
        page = await self.json.read(request.http, name, version)
        await self._load_hosts(request, page)

        async def urls_of(project: Project, run: RunInThread) -> list[str]:
            needs = self._link_needs(request, page)
            links = await run(partial(self._links, request, project, needs))
            self._check_links(request, page.name, links.facts)
            return links.urls

        return with_notes(await self.json.respond(request.http, page, urls_of, version), page)

    def request(
        self, http: Request, location: str, fallback: FallbackFiles | None = None
    ) -> HostRequest:
        """Return a request with what its caller may see."""
        is_owner = has_token(self._owner, http)
        return HostRequest(http, location, is_owner, self.is_reader, fallback)

    async def _require_verified(self, request: HostRequest, name: str) -> None:
        # If snapshots answer for the host, they list the files, with their hashes.
        if request.fallback is None:
            http, context = request.http, request.context
            await require_verified(self._index, name, http, context, is_reader=self.is_reader)

    def location_of_page(self, name: str) -> str:
        """Return where upstream has the page of a project."""
        return f"{location_of(self._index.upstream.root)}{name}/"

    def has_uploads_for(self, http: Request, location: str, name: str) -> bool:
        """Return whether a project is extended, and the client of a request gets its uploads."""
        return self._index.routes().extends(name) and self.request(http, location).takes_uploads

    async def respond(self, request: HostRequest, page: Page) -> Response:
        """Return a page with the links that the caller needs."""
        http, location, fallback = request.http, request.location, request.fallback
        if fallback is not None:
            why = StepReason("snapshot", "the host cannot be reached, and no snapshot has the file")
            page = page.filtered(lambda project: _with_only(project, fallback), fallback, why)
        await self._load_hosts(request, page)
        # The proxy would tell the user of an outage. `with_notes` says what has happened instead.
        is_stale = page.is_stale and not (page.is_newer_than_index and request.context)
        needs = self._link_needs(request, page)
        # Behind a proxy, its command says why releases are withheld.
        tool = None if request.context else tool_for_placeholders(http, page)
        make = partial(self._render, request, page, needs, tool)
        async with self._rendered.use(http, page, (needs, tool), make) as ((rendered, facts), run):
            self._check_links(request, page.name, facts)
            # A page in a tool's cache would list files that an offline node cannot serve.
            response = await page_response(http, rendered, run, is_stale=is_stale, max_age=0)
        if facts.has_followed_files:
            # The proxy warns the user of links below FOLLOWED_FILES.
            response.headers[FOLLOWED_PROJECT] = page.name
        has_uploads = self.has_uploads_for(http, location, page.name)
        is_private = self.is_reader and self._index.is_private(page.name)
        if is_private:
            # If the page is stale, that is no outage of the index that the tool has asked.
            response.headers[OWN_SOURCE] = self._index.routes().source_of(page.name)
        if request.started is not None or is_private or has_uploads:
            # For pip, writing a page to its cache takes longer than getting it again.
            # `uv lock --offline` would take a private page for that of the public index.
            response.headers["cache-control"] = "no-store"
        return with_notes(response, page)

    async def key_of(self, request: HostRequest) -> str:
        """Return the key under which the node has the file of a request."""
        http, location = request.http, request.location
        filename = location.rpartition("/")[2]
        name = await self._project_of(request, filename.removesuffix(METADATA_SUFFIX))
        if name is None:
            raise NotForPackages(f"{location[:200]!r} is no package")
        await self._require_verified(request, name)
        if self.is_reader and self._index.routes().extends(name):
            # Plain uv gets links on the host of the public index, which end with the file's key.
            archive = filename.removesuffix(METADATA_SUFFIX)
            for upload in self._catalog.files_named(uploads_of(name), archive, listed=True):
                if f"/files/{upload.key}/" in location:
                    return upload.key
        is_private = self._index.is_private(name)
        if self._index.has_snapshots():
            await self._read_page_for_snapshots(request, name)
        record = None if is_private else self._find(request, name)
        # Tools with a lock file request no pages, and the lock may be newer than the stored page.
        attempts = [Freshness.RECENT, Freshness.CONFIRMED]
        for freshness in [Freshness.STORED] if freshness_of(http) is Freshness.STORED else attempts:
            if record is None:
                with contextlib.suppress(ProjectNotFound):
                    await self._pages.get(PageRequest(name, freshness))
                    record = self._find(request, name)
        if record is None:
            # No page lists it, but its release may be blocked.
            await self._rules.check_file("", filename.removesuffix(METADATA_SUFFIX))
            if FOLLOWED_FILES in location:
                raise NotFollowed(f"{filename!r} is from an index that is not followed here")
            self._pass_on(request, name)
            raise FileNotFound(f"no page lists a file {filename!r}")
        await self._check_claim(record, DigestPath.of(f"https://{location}"))
        return record.key

    async def _check_claim(self, record: FileRecord, path: DigestPath | None) -> None:
        """Raise UpstreamInvalid if a followed index has given a stored file a false public URL."""
        is_claimed = path and record.is_from_ipfs and path.blake2b == record.required_blake2b
        if not (path and is_claimed and record.sha256 and path.filename == record.filename):
            return
        is_proved = self._catalog.sha256_of(path.key) == record.sha256
        if not is_proved and await self._files.is_other_than(record.sha256, path):
            raise UpstreamInvalid(
                f"{record.filename} is not the file on PyPI that a followed index says it is",
                hint="tell the publisher of that index, or see `dpip index remove`",
                retry_after=0,
            )

    async def _project_of(self, request: HostRequest, archive: str) -> str | None:
        """Return the project of a requested file. Pages decide if its name is ambiguous."""
        names = possible_projects(archive)
        if len(names) > 1:
            for name in names:
                if self._index.is_private(name):
                    return name
                if self._index.has_snapshots():
                    await self._read_page_for_snapshots(request, name)
                if self._find(request, name) is not None:
                    return name
        return next(iter(names), None)

    async def _read_page_for_snapshots(self, request: HostRequest, name: str) -> None:
        """Read the page of a requested file, unless the stored one is certain to be right about it.

        After an outage, the stored page may have a snapshot's file in place of the index's. And a
        snapshot's file that no page lists becomes known only when a lock file names its hash.
        """
        record = self._catalog.page_record(name)
        is_current = record is not None and self._upstream_pages.client.is_current(record.etag)
        if is_current and all(self._catalog.lists(name, key) for key in request.locked.hashes):
            return
        with contextlib.suppress(DpipError):
            await self._pages.get(page_request(request.http, name, request.started))

    def _render(
        self, request: HostRequest, page: Page, needs: LinkNeeds, tool: UserAgent | None
    ) -> _LinkedPage:
        """Render a page, with placeholders for a `tool`. The request only goes into errors."""
        urls, facts = self._links(request, page.content.project, needs)
        if tool is None or needs.public is None:
            return _LinkedPage(render(page.content.project, urls), facts)
        # uv accepts only links below the `artifact-base-url` that `dpip setup` has written.
        folder = f"{needs.prefix}{needs.public.files}/packages/"
        return _LinkedPage(render_with_placeholders(page, tool, urls, folder), facts)

    def _find(self, request: HostRequest, name: str) -> FileRecord | None:
        """Return the record of the node's own index that answers the request for a file.

        The candidates are the files of that name. One with the requested URL or a locked hash is
        always right. Any other is taken only where the URL cannot mean a file of another index.
        """
        if self._index.is_private(name) and not self.is_reader:
            return None
        location = request.location.removesuffix(METADATA_SUFFIX)
        filename = location.rpartition("/")[2]
        # Of a private name, only the private page counts, not one from before.
        named = self._catalog.files_named(name, filename, listed=self._index.is_private(name))
        if request.fallback is not None:
            named = [one for one in named if (one.filename, one.sha256) in request.fallback]
        if FOLLOWED_FILES in location:
            return next((one for one in named if f"{FOLLOWED_FILES}{one.key}/" in location), None)
        if self._index.has_snapshots():
            # A snapshot and the index may have different files under one name.
            for record in named:
                if record.key in request.locked.hashes:
                    return record
        same = [record for record in named if decoded_location(record.url) == location]
        if same:
            return same[0]
        is_name_enough = (
            # A lock file has the public URL, and upstream is a mirror with URLs of its own.
            self._defaults.is_at_public_index(location)
            # Snapshots answer for the host, and `named` has only their files.
            or request.fallback is not None
            # Without a proxy, as for plain uv, the request cannot be left to the host.
            or (not request.may_ask_host and self._is_own_to_answer(location, name))
            # A private name has one source, whichever host the link names.
            or self._index.is_private(name)
        )
        return named[0] if named and is_name_enough else None

    def _is_own_to_answer(self, location: str, name: str) -> bool:
        """Return whether a location is on a host of upstream, or the project is closed."""
        defaults = self._defaults
        is_upstreams = defaults.is_at_own_index(location) or defaults.roots_with_files_at(location)
        return bool(is_upstreams) or self._index.is_closed(name)

    def _pass_on(self, request: HostRequest, name: str) -> None:
        """Let the host answer a request for a public project, if that breaks no rule."""
        index = self._index
        if index.upstream.is_offline or not (self.is_reader and request.may_ask_host):
            return
        # A rule that hides a file also holds for its host.
        if self._rules.has_any or any(layer.hides_files for layer in index.layers):
            return
        if not (index.is_private(name) or index.is_closed(name)):
            raise NotForPackages(f"this node has no such file of {name}")

    async def _metadata(self, key: str, filename: str) -> bytes:
        """Return the metadata of a file that the callers may have."""
        if self.is_reader and key not in self._index.private_files.owner_files:
            return await self._files.metadata_files.any_metadata(key, filename)
        await self._access.require_visible(key, filename, is_reader=self.is_reader)
        return (await self._files.metadata(key, filename)).body

    async def _load_hosts(self, request: HostRequest, page: Page) -> None:
        """Load what `_link_needs` must know about the hosts. That may wait, so hold no turn."""
        is_private = self.is_reader and self._index.is_private(page.name)
        # Plain uv may be the first to ask: no command has had the hosts described.
        if is_private or (request.agent.uses_proxy_indexes and self._defaults.public is None):
            await self._defaults.load()

    def _link_needs(self, request: HostRequest, page: Page) -> LinkNeeds:
        """Return what the client needs of the links on a page, and what it may see."""
        name, uploads, tokens = page.name, None, None
        if self.has_uploads_for(request.http, request.location, name):
            uploads = frozenset(self._catalog.file_urls(uploads_of(name)).values())
        if not request.may_see_tokens and (record := self._catalog.page_record(name)):
            tokens = IndexTokens.of(record.origin or self._defaults.roots[0])
        # Anybody but a reader has got the page of a decoy for a private name.
        is_private = self.is_reader and self._index.is_private(name)
        needs = request.link_needs(page, self._defaults)
        return needs._replace(is_private=is_private, uploads=uploads, tokens=tokens)

    def _links(self, request: HostRequest, project: Project, needs: LinkNeeds) -> Links:
        """Return the links for a page. Blocks. Raises NotOnThisIndex."""
        if (links := choose_links(needs, project)) is None:
            raise request.private_name_error(project.name, self._defaults)
        return links

    def _check_links(self, request: HostRequest, name: str, facts: LinkFacts) -> None:
        """Raise NoPublicUrls or NotForPackages if a client would lock links that it must not."""
        if facts.has_only_mirror_urls and request.agent.needs_files:
            # uv would refuse them without saying why, and shows only the message. They cannot be
            # replaced as for installs: uv would write URLs that do not exist into its lock.
            raise NoPublicUrls(
                f"dpip cannot give uv the public URLs of {name}, because the node's upstream has"
                f" other paths; {NoPublicUrls.default_hint}"
            )
        may_get_any_source = request.is_own_command or request.agent.keeps_no_lock_file
        are_wrong_for_lock = facts.has_other_urls and not may_get_any_source
        # Links to the chosen index are a lesser harm than a stranger's project of the same name.
        if are_wrong_for_lock and not self._defaults.keeps_tools_from_public_index():
            self._pass_on(request, name)


def _with_only(project: Project, files: FallbackFiles) -> Project:
    return with_files(project, (f for f in project.files if (f.filename, f.sha256) in files))
