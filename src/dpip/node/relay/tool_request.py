"""The request of a package tool, which the proxy of a command has sent to the node."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING
from urllib.parse import quote, unquote

from dpip.base.handlers.requests import header
from dpip.base.http.connection_settings import Identity
from dpip.base.http.urls import decoded_location, host_in, origin_of
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION, LOCKED_HASHES
from dpip.simple.client import ACCEPT
from dpip.simple.names import project_from_filename
from dpip.simple.page import Freshness, LockedFiles
from dpip.simple.server import METADATA_SUFFIX, agent_of, freshness_of

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.ipc.relay_protocol import RelayContext
    from dpip.simple.page import PageResponse

_LINK_WITH_CREDENTIALS = re.compile(rb"""(?:^|["'=])https?:\\?/\\?/[^/\s"'<>@]{1,8192}@""")


@dataclass(frozen=True)
class ToolRequest:
    """The request of a tool, as it was going to its host."""

    http: Request
    """The request as the proxy has sent it to the node."""
    context: RelayContext
    page_url: str = ""
    """Set if the node itself needs a page, to find the file of this request."""
    is_from_link_page: bool = False
    """Whether `context.is_direct` is set because a page of `--find-links` has the URL."""

    @cached_property
    def _target(self) -> str:
        # Only the path keeps its quoting. To pip, the host is a folder: it sends `host%3A8080`.
        decoded = self.original_location.partition("/")[2]
        path = self.http.get("raw_path", b"").decode("latin-1").split("/", 3)[-1]
        if unquote(path) != decoded:
            # As for `/upstream%2Fa/b/…`. The download must be of the file that the rules judge.
            path = quote(decoded)
        url = f"{self.context.scheme}://{host_in(self.original_location)}/{path}"
        query = self.http["query_string"].decode("latin-1")
        return f"{url}?{query}" if query else url

    @property
    def url(self) -> str:
        """The URL, quoted as the tool has quoted it."""
        return self.page_url or self._target

    @cached_property
    def original_location(self) -> str:
        """The host and the path that the client has named. The server has decoded the path."""
        return str(self.http["path"].split("/", 2)[2])

    @property
    def location(self) -> str:
        """The host and the decoded path. Compare this, and not `url`: tools quote differently."""
        return self.original_location

    @property
    def filename(self) -> str:
        """The last part of the decoded path."""
        return self.location.rpartition("/")[2]

    @property
    def is_metadata(self) -> bool:
        """Whether the request is for the metadata file of an archive (PEP 658)."""
        return self.location.endswith(METADATA_SUFFIX)

    @property
    def archive_name(self) -> str:
        """The name of the archive that is requested, or whose metadata is."""
        return self.filename.removesuffix(METADATA_SUFFIX)

    @property
    def archive_url(self) -> str:
        """The URL of that archive."""
        return self.url.removesuffix(METADATA_SUFFIX)

    @cached_property
    def project(self) -> str:
        """The normalized project of that archive; empty if the name is not that of a release."""
        return project_from_filename(self.archive_name) or ""

    def is_for(self, link: str) -> bool:
        """Return whether a link on a page leads to the requested archive.

        Its query does not count: that may be a signature, which differs on each page.
        """
        if not link.startswith(("http://", "https://")):
            return False
        path = self.location.removesuffix(METADATA_SUFFIX).partition("/")[2]
        try:
            return (
                origin_of(link) == origin_of(self.url)
                and decoded_location(link).partition("/")[2] == path
            )
        except ValueError:
            return False  # its port is invalid

    @property
    def accept(self) -> str:
        """The Accept header."""
        return ACCEPT if self.page_url else header(self.http, b"accept") or "*/*"

    @property
    def accepts_json(self) -> bool:
        """Whether the tool reads pages as JSON (PEP 691)."""
        return "+json" in self.accept

    @property
    def accepts_pages(self) -> bool:
        """Whether the tool names a media type of index pages."""
        return self.accepts_json or "html" in self.accept

    @cached_property
    def wants_stored(self) -> bool:
        """Whether the tool forbids asking the host, as `dpip resolve --offline` does."""
        return freshness_of(self.http) is Freshness.STORED

    @cached_property
    def locked(self) -> LockedFiles:
        """The hashes that the command allows for the project of a page, or for a file."""
        hashes = re.findall("[0-9a-f]{64}", header(self.http, LOCKED_HASHES.encode()) or "")
        return LockedFiles(frozenset(hashes), self.context.are_hashes_public)

    @cached_property
    def authorization(self) -> str | None:
        """The credentials of the tool. They are meant for one host only."""
        return self._for_host(INDEX_AUTHORIZATION.encode())

    @cached_property
    def cookie(self) -> str | None:
        """The cookies of the tool, which the host has set."""
        return self._for_host(b"cookie")

    def _for_host(self, name: bytes) -> str | None:
        return header(self.http, name) if origin_of(self.url) == origin_of(self._target) else None

    def has_password_in(self, response: PageResponse) -> bool:
        """Return whether the response to an authenticated request has links with credentials."""
        if not self.authorization:
            return False
        texts = response.body, response.headers.get("location", "").encode()
        return any(map(_LINK_WITH_CREDENTIALS.search, texts))

    @property
    def has_credentials(self) -> bool:
        """Whether the tool authenticates, with an Authorization header or a client certificate."""
        return bool(self.authorization or self.context.connection.client_certificate)

    @cached_property
    def verify_tls(self) -> bool:
        """False if the tool accepts any TLS certificate of the host."""
        return self.identity(self.url).verify_tls

    @property
    def would_cache_pages(self) -> bool:
        """Whether the tool would keep the pages of this host in its own cache, without dpip."""
        if self.url.startswith("https://") or not agent_of(self.http).caches_only_https:
            return True
        return self.context.connection.is_trusted(self.url)

    def identity(self, url: str) -> Identity:
        """Return as whom the tool connects to an index."""
        return Identity.of(self.authorization, self.context.connection, url)

    def for_page(self, url: str) -> ToolRequest:
        """Return the request for a page that the tool would make."""
        return replace(self, page_url=url)
