"""HTTP for the web page: paths, headers, templates and server-sent events.

Every page is complete HTML and works without JavaScript. A live page has no second implementation:
`/events/PATH` renders the page at `/PATH` again, with the same permissions, and sends it when it
differs. The script replaces the elements that are marked `data-live`.
"""

from __future__ import annotations

import asyncio
import base64
import gzip
import hashlib
from importlib.resources import files
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

import jinja2

from dpip import __version__
from dpip.errors import DpipError
from dpip.http.urls import without_urls
from dpip.node.access.visitors import SignInRequired
from dpip.node.web.display import FILTERS
from dpip.node.web.views import Views
from dpip.simple.repository import FileNotFound
from dpip.simple.server.asgi import (
    MethodNotAllowed,
    base_path,
    header,
    send_error,
    send_whole,
    status_of,
)

if TYPE_CHECKING:
    from dpip.node.access.visitors import Visitor
    from dpip.node.web.site import WebSite
    from dpip.node.web.views import View
    from dpip.simple.server.asgi import Headers, Receive, Scope, Send

POLICY = (
    "default-src 'none'; script-src '{script}'; style-src '{style}'; img-src 'self';"
    " connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
PROTECTION = [
    (b"x-content-type-options", b"nosniff"),
    # The URL of a page may contain a private name, and READMEs link to other sites.
    (b"referrer-policy", b"no-referrer"),
    (b"cross-origin-resource-policy", b"same-origin"),
]
NO_STORE = (b"cache-control", b"no-store")
STATIC = {"app.js": b"text/javascript", "icon.svg": b"image/svg+xml"}
LIVE_PAGES = frozenset({"", "network", "mirror"})
UPDATE_INTERVAL = 2.0
MAX_STREAMS = 16
"""Event streams for readers; everybody else has as many, and cannot use up those of readers."""


class WebApplication:
    """Answers the requests of browsers."""

    def __init__(self, site: WebSite) -> None:
        self._site = site
        self._views = Views(site)
        self._streams = {True: 0, False: 0}
        folder = files(__package__) / "static"
        self._static = {name: (folder / name).read_bytes() for name in STATIC}
        style = (folder / "app.css").read_text("utf-8")
        self._templates = jinja2.Environment(
            loader=jinja2.PackageLoader(__package__),
            autoescape=True,
            undefined=jinja2.StrictUndefined,
            trim_blocks=True,
            lstrip_blocks=True,
            auto_reload=False,
        )
        # 'self' would also allow scripts under /ipfs, which anybody may have written.
        script_hash = _integrity(self._static["app.js"])
        policy = POLICY.format(script=script_hash, style=_integrity(style.encode())).encode()
        self._headers = [(b"content-security-policy", policy), *PROTECTION]
        self._templates.filters.update(FILTERS, without_urls=without_urls)
        self._templates.globals.update(
            settings=site.settings,
            dpip_version=__version__,
            script_hash=script_hash,
            style=style,
            static_version=hashlib.sha256(b"".join(self._static.values())).hexdigest()[:8],
        )

    async def aclose(self) -> None:
        """Stop the work in the background."""
        await self._views.aclose()

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        """Answer one request."""
        if scope["method"] not in {"GET", "HEAD"}:
            await send_error(send, MethodNotAllowed("the web page is read-only"))
            return
        visitor = self._site.identify(scope)
        status, headers = 200, [NO_STORE]
        path = [part for part in scope["path"].split("/") if part]
        match path:
            case ["static", name] if name in STATIC:
                caching = [(b"cache-control", b"max-age=86400")]
                await self._send(scope, send, 200, caching, self._static[name], kind=STATIC[name])
                return
            case ["uv.toml"]:
                body = await self._views.uv_file(self._own_url(scope))
                await self._send(scope, send, 200, headers, body, kind=b"text/plain")
                return
            case ["sign-in"] if visitor.is_reader:
                await self._send(scope, send, 303, [NO_STORE, (b"location", b"/")], b"")
                return
        is_stream = path[:1] == ["events"] and "".join(path[1:2]) in LIVE_PAGES
        try:
            html = await self._page(scope, visitor, path[1:] if is_stream else path)
        except DpipError as error:
            status = 403 if isinstance(error, SignInRequired) else status_of(error)
            if status >= 500:
                raise
            if path == ["sign-in"]:
                status = 401
                headers.append((b"www-authenticate", b'Basic realm="dpip"'))
            html = await self._render(scope, visitor, ("error", {"error": error, "status": status}))
        if is_stream and status == 200 and scope["method"] == "GET":
            await self._stream(scope, receive, send, path[1:], html)
        else:
            await self._send(scope, send, status, headers, html.encode())

    async def _page(self, scope: Scope, visitor: Visitor, path: list[str]) -> str:
        views = self._views
        query = dict(parse_qsl(scope["query_string"].decode("latin-1")))
        match path:
            case []:
                view = await views.overview(visitor, self._own_url(scope))
            case ["search"]:
                view = await views.search(visitor, query.get("q", ""), query.get("page", ""))
            case ["project", name, *version] if len(version) <= 1:
                view = await views.project(visitor, self._own_url(scope), name, *version)
            case ["network", *peer] if len(peer) <= 1:
                view = await views.network(visitor, *peer)
            case ["mirror"]:
                view = await views.mirror(visitor)
            case ["sign-in"]:
                raise SignInRequired("sign in with a token")
            case _:
                raise FileNotFound("there is no such page")
        return await self._render(scope, visitor, view)

    async def _render(self, scope: Scope, visitor: Visitor, view: View) -> str:
        name, values = view
        template = self._templates.get_template(f"{name}.html")
        common = {"visitor": visitor, "view": name, "root": base_path(scope)}
        return await self._views.run(template.render, values | common)

    def _own_url(self, scope: Scope) -> str:
        """Return the URL for the visitor's tools. Access control has checked the host."""
        settings, host = self._site.settings, header(scope, b"host")
        is_secure = "https" in {scope.get("scheme"), header(scope, b"x-forwarded-proto")}
        requested = f"{'https' if is_secure else 'http'}://{host}" if host else settings.url
        return (settings.public_url or requested).rstrip("/")

    async def _stream(
        self, scope: Scope, receive: Receive, send: Send, path: list[str], html: str
    ) -> None:
        """Send a page whenever it changes, until the visitor leaves or loses permissions."""
        visitor = self._site.identify(scope)
        headers = [(b"content-type", b"text/event-stream"), (b"x-accel-buffering", b"no")]
        headers += [NO_STORE, *self._headers]
        if self._streams[visitor.is_reader] >= MAX_STREAMS:
            # The browser connects again by itself, which makes this polling.
            await send_whole(send, 200, headers, b"retry: 30000\n" + _event(html))
            return
        self._streams[visitor.is_reader] += 1
        ends = [asyncio.create_task(_disconnect(receive)), asyncio.create_task(self._stopped())]
        try:
            await send({"type": "http.response.start", "status": 200, "headers": headers})
            sent = ""
            while True:
                # A comment keeps proxies from closing the connection.
                body, sent = b":\n\n" if html == sent else _event(html), html
                await send({"type": "http.response.body", "body": body, "more_body": True})
                ended, _ = await asyncio.wait(
                    ends, timeout=UPDATE_INTERVAL, return_when=asyncio.FIRST_COMPLETED
                )
                if ended or self._site.identify(scope) != visitor:
                    break
                html = await self._page(scope, visitor, path)
            await send({"type": "http.response.body"})
        finally:
            self._streams[visitor.is_reader] -= 1
            for task in ends:
                task.cancel()
            await asyncio.gather(*ends, return_exceptions=True)

    async def _stopped(self) -> None:
        await self._site.stop.wait()

    async def _send(
        self,
        scope: Scope,
        send: Send,
        status: int,
        headers: Headers,
        body: bytes,
        *,
        kind: bytes = b"text/html",
    ) -> None:
        headers = [*headers, *self._headers, (b"vary", b"accept-encoding")]
        if "gzip" in (header(scope, b"accept-encoding") or ""):
            body = gzip.compress(body, 6, mtime=0)
            headers.append((b"content-encoding", b"gzip"))
        headers.append((b"content-type", kind + b"; charset=utf-8"))
        await send_whole(send, status, [*headers, (b"content-length", b"%d" % len(body))], body)


def _integrity(content: bytes) -> str:
    return "sha256-" + base64.b64encode(hashlib.sha256(content).digest()).decode()


def _event(html: str) -> bytes:
    return b"".join(b"data: %b\n" % line for line in html.encode().splitlines()) + b"\n"


async def _disconnect(receive: Receive) -> None:
    while (await receive())["type"] != "http.disconnect":
        pass
