"""A host for `network.py` that imitates what the indexes of companies do.

Choose it if the test is about the ways in which healthy indexes differ (encodings, kinds of hashes,
signed URLs, a second host for files), or needs several host names. It is a function from a request
to a whole response, and has no server. So it cannot cut a transfer, as `fixture_index.py` can.
"""

from __future__ import annotations

import gzip
import hashlib
import html
import json
import time
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import unquote

from tests.lib.network import PUBLIC_FILES, STORE, Host, Request, Response
from tests.lib.wheels import Sdist, Wheel

JSON = "application/vnd.pypi.simple.v1+json"
SIGNED = "type=application%2Fzip&until=12%3A00"
"""The query of a signed URL. The signature covers its spelling."""


COMPANY_WHEELS = (Wheel("lamp", "1.0", "company"), Wheel("bulb", "1.0", "company"))
# A tool that cannot use the company's index goes on to these, and the result shows it.
PUBLIC_WHEELS = (
    *(Wheel(name, "0.5", "stranger") for name in ("lamp", "bulb")),
    Wheel("desk", "1.0", "public"),
)


@dataclass
class Index:
    """Pages below /simple/, all links at /simple/all_links.html, and files below /packages/.

    `page`, `hash`, `metadata` and `files` are the dimensions of those names.
    """

    wheels: list[Wheel]
    page: str = "html"
    hash: str = "sha256"
    metadata: str = "no"
    files: str = "same-host"
    file_host: str = STORE
    link_query: str = ""
    """A query that links have, and without which files are refused."""
    has_times_in_html: bool = False
    page_headers: dict[str, str] = field(default_factory=dict)
    replaced: dict[str, Response] = field(default_factory=dict)
    """Responses that are sent instead, by the last part of the path."""

    def __call__(self, request: Request) -> Response:
        response = self._answer(request)
        if response.status != 200:
            return response
        tag = f'"{hashlib.sha256(response.body).hexdigest()[:16]}"'
        if request.headers.get("If-None-Match") == tag:
            return Response(304, headers={"ETag": tag})
        return Response(200, response.body, {"ETag": tag, **response.headers})

    def _answer(self, request: Request) -> Response:
        if replaced := self.replaced.get(request.path.rstrip("/").rpartition("/")[2]):
            return replaced
        match request.path.split("/")[1:]:
            case ["simple", "all_links.html"]:
                return self._page(request, "", self.wheels)
            case ["simple", name, ""] if wheels := [x for x in self.wheels if x.name == name]:
                return self._page(request, name, wheels)
            case ["simple", name] if name:
                return Response(301, headers={"Location": f"{request.path}/"})
            case ["packages", *_, filename]:
                return self._file(request, unquote(filename))
            case ["pypi", name, version, "json"] if self.file_host == PUBLIC_FILES:
                return self._release(name, version)
        return Response(404)

    def _file(self, request: Request, filename: str) -> Response:
        query = request.target.partition("?")[2]
        if self.files == "signed" and self.file_host not in request.origin:
            location = f"https://{self.file_host}{request.path}?{SIGNED}"
            return Response(302, headers={"Location": location})
        if query != (SIGNED if self.files == "signed" else self.link_query):
            return Response(403)
        kind = {"Content-Type": "application/octet-stream"}
        for wheel in self.wheels:
            if filename == wheel.filename:
                return Response(200, wheel.content, kind)
            if filename == f"{wheel.filename}.metadata" and self.metadata == "yes":
                return Response(200, wheel.metadata, kind)
        return Response(404)

    def _row(self, wheel: Wheel) -> dict[str, Any]:
        host = f"https://{self.file_host}" if self.files == "other-host" else ""
        digest = {} if self.hash == "none" else {self.hash: _digest(self.hash, wheel.content)}
        folder = ""
        if self.file_host == PUBLIC_FILES:
            blake = hashlib.blake2b(wheel.content, digest_size=32).hexdigest()
            folder = f"{blake[:2]}/{blake[2:4]}/{blake[4:]}/"
        row = {
            "filename": wheel.filename,
            "url": f"{host}/packages/{folder}{wheel.filename}?{self.link_query}".rstrip("?"),
            "hashes": digest,
            "size": len(wheel.content),
            "upload-time": wheel.uploaded,
        }
        if self.metadata == "yes":
            row["core-metadata"] = {"sha256": _digest("sha256", wheel.metadata)}
        return row

    def _link(self, row: dict[str, Any]) -> str:
        url = row["url"] + "".join(f"#{name}={value}" for name, value in row["hashes"].items())
        more = f' data-upload-time="{row["upload-time"]}"' if self.has_times_in_html else ""
        if digest := row.get("core-metadata"):
            more += f' data-core-metadata="sha256={digest["sha256"]}"'
        return f'<a href="{html.escape(url)}"{more}>{row["filename"]}</a><br>\n'

    def _page(self, request: Request, name: str, wheels: list[Wheel]) -> Response:
        rows, headers = [self._row(wheel) for wheel in wheels], dict(self.page_headers)
        if self.page in {"json", "gzip"} and JSON in request.headers.get("Accept", ""):
            versions = [wheel.version for wheel in wheels]
            page = {"meta": {"api-version": "1.1"}, "name": name, "versions": versions}
            body = json.dumps(page | {"files": rows}).encode()
            headers |= {"Content-Type": JSON, "Vary": "Accept"}
        else:
            charset = "iso-8859-1" if self.page == "latin-1" else "utf-8"
            links = "".join(map(self._link, rows))
            body = f"<!DOCTYPE html><html><body><h1>Für {name}</h1>\n{links}".encode(charset)
            headers["Content-Type"] = f"text/html; charset={charset}"
        if self.page == "latin-1":
            headers["Transfer-Encoding"] = "chunked"
        if self.page == "gzip" and "gzip" in request.headers.get("Accept-Encoding", ""):
            body, headers["Content-Encoding"] = gzip.compress(body, mtime=0), "gzip"
        return Response(200, body, headers)

    def _release(self, name: str, version: str) -> Response:
        """Answer as the public index's own JSON API, which poetry uses."""
        wheels = [each for each in self.wheels if (each.name, each.version) == (name, version)]
        if not wheels:
            return Response(404)
        rows = [self._row(wheel) for wheel in wheels]
        for wheel, row in zip(wheels, rows, strict=True):
            kind = "sdist" if isinstance(wheel, Sdist) else "bdist_wheel"
            row |= {"digests": row["hashes"], "packagetype": kind, "yanked": False}
            row["upload_time_iso_8601"] = wheel.uploaded
        info = {"name": name, "version": version, "summary": "", "yanked": False}
        needs = {"requires_dist": wheels[0].requires, "requires_python": None}
        body = json.dumps({"info": info | needs, "urls": rows}).encode()
        return Response(200, body, {"Content-Type": "application/json"})


def public_index() -> Index:
    return Index(list(PUBLIC_WHEELS), "gzip", "sha256", "yes", "other-host", PUBLIC_FILES)


def _digest(algorithm: str, data: bytes) -> str:
    return hashlib.new(algorithm, data).hexdigest()


@dataclass
class Gate:
    """What a company puts in front of its index, be that an imitation or a real server."""

    index: Host
    credentials: str = ""
    """The `user:password` that it wants."""
    wants_certificate: bool = False
    unknown_status: int = 404
    delays: dict[str, float] = field(default_factory=dict)
    """Seconds before the response, by the end of the path."""
    anonymous_go_to: str = ""
    """An origin to which clients without credentials are redirected, as GitLab does."""

    def __call__(self, request: Request) -> Response:
        if self.wants_certificate and not request.has_certificate:
            return Response(403)
        if self.anonymous_go_to and not request.credentials:
            return Response(302, headers={"Location": self.anonymous_go_to + request.target})
        if self.credentials and request.credentials != self.credentials:
            return _refusal(401)
        time.sleep(sum(delay for end, delay in self.delays.items() if request.path.endswith(end)))
        response = self.index(request)
        return _refusal(self.unknown_status) if response.status == 404 else response


def _refusal(status: int) -> Response:
    challenge = {"WWW-Authenticate": 'Basic realm="company"'} if status == 401 else {}
    return Response(status, headers=challenge)
