"""The policy of a node: who may get what, under access control, blocks and the cooldown.

No handler decides this by itself. Each route names an `Access` rule, and its handler is built
over a `View`: the pages and blocks that one kind of caller may have. There is one for
readers of private packages, one for the other clients on this machine, and one for strangers. None
has what the guard withholds. Packages, KOI-net and IPFS are closed to strangers until the owner
opens them (`public_services.py`).
If upstream needs credentials, only readers get a package even then (`cache/sharing.py`).

A request passes these steps in order, as far as they apply to its rule:

1. `with_valid_credentials`: credentials that are sent must be valid.
2. `protect_route`: a stranger needs the route's service to be open. Any local client learns that a
   file which it names is blocked.
3. `protect`: the node must admit the caller to its packages, and must have all its rules.
4. `_under_rule`: the route's own rule, which ends in the handler for the caller's view.
"""

from __future__ import annotations

import contextlib
import enum
import logging
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, Any

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import client_address, header, note_reader
from dpip.base.handlers.responses import checked_throughout
from dpip.base.http.async_transport import is_for_stranger
from dpip.ipc.relay_protocol import HAS_TEAM_RULES
from dpip.node.access.private_packages import (
    LocalPages,
    PublicPages,
    token_required,
    without_sharing,
)
from dpip.node.access.public_services import PublicService
from dpip.node.access.refusal_log import RefusalLog
from dpip.node.access.sessions import has_token, is_admin
from dpip.simple.names import project_from_filename
from dpip.simple.page import PageRequest
from dpip.simple.repository import CredentialsRequired, FileNotFound, InvalidCredentials
from dpip.simple.server import RequestedFile
from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.base.handlers.responses import Handler
    from dpip.ipc.owner import Owner
    from dpip.ipfs import Blockstore
    from dpip.node.access.private_packages import PackageAccess
    from dpip.node.index.pages import Pages
    from dpip.node.interfaces.rules import ReleaseRules
    from dpip.simple.page import PageSource
    from dpip.simple.server import FileHandler

    Endpoint = Callable[..., Awaitable[Response]]
    """A handler that takes arguments after the request: what the path says, such as a name."""

log = logging.getLogger(__name__)
_NEW_TOKEN_HINT = "ask for a new token, which `dpip private token add NAME` prints on the server"
_LOGGED_CHANGES = {"legacy": "an upload", "yank": "a yank"}
"""By the first part of the path."""


class Access(enum.Enum):
    """The access rule of a route."""

    ANYONE = "it shows no package"
    OWN_CREDENTIALS = (
        "it has its own credentials: upload tokens, signatures, proofs or the web session"
    )
    PROJECTS = "private projects exist only for readers"
    FILE_FACTS = "as PROJECTS, and a private file exists only for readers"
    FILES = "as FILE_FACTS, and a blocked file is refused"
    BLOCKS = "blocks of private files exist only for readers, those of blocked files for nobody"
    ADMIN = "only for commands of the owner, with the token for this process"


_PACKAGES = frozenset({Access.PROJECTS, Access.FILE_FACTS, Access.FILES})
_CONTENT = frozenset({Access.PROJECTS, Access.FILE_FACTS, Access.FILES, Access.BLOCKS})
_NEEDS_CREDENTIALS = "the packages of this node need credentials"


@dataclass(frozen=True, slots=True, eq=False)
class View:
    """What one kind of caller may have."""

    is_reader: bool
    pages: PageSource
    blocks: Blockstore


@dataclass(frozen=True, slots=True)
class Route:
    """A path, the methods that it takes, its access rule, and what builds its handler for a view.

    The handler gets the parameters of the path as arguments. `{name}` matches one segment, and
    `{name:rest}` all that follows. Under the rules FILES and FILE_FACTS, the parameters must be
    `key` and `filename`, and the handler gets the `RequestedFile` that the rule has checked.
    """

    path: str
    methods: Sequence[str] | None
    """None if the handler decides."""
    access: Access
    build: Callable[[View], Endpoint]
    refuses_credentials: bool = False
    """The handler itself answers invalid credentials. The path must have no parameters."""
    service: Callable[[Request], PublicService | None] = lambda _: None
    """Returns the service that must be open for a stranger to make a request, if there is one."""

    @property
    def first_segment(self) -> str:
        """The name of the route in metrics."""
        return self.path.partition("{")[0].split("/")[1]


class Policy:
    """Applies access rules.

    `require_open` raises a DpipError unless strangers may use a service, and `require_rules` is
    `RuleChecks.require`. `node/extensions.py` explains the others.
    """

    def __init__(
        self,
        access: PackageAccess,
        owner: Owner,
        pages: Pages,
        *,
        rules: ReleaseRules,
        require_open: Callable[[PublicService], None],
        require_rules: Callable[..., Awaitable[None]],
        blockstore_wrappers: Sequence[Callable[[Blockstore], Blockstore]] = (),
    ) -> None:
        self._refusals = RefusalLog()
        self._require_rules = require_rules
        self._require_open = require_open
        self._access = access
        self._pages = pages
        self._rules = rules
        self._is_admin = partial(is_admin, owner)
        self.is_owner = partial(has_token, owner)

        # Only for readers: nobody has decided that what another store holds is public.
        reader_blocks: Blockstore = access.reader_blocks
        for with_remote in blockstore_wrappers:
            reader_blocks = with_remote(reader_blocks)
        self._has_remote_blocks = bool(blockstore_wrappers)

        self.readers = View(True, pages, rules.guard_blocks(reader_blocks))
        public_pages = PublicPages(pages, access.index)
        self.everybody = View(False, public_pages, rules.guard_blocks(access.public_blocks))
        self._local = View(False, LocalPages(pages, access.index), self.everybody.blocks)

    def with_valid_credentials(self, handler: Handler, routes: Sequence[Route] = ()) -> Handler:
        """Answer 401 to a request with credentials that are not valid, whatever it asks for.

        Taken for anonymous, it would get 404 for a private name. uv would then go on to its next
        index, where a stranger may own the name, and pip would not ask its keyring.
        """
        exempt = {
            (m, each.path)
            for each in routes
            if each.refuses_credentials
            for m in each.methods or ()
        }

        async def checked(request: Request) -> Response:
            has_credentials = header(request, b"authorization") is not None
            is_exempt = (request.method, request["path"]) in exempt
            is_admin = has_credentials and self._is_admin(request)
            is_valid = is_admin or await self._access.check_credentials(request)
            if has_credentials and not (is_exempt or is_valid):
                change = _LOGGED_CHANGES.get(request["path"][1:].partition("/")[0])
                if change and request.method == "POST":
                    self._refusals.note(change, client_address(request))
                raise InvalidCredentials(
                    "the credentials are not `__token__` with a valid token of this node;"
                    " it may have expired or been revoked",
                    # To leave the credentials out helps only those who read.
                    hint=_NEW_TOKEN_HINT if request.method == "POST" else None,
                )
            await self._access.recognize_owners_tool(request)
            is_known = is_valid or not self._access.readers.is_stranger(request)
            if is_known:
                note_reader(request)
            is_for_stranger.set(not is_known)
            return await handler(request)

        return checked

    def protect_route(self, route: Route, build: Callable[[View], Endpoint]) -> Endpoint:
        """Return the handler of a route under its access rule, and closed unless it was opened."""
        endpoint = self.protect(route.access, build)

        async def if_open(request: Request, **parameters: str) -> Response:
            service = route.service(request)
            # The request decides, and not the view: a node without private files gives everybody
            # the blocks of the readers' view.
            if service is not None and self._access.readers.is_stranger(request):
                self._require_open(service)
            if route.access is Access.FILES:
                await self._report_block_to_local_client(request, **parameters)
            return await endpoint(request, **parameters)

        return if_open

    async def _report_block_to_local_client(
        self, request: Request, key: str, filename: str
    ) -> None:
        """Raise the error of a block, without its reason, for a local client that gets no file.

        A packed program has its wheels, but no token. It asks the node about each, and takes any
        other answer for "not blocked".
        """
        access = self._access
        if access.readers.is_allowed(request) or not access.readers.is_local(request):
            return
        if access.is_admitted(request) and access.is_public_file(key):
            return  # The guard answers, with the reason.
        await self._require_rules()
        archive_name = RequestedFile.of(request, key, filename).archive_name
        try:
            await self._rules.check_file(key, archive_name)
        except DpipError as error:
            message = f"{archive_name[:200]} is blocked; the node's owner can see why with"
            raise type(error)(f"{message} `dpip rules`") from None

    def protect(self, access: Access, build: Callable[[View], Endpoint]) -> Endpoint:
        """Return a handler under an access rule. `build` is called for each view."""
        endpoint = self._under_rule(access, build)

        async def protected(request: Request, *args: Any, **parameters: str) -> Response:
            # The gateway is open to this machine, but has the same files.
            if access in _PACKAGES or (
                access in _CONTENT and self._access.readers.is_local(request)
            ):
                self._require_open_packages(request)
            if access in _CONTENT:
                has_rules = header(request, HAS_TEAM_RULES.encode()) is not None
                is_for_member = has_rules and self._access.readers.is_allowed(request)
                await self._require_rules(is_for_member=is_for_member)
                # The rules that have just come may have the first private name.
                await self._access.recognize_owners_tool(request)
            answer = partial(endpoint, request, *args, **parameters)
            return await (self._if_admitted(request, answer) if access in _CONTENT else answer())

        return protected

    def _require_open_packages(self, request: Request) -> None:
        """Refuse a stranger on a closed node, before anything has looked at what it asks for."""
        if self._access.is_admitted(request):
            return
        is_local = self._access.readers.is_local(request)
        if is_local or self._access.index.is_restricted():
            # To open the service would not help, so this error does not suggest it.
            raise self._needs_credentials(request)
        self._require_open(PublicService.PUBLIC_PACKAGES)

    def _needs_credentials(self, request: Request) -> CredentialsRequired:
        if self._access.readers.is_local(request):
            return token_required(_NEEDS_CREDENTIALS)
        return CredentialsRequired(_NEEDS_CREDENTIALS)

    def _under_rule(self, access: Access, build: Callable[[View], Endpoint]) -> Endpoint:
        full, public = build(self.readers), build(self.everybody)
        local = build(self._local) if access is Access.PROJECTS else public
        readers = self._access.readers

        async def by_caller(request: Request, *args: Any, **parameters: str) -> Response:
            if readers.is_allowed_by_address(request):
                return await full(request, *args, **parameters)
            if readers.is_allowed_by_credential(request):
                return without_sharing(await full(request, *args, **parameters))
            endpoint = local if readers.is_local(request) else public
            return await endpoint(request, *args, **parameters)

        async def for_admin(request: Request, **parameters: str) -> Response:
            if not self._is_admin(request):
                raise nothing_at(request)
            return await full(request, **parameters)

        match access:
            case Access.ANYONE | Access.OWN_CREDENTIALS:
                return public
            case Access.PROJECTS:
                return by_caller
            case Access.FILE_FACTS:
                return partial(self._access.file, by_caller)
            case Access.FILES:
                guarded = self._rules.guard_files(OWN_INDEX, by_caller)
                return partial(self._access.file, partial(self._after_quarantine_check, guarded))
            case Access.BLOCKS:
                blocks = partial(
                    self._access.blocks, full, public, has_remote=self._has_remote_blocks
                )
                return self._rules.guard_gateway(blocks)
            case Access.ADMIN:
                return for_admin

    async def _after_quarantine_check(
        self, serve: FileHandler, request: Request, file: RequestedFile
    ) -> Response:
        """Have `serve` send a file. If it is or may be in quarantine, update its page first."""
        # Only the project's own page shows that its quarantine has ended, or that a file which an
        # extra index has put in quarantine is also upstream's.
        name = project_from_filename(file.archive_name) or ""
        if self._rules.has_quarantine(name) and not (
            file.only_stored or self._access.index.is_private(name)
        ):
            with contextlib.suppress(DpipError):
                await self._pages.update(PageRequest(name))
        if not file.only_stored:
            await self._pages.confirm_if_young(
                name, file.archive_name, is_metadata=file.is_metadata
            )
        return await serve(request, file)

    async def _if_admitted(
        self, request: Request, answer: Callable[[], Awaitable[Response]]
    ) -> Response:
        """Raise CredentialsRequired if upstream needs credentials and the caller is no reader.

        Tools then ask their keyring or stop. After a 404 they would go on to another index.
        """
        readers, is_restricted = self._access.readers, self._access.index.is_restricted

        async def require_admission() -> None:
            if is_restricted():
                await self._access.recognize_owners_tool(request)
                if not readers.is_allowed(request):
                    raise self._needs_credentials(request)

        if readers.is_allowed_by_address(request):
            return await answer()
        if is_restricted():
            await require_admission()
            return without_sharing(await answer())
        # This very request may make the node find credentials in the keyring.
        return await checked_throughout(answer(), require_admission)


def nothing_at(request: Request) -> FileNotFound:
    """Return the error for a path that does not exist, or that must look so to the caller."""
    return FileNotFound(f"there is nothing at {request['path'][:200]!r}")
