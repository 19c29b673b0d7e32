"""The policy of a node: who may get what, under access control, blocks and the cooldown.

No handler decides this by itself. Each route names an `Access` rule, and its handler is built
over a `View`: the pages, files and blocks that one kind of caller may have. There are two, for
readers of private packages and for everybody else. Neither has what the guard withholds.
If upstream needs a login, everybody else gets no package at all (`cache/sharing.py`).
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from functools import cache, partial
from typing import TYPE_CHECKING, Any

from dpip.features.guard.serving import GuardedBlockstore, GuardedFiles
from dpip.features.team import protocol as team_protocol
from dpip.node.access.private_packages import PublicPages, without_sharing
from dpip.node.access.sessions import has_token, is_admin
from dpip.simple.repository import FileNotFound, InvalidLogin, LoginRequired
from dpip.simple.server.requests import header
from dpip.simple.server.responses import checked_throughout

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Sequence

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.client.ipc.owner import Owner
    from dpip.features.guard.service import Guarding
    from dpip.ipfs import Blockstore
    from dpip.node.access.private_packages import PackageAccess
    from dpip.simple.page import PageSource
    from dpip.simple.repository import FileSource
    from dpip.simple.server.responses import Handler

    Endpoint = Callable[..., Awaitable[Response]]
    """A handler that takes arguments after the request: what the path says, such as a name."""


class Access(enum.Enum):
    """The access rule of a route."""

    ANYONE = "it shows no package"
    OWN_LOGIN = "it has a login of its own: upload tokens, signatures, proofs or the web session"
    PROJECTS = "private projects exist only for readers"
    FILE_FACTS = "as PROJECTS, and a private file exists only for readers"
    FILES = "as FILE_FACTS, and a blocked file is refused"
    BLOCKS = "blocks of private files exist only for readers, those of blocked files for nobody"
    ADMIN = "only for commands of the owner, with the token for this process"


_PACKAGES = frozenset({Access.PROJECTS, Access.FILE_FACTS, Access.FILES})
_CONTENT = frozenset({Access.PROJECTS, Access.FILE_FACTS, Access.FILES, Access.BLOCKS})
_NEEDS_LOGIN = "the packages of this node need a login"


@dataclass(frozen=True, slots=True, eq=False)
class View:
    """What one kind of caller may have."""

    is_reader: bool
    pages: PageSource
    files: FileSource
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

    @property
    def first_segment(self) -> str:
        """The name of the route in metrics."""
        return self.path.partition("{")[0].split("/")[1]


class Policy:
    """Applies access rules. `with_remote` adds the blocks of an IPFS daemon to a store.

    `require_rules` is awaited before packages are served, on a member of a team.
    """

    def __init__(
        self,
        access: PackageAccess,
        guarding: Guarding,
        owner: Owner,
        pages: PageSource,
        files: FileSource,
        *,
        with_remote: Callable[[Blockstore], Blockstore],
        require_rules: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._require_rules = require_rules
        self._access = access
        self._guarding = guarding
        self._is_admin = partial(is_admin, owner)
        self.is_owner = partial(has_token, owner)
        self._forget: list[Callable[[], None]] = []

        def guarded(blocks: Blockstore) -> Blockstore:
            return GuardedBlockstore(with_remote(blocks), guarding.content)

        self.readers = View(True, pages, access.reader_files(files), guarded(access.reader_blocks))
        self.everybody = View(
            False,
            PublicPages(pages, access.index.is_private),
            access.public_files(files),
            guarded(access.public_blocks),
        )

    def on_hidden_blocks(self, forget: Callable[[], None]) -> None:
        """Have a cache cleared whenever blocks become private or are blocked."""
        self._forget.append(forget)

    def with_valid_logins(self, handler: Handler) -> Handler:
        """Answer 401 to a request with a login that is not valid, whatever it asks for.

        Taken for anonymous, it would get 404 for a private name. uv would then go on to its next
        index, where a stranger may own the name, and pip would not ask its keyring.
        """
        readers = self._access.readers

        async def checked(request: Request) -> Response:
            has_login = header(request, b"authorization") is not None
            # Members believe only what the team's node has signed, so that route refuses by itself.
            is_of_member = (request.method, request["path"]) == ("POST", team_protocol.PATH)
            if has_login and not (
                is_of_member or self._is_admin(request) or readers.has_valid_token(request)
            ):
                raise InvalidLogin("the login is not `__token__` with a valid token of this node")
            return await handler(request)

        return checked

    def protect(self, access: Access, build: Callable[[View], Endpoint]) -> Endpoint:
        """Return a handler under an access rule. It is built at its first request."""
        endpoint = self._protect(access, build)

        async def protected(request: Request, *args: Any, **parameters: str) -> Response:
            if self._require_rules is not None and access in _PACKAGES:
                await self._require_rules()
            answer = partial(endpoint, request, *args, **parameters)
            return await (self._if_admitted(request, answer) if access in _CONTENT else answer())

        return protected

    def _protect(self, access: Access, build: Callable[[View], Endpoint]) -> Endpoint:
        full, public = _built_later(build, self.readers), _built_later(build, self.everybody)
        readers = self._access.readers

        async def by_caller(request: Request, *args: Any, **parameters: str) -> Response:
            if readers.is_allowed_by_address(request):
                return await full(request, *args, **parameters)
            if readers.is_allowed_by_credential(request):
                return without_sharing(await full(request, *args, **parameters))
            return await public(request, *args, **parameters)

        async def for_admin(request: Request, **parameters: str) -> Response:
            if not self._is_admin(request):
                raise nothing_at(request)
            return await full(request, **parameters)

        match access:
            case Access.ANYONE | Access.OWN_LOGIN:
                return public
            case Access.PROJECTS:
                return by_caller
            case Access.FILE_FACTS:
                return self._access.files(by_caller)
            case Access.FILES:
                return self._access.files(GuardedFiles(by_caller, self._guarding.guard).answer)
            case Access.BLOCKS:
                blocks = self._access.blocks(full, public, self._clear_caches)
                return self._guarding.content.wrap(blocks, self._clear_caches)
            case Access.ADMIN:
                return for_admin

    async def _if_admitted(
        self, request: Request, answer: Callable[[], Awaitable[Response]]
    ) -> Response:
        """Raise LoginRequired if upstream needs a login and the caller is no reader.

        Tools then ask their keyring or stop. After a 404 they would go on to another index.
        """
        readers, is_restricted = self._access.readers, self._access.index.is_restricted

        async def require_admission() -> None:
            if is_restricted() and not readers.is_allowed_by_credential(request):
                raise LoginRequired(_NEEDS_LOGIN)

        if readers.is_allowed_by_address(request):
            return await answer()
        if is_restricted():
            await require_admission()
            return without_sharing(await answer())
        # This very request may make the node find a login in the keyring.
        return await checked_throughout(answer(), require_admission)

    def _clear_caches(self) -> None:
        for forget in self._forget:
            forget()


def nothing_at(request: Request) -> FileNotFound:
    """Return the error for a path that does not exist, or that must look so to the caller."""
    return FileNotFound(f"there is nothing at {request['path'][:200]!r}")


def _built_later(build: Callable[[View], Endpoint], view: View) -> Endpoint:
    """Return a handler that is built at its first request. Most nodes never need some of them."""
    built = cache(partial(build, view))

    async def answer(request: Request, *args: Any, **parameters: str) -> Response:
        return await built()(request, *args, **parameters)

    return answer
