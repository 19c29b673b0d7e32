"""Request dispatch: redirects, path resolution, format negotiation."""

from __future__ import annotations

import posixpath
import re
from http import HTTPStatus
from typing import TYPE_CHECKING

from ..cid import CID, inline
from ..errors import InvalidCid, IpfsError
from ..ipns.keys import parse_name
from ..unixfs import dag
from . import trustless, unixfs
from .answer import GatewayResponse, cache_headers, error_response, redirect, response_for_error
from .content import ContentRequest, ContentSource, resolve_names
from .formats import CAR, IPNS_RECORD, RAW, ResponseFormat, content_location, negotiate
from .request import ContentPath, quote_path

if TYPE_CHECKING:
    from .request import GatewayRequest

SANDBOX = "sandbox allow-scripts allow-downloads"
"""Anybody can publish content. This gives its scripts a separate origin, so that they
cannot access other services on this host. Never add allow-same-origin."""
_NOT_NORMALIZED = re.compile(r"//|/\.{1,2}(/|$)")
_BARE_ROOT = re.compile(r"/ip[fn]s/[^/]+")


def answer(source: ContentSource, request: GatewayRequest) -> GatewayResponse:
    """Return the response to a GET or HEAD request. Errors of content become error responses."""
    try:
        response = _redirects(request) or _answer(source, request, ContentPath.parse(request.path))
    except IpfsError as error:
        response = response_for_error(error)
    response.headers["content-security-policy"] = SANDBOX
    return response


def _redirects(request: GatewayRequest) -> GatewayResponse | None:
    """Return the response if the URL and headers alone decide it, otherwise None."""
    normalized = _normalized_path(request.raw_path)
    if normalized is not None:
        return redirect(HTTPStatus.TEMPORARY_REDIRECT, normalized + request.query_suffix)
    if request.header("service-worker") == "script" and _BARE_ROOT.fullmatch(request.path):
        return error_response(
            HTTPStatus.BAD_REQUEST, "service workers need a path that ends with /"
        )
    if request.path.startswith("/ipns/"):
        return _canonical_name(request)
    return None


def _normalized_path(raw_path: str) -> str | None:
    """Return the path without `//`, `.` and `..`, or None if it is normalized or leaves /ipfs/."""
    if not _NOT_NORMALIZED.search(raw_path):
        return None
    cleaned = posixpath.normpath("/" + raw_path.lstrip("/"))
    if cleaned.count("/") < 2:
        return None
    return cleaned + "/" if raw_path.endswith("/") else cleaned


def _canonical_name(request: GatewayRequest) -> GatewayResponse | None:
    """Redirect other spellings of an IPNS name to base36."""
    _, _, name, *rest = request.path.split("/")
    try:
        spelled = parse_name(name).encode("k")
    except InvalidCid:
        return None
    if spelled == name:
        return None
    path = "/".join(("/ipns", spelled, *rest))
    return redirect(HTTPStatus.FOUND, quote_path(path) + request.query_suffix)


def _answer(source: ContentSource, request: GatewayRequest, path: ContentPath) -> GatewayResponse:
    if request.header("cache-control") == "only-if-cached":
        cached = _is_stored(source, path)
        if not cached or request.method == "HEAD":
            return GatewayResponse(HTTPStatus.OK if cached else HTTPStatus.PRECONDITION_FAILED, {})
    chosen = negotiate(request)
    extra = {"x-ipfs-path": _path_header(path, request)}
    if location := content_location(request, chosen):
        extra["content-location"] = location
    try:
        response = _by_format(source, request, path, chosen)
    except IpfsError as error:
        response = response_for_error(error)
    response.headers.update(extra)
    return response


def _path_header(path: ContentPath, request: GatewayRequest) -> str:
    """Return the requested path, decoded, without characters that a header cannot contain."""
    tail = "/" if request.path.endswith("/") else ""
    return "".join(" " if ord(letter) < 32 else letter for letter in f"{path}{tail}")


def _by_format(
    source: ContentSource, request: GatewayRequest, path: ContentPath, chosen: ResponseFormat
) -> GatewayResponse:
    if chosen.media_type == IPNS_RECORD:
        return trustless.record(source, request, path)
    root, segments, max_age = resolve_names(source, path)
    target = ContentRequest(request, root, segments, chosen, cache_headers(max_age, source.clock()))
    if not chosen.media_type:
        return unixfs.deserialized(source, target)
    if chosen.media_type == RAW:
        return trustless.block(source, target)
    if chosen.media_type == CAR:
        return trustless.archive(source, target)
    return error_response(HTTPStatus.BAD_REQUEST, f"unsupported format {chosen.media_type!r}")


def _is_stored(source: ContentSource, path: ContentPath) -> bool:
    """Return whether the block at the end of the path is stored.

    Blocks below it are not checked.
    """
    try:
        root, segments, _ = resolve_names(source, path)
        cid: CID = dag.resolve(source.store, root, segments).cid
    except InvalidCid:
        raise
    except IpfsError:
        return False
    return inline(cid) is not None or source.store.has(cid)
