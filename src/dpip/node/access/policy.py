"""The policy of a node: who may get what, under access control, blocks and the cooldown.

No application decides this by itself. Each route names an `Access` rule, and its application is
built over a `View`: the pages, files and blocks that one kind of caller may have. There are two,
for readers of private packages and for everybody else. Neither has what the guard withholds.
If upstream needs a login, everybody else gets no package at all (`index/sharing.py`).
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from dpip.guard.serving import GuardedBlockstore, GuardedFiles
from dpip.node.access.private_packages import ProjectAccessControl, PublicPages, without_sharing
from dpip.node.access.sessions import has_token, is_admin
from dpip.node.http.mounts import LazyApplication
from dpip.simple.repository import FileNotFound, InvalidLogin, LoginRequired
from dpip.simple.server.asgi import header, send_error
from dpip.team import protocol as team_protocol

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable

    from dpip.guard.serving import GuardedPages
    from dpip.ipc.owner import Owner
    from dpip.ipfs.blockstore import Blockstore
    from dpip.node.access.private_packages import PackageAccess
    from dpip.node.guarding import Guarding
    from dpip.node.http.mounts import Application
    from dpip.simple.repository import FileSource
    from dpip.simple.server.asgi import Message, Receive, Scope, Send


class Access(enum.Enum):
    """The access rule of a route."""

    ANYONE = "it shows no package"
    OWN_LOGIN = "it has a login of its own: upload tokens, signatures, proofs or the web session"
    PROJECTS = "private projects exist only for readers"
    FILE_FACTS = "as PROJECTS, and a private file in /PATH/KEY/FILENAME exists only for readers"
    FILES = "as FILE_FACTS, and a blocked file is refused"
    BLOCKS = "blocks of private files exist only for readers, those of blocked files for nobody"
    PEERS = "only for requests that a known node has signed"
    ADMIN = "only for commands of the owner, with the token for this process"


_PACKAGES = frozenset({Access.PROJECTS, Access.FILE_FACTS, Access.FILES})
_CONTENT = frozenset({Access.PROJECTS, Access.FILE_FACTS, Access.FILES, Access.BLOCKS})
_NEEDS_LOGIN = "the packages of this node need a login"


@dataclass(frozen=True, slots=True, eq=False)
class View:
    """What one kind of caller may have."""

    is_reader: bool
    pages: GuardedPages | PublicPages
    files: FileSource
    blocks: Blockstore


@dataclass(frozen=True, slots=True)
class Route:
    """The first segment of a path, its access rule, and what builds its application for a view."""

    path: str
    access: Access
    build: Callable[[View], Application]


class Policy:
    """Applies access rules. `with_remote` adds the blocks of an IPFS daemon to a store.

    `require_rules` is awaited before packages are served, on a member of a team.
    """

    def __init__(
        self,
        access: PackageAccess,
        guarding: Guarding,
        owner: Owner,
        files: FileSource,
        with_remote: Callable[[Blockstore], Blockstore],
        *,
        require_rules: Callable[[], Awaitable[None]] | None = None,
    ) -> None:
        self._require_rules = require_rules
        self._access = access
        self._guarding = guarding
        self._callers: dict[Access, Callable[[Scope], bool]] = {
            Access.PEERS: access.is_peer,
            Access.ADMIN: partial(is_admin, owner),
        }
        self.is_owner = partial(has_token, owner)
        self._forget: list[Callable[[], None]] = []

        def guarded(blocks: Blockstore) -> Blockstore:
            return GuardedBlockstore(with_remote(blocks), guarding.content)

        self.readers = View(
            True, guarding.pages, access.reader_files(files), guarded(access.reader_blocks)
        )
        self.everybody = View(
            False,
            PublicPages(guarding.pages, access.index.is_private),
            access.public_files(files),
            guarded(access.public_blocks),
        )

    def on_hidden_blocks(self, forget: Callable[[], None]) -> None:
        """Have a cache cleared whenever blocks become private or are blocked."""
        self._forget.append(forget)

    def with_valid_logins(self, application: Application) -> Application:
        """Answer 401 to a request with a login that is not valid, whatever it asks for.

        Taken for anonymous, it would get 404 for a private name. uv would then go on to its next
        index, where a stranger may own the name, and pip would not ask its keyring.
        """
        readers, is_admin = self._access.readers, self._callers[Access.ADMIN]

        async def checked(scope: Scope, receive: Receive, send: Send) -> None:
            has_login = header(scope, b"authorization") is not None
            # Members believe only what the team's node has signed, so that route refuses by itself.
            is_of_member = (scope["method"], scope["path"]) == ("POST", team_protocol.PATH)
            if has_login and not (
                is_of_member or is_admin(scope) or readers.has_valid_token(scope)
            ):
                raise InvalidLogin("the login is not `__token__` with a valid token of this node")
            await application(scope, receive, send)

        return checked

    def protect(self, access: Access, build: Callable[[View], Application]) -> Application:
        """Return the application of a route under its rule. It is built at its first request."""
        application = self._protect(access, build)
        if access in _CONTENT:
            application = self._for_admitted(application)
        if self._require_rules is None or access not in _PACKAGES:
            return application
        return _after(self._require_rules, application)

    def _protect(self, access: Access, build: Callable[[View], Application]) -> Application:
        full = LazyApplication(partial(build, self.readers))
        public = LazyApplication(partial(build, self.everybody))
        by_caller = ProjectAccessControl(self._access.readers, full=full, public=public)
        match access:
            case Access.ANYONE | Access.OWN_LOGIN:
                return public
            case Access.PROJECTS:
                return by_caller
            case Access.FILE_FACTS:
                return self._access.files(by_caller)
            case Access.FILES:
                return self._access.files(GuardedFiles(by_caller, self._guarding.guard))
            case Access.BLOCKS:
                blocks = self._access.blocks(full, public, self._clear_caches)
                return self._guarding.content.wrap(blocks, self._clear_caches)
            case Access.PEERS:
                return _only_for(self._callers[access], public)
            case Access.ADMIN:
                return _only_for(self._callers[access], full)

    def _for_admitted(self, application: Application) -> Application:
        """Answer 401 if upstream needs a login and the caller is no reader.

        Tools then ask their keyring or stop. After a 404 they would go on to another index.
        """
        readers, is_restricted = self._access.readers, self._access.index.is_restricted

        async def checked(scope: Scope, receive: Receive, send: Send) -> None:
            if readers.is_allowed_by_address(scope):
                await application(scope, receive, send)
            elif not is_restricted():
                await application(scope, receive, unless_restricted(scope, send))
            elif readers.is_allowed_by_credential(scope):
                await application(scope, receive, without_sharing(send))
            else:
                await send_error(send, LoginRequired(_NEEDS_LOGIN))

        def unless_restricted(scope: Scope, send: Send) -> Send:
            async def sending(message: Message) -> None:
                # This very request may have made the node find a login in the keyring.
                if is_restricted() and not readers.is_allowed_by_credential(scope):
                    raise LoginRequired(_NEEDS_LOGIN)
                await send(message)

            return sending

        return checked

    def _clear_caches(self) -> None:
        for forget in self._forget:
            forget()


def _after(prepare: Callable[[], Awaitable[None]], application: Application) -> Application:
    async def prepared(scope: Scope, receive: Receive, send: Send) -> None:
        await prepare()
        await application(scope, receive, send)

    return prepared


def _only_for(is_allowed: Callable[[Scope], bool], application: Application) -> Application:
    async def checked(scope: Scope, receive: Receive, send: Send) -> None:
        if not is_allowed(scope):
            raise FileNotFound(f"there is nothing at {scope['path'][:200]!r}")
        await application(scope, receive, send)

    return checked
