"""Responses of the path gateway: files, directories and symlinks."""

from __future__ import annotations

import mimetypes
from http import HTTPStatus
from itertools import chain
from typing import TYPE_CHECKING

from ..cid import CBOR, CID, DAG_CBOR, DAG_JSON, DAG_PB, JSON, RAW
from ..errors import ArchiveUnreadable, NoLink
from ..unixfs import dag, files, nodes
from . import codecs
from .answer import (
    GatewayResponse,
    disposition,
    error_response,
    etag_matches,
    not_modified,
    redirect,
    redirect_to_slash,
)
from .content import ContentRequest, ContentSource, roots_header
from .ranges import parse_range

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..blockstore import Blockstore

SMALL = 256 * 1024
"""Maximum size of files that are read at once, in bytes."""
_DATA_CODECS = frozenset({JSON, CBOR, DAG_JSON, DAG_CBOR})
# The system's tables are not used, so that a file has the same type on all machines.
_MEDIA_TYPES = mimetypes.MimeTypes(filenames=())


def deserialized(source: ContentSource, target: ContentRequest) -> GatewayResponse:
    """Return the file, a directory's index.html, or the data at the end of the path."""
    resolved = dag.resolve(source.store, target.root, target.segments)
    try:
        return _resolved(source, target, resolved)
    except ArchiveUnreadable:
        url = source.other_url(resolved.cid)
        if url is None:
            raise
        return redirect(HTTPStatus.TEMPORARY_REDIRECT, url)


def _resolved(
    source: ContentSource, target: ContentRequest, resolved: dag.ResolvedPath
) -> GatewayResponse:
    headers = _common(target, resolved)
    cid = resolved.cid
    if cid.codec in _DATA_CODECS:
        return codecs.data(source, target, resolved, headers)
    if cid.codec == RAW:
        return _file(source, target, cid, headers, target.path.filename)
    if cid.codec != DAG_PB:
        return error_response(HTTPStatus.NOT_IMPLEMENTED, f"{cid.codec_name} is not supported")
    entry = dag.load(source.store, cid)
    if entry.is_directory:
        return _directory(source, target, cid, headers)
    if entry.kind is nodes.Kind.SYMLINK:
        return _symlink(target, entry, headers)
    return _file(source, target, cid, headers, target.path.filename)


def as_data(source: ContentSource, target: ContentRequest) -> GatewayResponse:
    """Return the block at the end of the path as DAG-JSON or DAG-CBOR."""
    resolved = dag.resolve(source.store, target.root, target.segments)
    if resolved.cid.codec not in _DATA_CODECS:
        name = resolved.cid.codec_name
        return error_response(
            HTTPStatus.NOT_ACCEPTABLE, f"{name} cannot be converted to other formats"
        )
    return codecs.data(source, target, resolved, _common(target, resolved))


def _common(target: ContentRequest, resolved: dag.ResolvedPath) -> dict[str, str]:
    headers = {
        "etag": f'"{resolved.cid}"',
        "x-ipfs-roots": roots_header(resolved),
    }
    if target.cache_policy.cache_control:
        headers["cache-control"] = target.cache_policy.cache_control
    if target.cache_policy.last_modified:
        headers["last-modified"] = target.cache_policy.last_modified
    return headers


def _symlink(
    target: ContentRequest, entry: nodes.UnixfsEntry, headers: dict[str, str]
) -> GatewayResponse:
    """Return the target of a symlink as the body.

    It is not followed, because it may point anywhere.
    """
    if etag_matches(target.request.header("if-none-match"), headers["etag"]):
        return not_modified(headers)
    headers |= {"content-type": "inode/symlink", "accept-ranges": "bytes"}
    return GatewayResponse(HTTPStatus.OK, headers, entry.data.data or b"")


def _file(
    source: ContentSource, target: ContentRequest, cid: CID, headers: dict[str, str], name: str
) -> GatewayResponse:
    request = target.request
    if etag_matches(request.header("if-none-match"), headers["etag"]):
        return not_modified(headers)
    filename = request.query.get("filename", "")
    if filename:
        kind = "attachment" if request.query.get("download") == "true" else "inline"
        headers["content-disposition"] = disposition(kind, filename)
    size = files.size(source.store, cid)
    headers["content-type"] = _content_type(filename or name)
    headers["accept-ranges"] = "bytes"
    if_range = request.header("if-range")
    skip = bool(if_range) and if_range != headers["etag"]
    wanted = None if skip else parse_range(request.header("range"), size)
    if isinstance(wanted, GatewayResponse):
        return wanted
    start, stop = wanted or (0, size)
    if wanted is not None:
        headers["content-range"] = f"bytes {start}-{stop - 1}/{size}"
    status = HTTPStatus.OK if wanted is None else HTTPStatus.PARTIAL_CONTENT
    if request.method == "HEAD":
        return GatewayResponse(status, headers, b"", stop - start)
    return GatewayResponse(status, headers, _body(source.store, cid, start, stop), stop - start)


def _content_type(name: str) -> str:
    """Return the media type for a file name. Content is never examined."""
    found, encoding = _MEDIA_TYPES.guess_type(name.rpartition("/")[2], strict=True)
    if encoding is not None:
        return f"application/{'gzip' if encoding == 'gzip' else 'x-' + encoding}"
    if found is None:
        return "application/octet-stream"
    # HTML declares its own encoding.
    is_text = found.startswith("text/") and found != "text/html"
    return f"{found}; charset=utf-8" if is_text else found


def _body(store: Blockstore, cid: CID, start: int, stop: int) -> bytes | Iterator[bytes]:
    """Return a file's data: bytes if small, otherwise a stream."""
    if stop - start <= SMALL:
        return b"".join(files.read(store, cid, start, stop))
    pieces = list(files.extents(store, cid, start, stop))
    stream = (files.content(store, piece) for piece in pieces)
    # The first piece is read now, while an error can still change the status.
    return chain([next(stream, b"")], stream)


def _directory(
    source: ContentSource, target: ContentRequest, cid: CID, headers: dict[str, str]
) -> GatewayResponse:
    request = target.request
    if not request.path.endswith("/") and request.query.get("go-get") != "1":
        found = redirect_to_slash(request)
        found.headers["x-ipfs-roots"] = headers["x-ipfs-roots"]
        return found
    try:
        index = dag.resolve(source.store, cid, ["index.html"]).cid
    except NoLink:
        message = "directories are not listed: use `dpip ipfs ls`, or add ?format=car"
        return error_response(HTTPStatus.NOT_IMPLEMENTED, message)
    return _file(source, target, index, headers, "index.html")
