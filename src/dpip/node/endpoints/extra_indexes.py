"""`/extra/<URL in hex>/simple/…` and `…/files/…`: any index, served as the node serves its own.

This is for dpip's own commands, `dpip prefetch` and `dpip resolve`, and only the owner may use it.
"""

from __future__ import annotations

from base64 import b64decode
from functools import partial
from typing import TYPE_CHECKING

from dpip.http.urls import index_root, without_credentials
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION, OTHER_SOURCES
from dpip.node.http.mounts import send_json
from dpip.resolution.closure.protocol import ORIGINS_PATH, Origin
from dpip.resolution.closure.server import ClosureApplication
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.repository import AccessDenied, ProjectNotFound
from dpip.simple.server.asgi import BadRequest, header, send_whole

if TYPE_CHECKING:
    from dpip.node.index import Index
    from dpip.node.indexes import CachedIndexes
    from dpip.simple.server.asgi import Message, Receive, Scope, Send
    from dpip.store.catalog.catalog import Catalog


class ExtraIndexes:
    """The ASGI application. `…/login` hands over Basic credentials, which stay in memory."""

    def __init__(self, index: Index, indexes: CachedIndexes) -> None:
        self._index = index
        self._indexes = indexes

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["path"].startswith(f"{OTHER_SOURCES}/simple/"):
            await self._from_other_source(normalize(scope["path"].split("/")[4]), send)
            return
        try:
            _, _, encoded, path = scope["path"].split("/", 3)
            url = bytes.fromhex(encoded).decode()
            login = (header(scope, INDEX_AUTHORIZATION.encode()) or "").removeprefix("Basic ")
            user, _, password = b64decode(login, validate=True).decode().partition(":")
        except ValueError:
            raise BadRequest("invalid path or login") from None
        if index_root(url) != url:
            raise BadRequest(f"invalid index URL {url[:200]!r}")
        if path == "login":
            (await self._index.client(url).upstream()).log_in(user, password)
            self._index.pages_of_extra(url).forget_failures()
            await send_json(send, 200, {})
            return
        index, scope = self._indexes.get(url), {**scope, "path": f"/{path}"}
        if scope["path"] == ORIGINS_PATH:
            origin = partial(_origin, index.catalog)
            origins = ClosureApplication(pages=index.pages, files=index.files, origin=origin)
            await origins(scope, receive, send)
            return
        name = normalize(path.split("/")[1]) if path.startswith("simple/") else ""
        if name and not await self._index.may_ask(name, url):
            raise ProjectNotFound(f"{name!r} has another source, so it is not requested from {url}")
        await index.application()(scope, receive, _with_refusals(send))

    async def _from_other_source(self, name: str, send: Send) -> None:
        """Lead to the node's own page of a name, unless that is upstream's."""
        # Upstream's package is a stranger's for a command that has another index.
        if not is_valid_name(name) or await self._index.may_ask(name, ""):
            raise ProjectNotFound(f"{name[:200]!r} has no other source")
        headers = [(b"location", f"/simple/{name}/".encode()), (b"content-length", b"0")]
        await send_whole(send, 307, headers)


def _with_refusals(send: Send) -> Send:
    """Return a `send` that passes on a 401 of the index, so that the command asks its keyring."""

    async def sending(message: Message) -> None:
        error = message.get("error")
        is_refused = isinstance(error, AccessDenied) and error.status == 401
        await send({**message, "status": 401} if is_refused else message)

    return sending


def _origin(catalog: Catalog, _scope: Scope, key: str, filename: str) -> Origin | None:
    file = catalog.file(key, filename)
    return None if file is None else Origin(without_credentials(file.url), catalog.index_url)
