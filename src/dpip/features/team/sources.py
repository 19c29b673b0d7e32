"""The team server as a source of pages and files.

The team's names have no other source. For public packages it is only the nearer one: whatever goes
wrong with it, the index itself is asked.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import logging
from dataclasses import replace
from typing import TYPE_CHECKING
from urllib.parse import quote

import msgspec

from dpip.base.errors import DpipError
from dpip.base.http.urls import location_of
from dpip.cache.files.fetchers import FilesByUrl, PlainHttpFiles
from dpip.cache.files.sources import BlobReader, OriginSource
from dpip.features.team.client import InvitationRefused, TeamError
from dpip.features.team.protocol import AskFiles, AskPage, FilesAnswer, PageAnswer
from dpip.features.team.stored_rules import SETTING_LOST, SETTING_LOST_HINT
from dpip.simple.client import Fetched, decoded, metadata_url
from dpip.simple.page import HEADERS
from dpip.simple.repository import (
    FileNotFound,
    NodeRefused,
    ProjectNotFound,
    UpstreamInvalid,
    UpstreamUnavailable,
)
from dpip.store.catalog.file_records import OWN_INDEX, PUBLIC_URLS
from dpip.store.catalog.senders import TEAM_SENDER

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from dpip.cache.files.sources import FileRequest, Sink, StoredCopy
    from dpip.cache.protocols import FileFetcher
    from dpip.features.team.client import TeamClient
    from dpip.simple.client import Range
    from dpip.simple.model import ProjectEntry
    from dpip.simple.page import PageResponse, Validators
    from dpip.store.catalog.file_records import FileRecord

log = logging.getLogger(__name__)

_SERVER_FAILURES = FileNotFound, UpstreamInvalid, UpstreamUnavailable
"""The errors after which upstream is asked for a part of a file."""


class TeamIndex(FilesByUrl):
    """The PageFetcher and FileFetcher of the team's names, and a BlobSource for public files.

    It also has copies of public pages, and of the metadata of public files.
    `is_private` says which projects have another source.
    """

    def __init__(self, client: TeamClient, is_private: Callable[[str], bool]) -> None:
        self._is_private = is_private
        self.client = client
        self.url = client.invitation.index_url
        self._takes_copies = False
        """Whether this node asks the team server for public pages, and so may tell it names."""
        self._has_sent_copy = False
        """Whether the team server has answered with one, which shows that it has the same index."""

    @property
    def replaces_index(self) -> bool:
        """Whether the team server answers for upstream at the moment."""
        return self._has_sent_copy and self.client.is_connected

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Return the page of one of the team's names. Raises TeamError and ProjectNotFound."""
        if not self.client.is_connected:
            raise self.client.why_not()
        answer = await self.client.ask(AskPage(name, etag=known.etag if known else None))
        if not isinstance(answer, PageAnswer):
            raise ProjectNotFound(
                f"{name} is reserved by the team, but its server has no such project"
            )
        if answer.response.status == 304 and known is not None:
            return Fetched(None, known, index_url=self.url)
        # Its links are relative, and only the member knows by which URL it reaches the node.
        # It needs no `sender`: the page is stored under the source "team", and counts only there.
        response = msgspec.structs.replace(answer.response, url=f"{self.url}{name}/", sender="")
        return await decoded(response, name, self.url)

    def check_access(self) -> None:
        """Raise InvitationRefused if the token has expired or was revoked."""
        if isinstance(self.client.problem, InvitationRefused):
            raise self.client.why_not()

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Raise, so that the stored projects are listed."""
        raise UpstreamUnavailable("the projects of the team server are not listed here")

    async def copy_of(self, index: str, name: str, known: Validators | None) -> PageResponse | None:
        """Return the response of a public index for a page, if the team server has it."""
        self._takes_copies = True
        if not self.client.is_connected:
            return None
        sender = TEAM_SENDER + self.client.invitation.key
        # The team server can vouch for its own copy and for the index's page, but not for a peer's.
        etag = known.etag if known and known.sender in {"", sender} else None
        try:
            answer = await self.client.ask(AskPage(name, index, etag))
        except DpipError as error:
            log.info("asking the index for %s: %s", name, error.message)
            return None
        if not isinstance(answer, PageAnswer):
            return None
        copy = answer.response
        if copy.status not in {200, 404} and not (copy.status == 304 and etag):
            return None
        self._has_sent_copy = True
        # A tool takes these for the index's, and would keep them beyond the membership.
        headers = {key: value for key, value in copy.headers.items() if key in HEADERS}
        return msgspec.structs.replace(copy, headers=headers, cookies=(), sender=sender)

    async def stored_files(self, record: FileRecord) -> set[str]:
        """Return the hashes that the team server can send of a project during an outage."""
        if self._takes_copies and self.client.is_connected:
            with contextlib.suppress(DpipError, TimeoutError):
                async with asyncio.timeout(self.client.settings.timeouts.team_response):
                    answer = await self.client.ask(AskFiles(record.project))
                if isinstance(answer, FilesAnswer):
                    return set(answer.hashes)
        return set()

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return the client that has the token. Raises TeamError."""
        del url
        return self.client.files()

    def fetcher_for(self, record: FileRecord, sender: str, origin: FileFetcher) -> FileFetcher:
        """Return who is asked for the metadata, ranges and provenance of a file."""
        is_upstreams = record.index_url == OWN_INDEX and not record.is_from_ipfs
        # After a restart, a tool may still have the page in its cache, and ask only for metadata.
        has_same_index = self._has_sent_copy or sender == TEAM_SENDER + self.client.invitation.key
        if not (has_same_index and is_upstreams and record.sha256):
            return origin
        if self._is_private(record.project) or not self.client.is_connected:
            return origin
        parts = _PartsOfFile(self.client, record, origin)
        return parts if self.url.startswith("https:") else PlainHttpFiles(parts)

    def open(self, request: FileRequest) -> BlobReader | None:
        """Return a reader for a public file whose hash is known, if the node is connected."""
        record, client = request.record, self.client
        if not (request.shareable and record.is_verifiable and client.is_connected):
            return None
        if self._is_private(record.project):
            return None
        path = f"/files/{record.sha256}/{quote(record.filename)}"
        if record.is_known_by_digest:
            # Where plain uv would ask the team server for it.
            path = f"/upstream/{location_of(record.url)}"
        elif record.index_url == PUBLIC_URLS:
            # The team server needs the URL to download the file for all members.
            path = f"/upstream/{location_of(record.url)}?sha256={record.sha256}"
        record = record._replace(url=client.invitation.url + path)
        there = replace(request, record=record, origin=None, origin_error=None)
        return _TeamReader(OriginSource(lambda _: _PublicFiles(client)).open(there))


class InvitationMissing(TeamError, NodeRefused):
    """The home has the rules of a team, but the setting `team` is missing."""

    # It is no outage, in which stored pages are served: a CI job may lack the secret on purpose.
    slug = "invitation-missing"
    default_hint = SETTING_LOST_HINT


class NoInvitation(FilesByUrl):
    """The source of the team's names in a home that has lost the setting `team`. It has nothing."""

    async def fetch(self, name: str, known: Validators | None = None) -> Fetched:
        """Raise InvitationMissing."""
        del known
        raise InvitationMissing(f"{name} is a private name: {SETTING_LOST}")

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Raise, so that the stored projects are listed."""
        raise TeamError(SETTING_LOST, hint=SETTING_LOST_HINT)

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Raise TeamError."""
        del url
        raise TeamError(SETTING_LOST, hint=SETTING_LOST_HINT)


class _PublicFiles(FilesByUrl):
    """Any page or lock file can claim the hash of a private file, which would be public here."""

    def __init__(self, client: TeamClient) -> None:
        self._client = client

    def fetcher_for_url(self, url: str) -> FileFetcher:
        del url
        return self._client.files(public_only=True)


class _PartsOfFile(FilesByUrl):
    """Asks the team server for parts of one file of upstream, and its `origin` if that fails."""

    def __init__(self, client: TeamClient, record: FileRecord, origin: FileFetcher) -> None:
        self._server = _PublicFiles(client)
        self._record = record
        self._origin = origin
        path = f"{record.sha256}/{quote(record.filename)}"
        self._file_url = f"{client.invitation.url}/files/{path}"
        self._provenance_url = f"{client.invitation.url}/integrity/{path}"

    def fetcher_for_url(self, url: str) -> FileFetcher:
        """Return the origin. Downloads reach the team server by `TeamIndex.open`."""
        del url
        return self._origin

    async def read(self, url: str, limit: int) -> bytes:
        """Return the provenance or the metadata of the file."""
        with contextlib.suppress(*_SERVER_FAILURES):
            if url == self._record.provenance:
                return await self._server.read(self._provenance_url, limit)
            body = await self._server.read(metadata_url(self._file_url), limit)
            # uv does not check this hash, and the connection may be plain HTTP.
            expected = self._record.metadata_sha256
            if not expected or hashlib.sha256(body).hexdigest() == expected:
                return body
        return await self._origin.read(url, limit)

    async def read_tail(self, url: str, length: int) -> Range:
        """Return the last bytes of the file."""
        with contextlib.suppress(*_SERVER_FAILURES):
            return await self._server.read_tail(self._file_url, length)
        return await self._origin.read_tail(url, length)

    async def read_range(self, url: str, offset: int, length: int) -> Range:
        """Return a range of the file."""
        with contextlib.suppress(*_SERVER_FAILURES):
            return await self._server.read_range(self._file_url, offset, length)
        return await self._origin.read_range(url, offset, length)


class _TeamReader(BlobReader):
    name = "team"
    is_trusted = False
    """Files are not signed, and the connection may be plain HTTP."""

    def __init__(self, reader: BlobReader) -> None:
        self._reader: BlobReader | None = reader

    async def read(self, sink: Sink, *, last_resort: bool) -> bool | StoredCopy:
        if self._reader is None:
            return False
        try:
            return await self._reader.read(sink, last_resort=last_resort)
        except (FileNotFound, UpstreamInvalid, UpstreamUnavailable) as error:
            log.info("a file does not come from the team server: %s", error.message)
            self._reader = None
            return False

    def reject(self) -> None:
        self._reader = None
