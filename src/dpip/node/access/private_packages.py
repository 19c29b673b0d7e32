"""Access control for private packages: pages, files and blocks.

`cache/files/restricted_files.py` knows which files are private, and `access_control.py` who is a
reader. A request for a public file costs one lookup in a set; the caller matters only for private
ones. Blocks are served by two handlers: one with all blocks for readers, one without
private ones for everybody else. A node uses only the first if the two have the same blocks.
"""

from __future__ import annotations

import asyncio
import contextlib
import json
from dataclasses import replace
from typing import TYPE_CHECKING

from msgspec import structs
from starlette.responses import Response

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import (
    CLIENT_LABEL,
    CONNECTION_NOTES,
    CROSS_SITE,
    IS_PIPELINE,
    client_address,
    header,
)
from dpip.base.system.sockets import is_other_user, is_own_user
from dpip.cache.exits import Recipient, may_leave
from dpip.cache.files.restricted_files import PublicBlocks, PublicCopies, ReaderBlocks
from dpip.ipc.relay_protocol import PUBLIC_ONLY
from dpip.ipfs import CID, RAW, inline
from dpip.ipfs.errors import InvalidCid
from dpip.node.access.access_control import OWNERS_ACCOUNT, Readers
from dpip.node.access.decoys import decoy_for, renamed_page, renaming_errors
from dpip.node.access.public_services import PublicService
from dpip.node.access.sessions import (
    drop_session_of_other_user,
    has_owner_session,
    has_token,
    is_admin,
    member_of_session,
)
from dpip.node.access.tokens import NodeTokens, TokenSource
from dpip.simple.page import StepReason
from dpip.simple.repository import CredentialsRequired, FileNotFound
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.simple.server import RequestedFile
from dpip.simple.upload import token_digest, token_from_header
from dpip.store.state.shared_database import DatabaseUnavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Sequence

    from starlette.requests import Request

    from dpip.base.handlers.responses import Handler
    from dpip.ipc.owner import Owner
    from dpip.node.index.index import Index
    from dpip.settings import Settings
    from dpip.simple.model import Project, ProjectEntry
    from dpip.simple.page import Page, PageRequest, PageSource
    from dpip.simple.server import FileHandler
    from dpip.store.stores import Stores


class PackageAccess:
    """The access rules of one node."""

    def __init__(
        self,
        settings: Settings,
        stored: Stores,
        index: Index,
        *,
        owner: Owner,
        tokens: Sequence[TokenSource],
    ) -> None:
        """Raises UsageError for an invalid network in `private_readers`."""
        self.index = index
        self.public_services = settings.public_services
        """The setting of that name, which can change while the node runs."""
        self.tokens = NodeTokens(tokens)
        """The valid tokens besides the owner's."""
        self.readers = Readers(settings.private_readers, self._is_token, self._has_session)
        self._private_files = private_files = index.private_files
        self._copies = PublicCopies(private_files, index.files_of, settings)
        self.public_blocks = PublicBlocks(stored.contents, private_files)
        self.reader_blocks = ReaderBlocks(stored.contents, private_files)
        self._owner = owner
        self._setup_record = stored.home.setup_record
        self._checking_blocks = asyncio.Lock()
        """Keeps all requests for blocks together to one thread of the pool that pages need."""

    def _is_token(self, secret: str) -> bool:
        return self._owner.may_read(secret) or self.tokens.grant(secret) is not None

    def _has_session(self, request: Request) -> bool:
        member = member_of_session(self._owner, request)
        return has_owner_session(self._owner, request) or bool(
            member and self.tokens.permissions(member)
        )

    async def check_credentials(self, request: Request) -> bool:
        """Note the name of a request's token or session; return whether it has a valid token.

        This comes before any other question about the request. Raises the errors of `State`.
        """
        await drop_session_of_other_user(self._owner, request)
        secret = token_from_header(header(request, b"authorization") or "")
        if secret and self._owner.may_read(secret):
            return True
        permissions = None
        if secret:
            permissions = await self.tokens.check(token_digest(secret), secret)
        elif member := member_of_session(self._owner, request):
            # A cookie that cannot be checked must not keep a visitor from the public pages.
            with contextlib.suppress(DatabaseUnavailable):
                permissions = await self.tokens.check(member)
        if permissions is None:
            return False
        # Each job may have another address and branch, and would add a record for each file.
        label = permissions.pipeline or f"{permissions.owner} at {client_address(request)}"
        request.scope[CLIENT_LABEL] = label
        request.scope[IS_PIPELINE] = bool(permissions.pipeline)
        return secret is not None

    async def recognize_owners_tool(self, request: Request) -> None:
        """Make a reader of the owner's pip or uv, if `dpip setup` has given them no token."""
        if not self.readers.is_local(request) or self.readers.is_allowed(request):
            return
        # To find the socket is slow, and would mostly change nothing.
        is_public = self.index.routes().sources == {DEFAULT_SOURCE}
        if not self.index.is_restricted() and is_public and "/private/" not in request["path"]:
            return
        # Not by the client's address, which another account may have a moment later.
        notes = request.get(CONNECTION_NOTES, {})
        if OWNERS_ACCOUNT not in notes:
            notes[OWNERS_ACCOUNT] = await asyncio.to_thread(self._is_owners_tool, request)
        if notes[OWNERS_ACCOUNT]:
            request.scope[OWNERS_ACCOUNT] = True

    def _is_owners_tool(self, request: Request) -> bool:
        try:
            record = json.loads(self._setup_record.read_bytes())
        except (OSError, ValueError):
            return False
        if not record.get("files") or record.get("needs_token"):
            return False
        ends = request["client"], request["server"]
        # `dpip setup --global` can write no token, even where the system names no user.
        return is_own_user(*ends) if record.get("can_tell_users") else not is_other_user(*ends)

    async def has_valid_token(self, request: Request) -> bool:
        """Return whether a request has a token of any kind. One that cannot be checked is none."""
        if header(request, b"authorization") is None:
            return False
        try:
            return is_admin(self._owner, request) or await self.check_credentials(request)
        except DpipError:
            return False

    def apply_public_services(self, settings: Settings) -> None:
        """Take over a new value of that setting."""
        self.public_services = settings.public_services

    @property
    def serves_strangers(self) -> bool:
        """Whether the owner has opened the public packages, and upstream is not confidential."""
        is_open = PublicService.PUBLIC_PACKAGES in self.public_services
        return is_open and not self.index.is_restricted()

    def is_admitted(self, request: Request) -> bool:
        """Return whether a request may have any package at all."""
        if self.serves_strangers or self.readers.is_allowed(request):
            return True
        return self.readers.is_local(request) and not self.index.is_restricted()

    async def file(self, serve: FileHandler, request: Request, key: str, filename: str) -> Response:
        """Have `serve` send a file. For everybody but readers, private files do not exist."""
        try:
            return await self._file(serve, request, RequestedFile.of(request, key, filename))
        except FileNotFound as error:
            if self.readers.is_allowed(request):
                raise
            # For all missing files, so that it tells nothing. Tools show only the message.
            message = f"{error.message}; private files need `dpip join`, or a token"
            raise type(error)(message, hint=error.hint, **error.context) from None

    async def _file(self, serve: FileHandler, request: Request, file: RequestedFile) -> Response:
        is_cross_site = request.get(CROSS_SITE)
        if self.is_public_file(file.key):
            if is_cross_site:
                # Otherwise a web page could make the node download gigabytes.
                file = replace(file, only_stored=True)
            return await serve(request, file)
        if await self._may_read(request, file):
            return without_sharing(await serve(request, file))
        if file.only_stored:
            return Response(None, 504)
        if not is_cross_site and await self._copies.is_public(file.key):
            return await serve(request, file)
        # As for an unknown hash, the page of the file's name is looked up. A stranger could tell
        # later that it was not, from the time of a request for that page.
        decoy = replace(file, key=decoy_for(file.key), only_stored=bool(is_cross_site))
        with renaming_errors(decoy.key, file.key):
            return await serve(request, decoy)

    def is_public_file(self, key: str) -> bool:
        """Return whether every admitted client may have the file with this key."""
        return self._may_have(Recipient.STRANGER, key)

    def _may_have(self, recipient: Recipient, key: str) -> bool:
        # `Policy` has applied the restriction of upstream already, which is answered with a 401.
        return may_leave(recipient, self._private_files.restrictions(key))

    async def _may_read(self, request: Request, file: RequestedFile) -> bool:
        if not self.readers.is_allowed(request) or header(request, PUBLIC_ONLY.encode()):
            return False
        recipient = Recipient.OWNER if has_token(self._owner, request) else Recipient.READER
        if self._may_have(recipient, file.key):
            return True
        return not file.only_stored and await self._copies.release(file.key)

    async def require_visible(self, key: str, filename: str, *, is_reader: bool) -> None:
        """Raise FileNotFound for a file that is not for all readers, or else not for everybody."""
        recipient = Recipient.READER if is_reader else Recipient.STRANGER
        has_copy = self._copies.release if is_reader else self._copies.is_public
        if not (self._may_have(recipient, key) or await has_copy(key)):
            raise FileNotFound(f"no page lists a file {filename!r} with that hash")

    async def blocks(
        self, full: Handler, public: Handler, request: Request, *, has_remote: bool
    ) -> Response:
        """Serve readers by a handler over all blocks, others by one over the public blocks.

        `has_remote` says that `full` also reads from another store, such as an IPFS daemon.
        """
        if not (self._private_files or has_remote):
            return await full(request)
        async with self._checking_blocks:
            await asyncio.to_thread(self._private_files.scan_blocks)
        if not self.readers.is_allowed(request) or header(request, PUBLIC_ONLY.encode()):
            return await public(request)
        async with self._checking_blocks:
            is_public = await asyncio.to_thread(self._leads_to_public, request["path"])
        response = await full(request)
        return response if is_public else without_sharing(response)

    def _leads_to_public(self, path: str) -> bool:
        """Return whether a path starts at a public block, an IPNS name or nothing that exists."""
        _, kind, root, *_ = (*path.split("/", 3), "", "")
        if kind != "ipfs":
            return True
        try:
            cid = CID.parse(root)
        except InvalidCid:
            return True
        # An identity CID holds its content. With another codec that could link to private blocks.
        is_whole = cid.codec == RAW and inline(cid) is not None
        return is_whole or self.public_blocks.has(cid)


# Access to private projects: readers see them, for everybody else they do not exist.
#
# `access_control.py` decides who is a reader. Others must not find out private names by guessing,
# neither by the text of an error nor by the time that it takes: see `decoys.py`.


def _without_provenance(project: Project) -> Project:
    files = (structs.replace(file, provenance=None) for file in project.files)
    return replace(project, files=tuple(files))


class PublicPages:
    """A PageSource without the private projects."""

    def __init__(self, pages: PageSource, index: Index) -> None:
        self._pages = pages
        self._index = index

    def _hidden(self, name: str) -> bool:
        # Not as for a stranger: `Policy` answers the restriction of upstream, with a 401.
        return self._index.refusal(Recipient.CARRIER, project=name) is not None

    async def get(self, request: PageRequest) -> Page:
        """Return a page. A hidden project is answered like an unknown one."""
        name = request.name
        if not self._hidden(name):
            return await self._without_token(request)
        decoy = decoy_for(name)
        with renaming_errors(decoy, name):
            return renamed_page(await self._without_token(replace(request, name=decoy)), name)

    async def _without_token(self, request: PageRequest) -> Page:
        """Return a page without links to provenance, if these may repeat a token of upstream."""
        page = await self._pages.get(request)
        if not self._index.has_token_in_url:
            return page
        why = StepReason("token", "its link to provenance may have upstream's token")
        return page.filtered(_without_provenance, "without provenance", why)

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        """Stream the projects that are not hidden."""
        async for entry in self._pages.projects():
            if not self._hidden(entry.key):
                yield entry


class LocalPages(PublicPages):
    """The same for a client on this machine, which is asked for a token for a private name.

    It may be the owner's own tool, which would take a 404 for a reason to go on to PyPI.
    """

    async def get(self, request: PageRequest) -> Page:
        """Return a page. Raises CredentialsRequired if a reader would get other files."""
        name = request.name
        if self._hidden(name) or self._index.routes().extends(name):
            raise token_required(f"{name} is private")
        return await super().get(request)


def token_required(reason: str) -> CredentialsRequired:
    """Return the error for a client on this machine. Tools show only its message."""
    return CredentialsRequired(
        f"{reason}, and this tool has sent no token: put `dpip run --` before it, or run"
        " `dpip setup`"
    )


def without_sharing(response: Response) -> Response:
    """Forbid shared caches and other web sites to use a response."""
    caching = response.headers.get("cache-control", "no-cache").removeprefix("public, ")
    response.headers["cache-control"] = "private, " + caching.removeprefix("private, ")
    del response.headers["access-control-allow-origin"]
    return response
