"""What a visitor of the node's web page may see."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.secrets.url_secrets import bare_url
from dpip.features.guard.rules import WITHHELD
from dpip.node.access.sessions import is_owner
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
    """

    is_reader: bool
    is_owner: bool
    is_admitted: bool = True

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
    is_reader = core.access.readers.is_allowed(request)
    is_admitted = core.access.is_admitted(request)
    return Visitor(is_reader, is_reader and is_owner(core.owner, request), is_admitted)


def may_describe(index: Index, source: str, key: str) -> bool:
    """Return whether a project of `source` may show what the node has stored under a file key.

    A public index can list the hash of a private file; that must not reveal the file's README.
    """
    files = index.private_files
    return key not in files.owner_files if source != DEFAULT_SOURCE else not files.is_private(key)
