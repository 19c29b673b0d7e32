"""HTTP for the web page: paths, headers and templates.

Every page is complete HTML, and works without JavaScript.
"""

from __future__ import annotations

import base64
import gzip
import hashlib
from functools import partial
from importlib.resources import files
from typing import TYPE_CHECKING
from urllib.parse import parse_qsl

import jinja2
from starlette.responses import Response

from dpip import __version__
from dpip.base.errors import DpipError
from dpip.base.handlers.requests import base_path, header
from dpip.base.secrets.url_secrets import hide_urls
from dpip.features.web.display import FILTERS
from dpip.features.web.recipes import command_for
from dpip.features.web.search import Query
from dpip.features.web.views import ProjectBlocked
from dpip.features.web.visitors import SignInRequired, identify
from dpip.simple.names import version_in
from dpip.simple.repository import FileNotFound, status_of

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.features.web.views import View, Views
    from dpip.features.web.visitors import Visitor
    from dpip.node.core import NodeCore

POLICY = (
    "default-src 'none'; script-src '{script}'; style-src '{style}'; img-src 'self';"
    " connect-src 'self'; form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)
PROTECTION = {
    "x-content-type-options": "nosniff",
    # The URL of a page may contain a private name, and READMEs link to other sites.
    "referrer-policy": "no-referrer",
    "cross-origin-resource-policy": "same-origin",
}
MAX_QUERY = 100
NO_STORE = {"cache-control": "no-store"}
STATIC = {"app.js": "text/javascript", "icon.svg": "image/svg+xml"}


class WebPages:
    """Answers the requests of browsers."""

    def __init__(self, core: NodeCore, views: Views) -> None:
        self._core = core
        self._views = views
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
        policy = POLICY.format(script=script_hash, style=_integrity(style.encode()))
        self._headers = {"content-security-policy": policy, **PROTECTION}
        self._templates.filters.update(FILTERS, hide_urls=hide_urls, version=version_in)
        self._templates.globals.update(
            settings=core.settings,
            dpip_version=__version__,
            script_hash=script_hash,
            style=style,
            static_version=hashlib.sha256(b"".join(self._static.values())).hexdigest()[:8],
        )

    async def aclose(self) -> None:
        """Stop the work in the background."""
        await self._views.aclose()

    async def answer(self, request: Request) -> Response:
        """Answer one request. What is the visitor's own mistake gets a page, too."""
        path = [part for part in request["path"].split("/") if part]
        match path:
            case ["static", name] if name in STATIC:
                caching = {"cache-control": "max-age=86400"}
                return self._response(request, 200, caching, self._static[name], kind=STATIC[name])
        async with self._views.workers.turn(request):
            return await self._answer_in_turn(request, path)

    async def _answer_in_turn(self, request: Request, path: list[str]) -> Response:
        visitor = identify(self._core, request)
        status, headers = 200, NO_STORE
        match path:
            case ["uv.toml" | "uv.sh" as name]:
                body = await self._views.uv_file(self._own_url(request), name)
                return self._response(request, 200, headers, body, kind="text/plain")
            case ["sign-in"] if visitor.is_reader:
                return self._response(request, 303, headers | {"location": "/"}, b"")
        try:
            html = await self._page(request, visitor, path)
        except DpipError as error:
            status = status_of(error)
            if status >= 500:
                raise
            if path == ["sign-in"]:
                status, headers = 401, headers | {"www-authenticate": 'Basic realm="dpip"'}
            is_blocked = isinstance(error, ProjectBlocked)
            view = "error", {"error": error, "status": status, "is_blocked": is_blocked}
            html = await self._render(request, visitor, view)
        return self._response(request, status, headers, html.encode(errors="replace"))

    async def _page(self, request: Request, visitor: Visitor, path: list[str]) -> str:
        views = self._views
        query = dict(parse_qsl(request["query_string"].decode("latin-1")))
        match path:
            case []:
                view = await views.overview(visitor, self._own_url(request))
            case ["search"]:
                text = query.get("q", "")[:MAX_QUERY].strip()
                search = Query(text, query.get("from", ""), only_private="private" in query)
                view = await views.search(visitor, search)
            case ["project", name, *version] if len(version) <= 1:
                view = await views.project(visitor, self._own_url(request), name, *version)
            case ["network"]:
                view = await views.network(visitor)
            case ["members"]:
                # Members post their queries to /team/.
                view = await views.team(visitor)
            case ["mirror"]:
                view = await views.mirror(visitor)
            case ["sign-in"]:
                raise SignInRequired("sign in with a token")
            case _:
                raise FileNotFound("there is no such page")
        return await self._render(request, visitor, view)

    async def _render(self, request: Request, visitor: Visitor, view: View) -> str:
        name, values = view
        template = self._templates.get_template(f"{name}.html")
        common = {
            "visitor": visitor,
            "view": name,
            "root": base_path(request),
            "for_visitor": partial(command_for, visitor, self._core.settings.home),
        }
        return await self._views.run(template.render, values | common)

    def _own_url(self, request: Request) -> str:
        """Return the URL for the visitor's tools. Access control has checked the host."""
        settings, host = self._core.settings, header(request, b"host")
        is_secure = "https" in {request.get("scheme"), header(request, b"x-forwarded-proto")}
        requested = f"{'https' if is_secure else 'http'}://{host}" if host else settings.url
        return (settings.public_url or requested).rstrip("/")

    def _response(
        self,
        request: Request,
        status: int,
        headers: dict[str, str],
        body: bytes,
        *,
        kind: str = "text/html",
    ) -> Response:
        headers = headers | self._headers | {"vary": "accept-encoding"}
        if "gzip" in (header(request, b"accept-encoding") or ""):
            body = gzip.compress(body, 6, mtime=0)
            headers["content-encoding"] = "gzip"
        headers["content-type"] = f"{kind}; charset=utf-8"
        return Response(body, status, headers)


def _integrity(content: bytes) -> str:
    return "sha256-" + base64.b64encode(hashlib.sha256(content).digest()).decode()
