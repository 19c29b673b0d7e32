"""What a visitor of the node's web page may see."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.handlers.requests import client_address
from dpip.base.http.addresses import is_loopback
from dpip.base.secrets.url_secrets import bare_url
from dpip.features.guard.rules import WITHHELD
from dpip.node.access.sessions import is_owner, member_of_session
from dpip.simple.routing import DEFAULT_SOURCE

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.features.guard.rules import NoticeKind
    from dpip.node.core import NodeCore
    from dpip.node.index.index import Index
    from dpip.simple.routing import Routes


class SignInRequired(DpipError):
    """This part of the web page is for the owner and for readers (HTTP 403)."""

    slug = "sign-in-required"
    http_status = 403
    default_hint = (
        "run `dpip team open` on a member of the team, or `dpip node open` on the node's machine;"
        " or sign in as `__token__` with a token"
    )


@dataclass(frozen=True, slots=True)
class Visitor:
    """The permissions of one request.

    Everybody sees whether the node is ready. Readers also see packages, and the node's activity:
    traffic, alarms, peers, members and rules. The owner also sees details of problems. Strangers
    are admitted to the public packages if they may also install them.

    The last three fields grant nothing. They say which commands would work for the visitor: those
    of a member, whose tools `dpip join` has set up, those for the node's own machine, and those
    without a token.
    """

    is_reader: bool
    is_owner: bool
    is_admitted: bool = True
    is_member: bool = False
    is_at_node: bool = False
    needs_token: bool = False

    def may_see(self, routes: Routes, name: str, source: str) -> bool:
        """Return whether a project is visible, given the source of its stored page."""
        # After a change of routes, the stored page is still that of the old, maybe private, source.
        is_public = self.is_admitted and source == DEFAULT_SOURCE
        return source == bare_url(routes.source_of(name)) and (self.is_reader or is_public)

    def may_see_notice(self, kind: NoticeKind) -> bool:
        """Return whether a notice is visible. Why a file is withheld is no secret."""
        return self.is_reader or kind in WITHHELD

    def require_reader(self) -> None:
        """Raise SignInRequired for everybody but readers."""
        if not self.is_reader:
            raise SignInRequired("sign in to see this page")


def identify(core: NodeCore, request: Request) -> Visitor:
    """Return the permissions of a request."""
    access, readers = core.access, core.access.readers
    is_reader, is_local = readers.is_allowed(request), readers.is_local(request)
    owns = is_reader and is_owner(core.owner, request)
    has_joined = is_reader and not owns and member_of_session(core.owner, request) is not None
    is_at_node = is_local and is_loopback(client_address(request)) and not has_joined
    is_open = access.serves_strangers or (is_local and not core.index.is_restricted())
    return Visitor(
        is_reader,
        owns,
        access.is_admitted(request),
        is_member=has_joined or ((owns or is_at_node) and bool(core.settings.team)),
        is_at_node=is_at_node,
        needs_token=not (is_open or readers.is_allowed_by_address(request)),
    )


def may_describe(index: Index, source: str, key: str) -> bool:
    """Return whether a project of `source` may show what the node has stored under a file key.

    A public index can list the hash of a private file; that must not reveal the file's README.
    """
    files = index.private_files
    return key not in files.owner_files if source != DEFAULT_SOURCE else not files.is_private(key)
