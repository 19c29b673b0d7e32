"""Responses of the path gateway: files, directories and symlinks."""

from __future__ import annotations

import mimetypes
from functools import partial
from http import HTTPStatus
from itertools import chain
from typing import TYPE_CHECKING

from ..cid import CID, DAG_PB, RAW
from ..errors import ArchiveUnreadable, InvalidBlock, NoLink
from ..unixfs import dag, files, nodes
from .answer import GatewayResponse, disposition, error_response, not_modified, redirect
from .ranges import ranged
from .request import quote_path

if TYPE_CHECKING:
    from collections.abc import Iterator

    from ..blockstore import Blockstore
    from .content import ContentRequest, ContentSource

INDEX = "index.html"
SMALL = 256 * 1024
"""Maximum size of files that are read at once, in bytes."""
STEP = 2**20
"""Bytes of a larger file that are read in one walk from its root."""
# The system's tables are not used, so that a file has the same type on all machines.
_MEDIA_TYPES = mimetypes.MimeTypes(filenames=())


def deserialized(source: ContentSource, target: ContentRequest) -> GatewayResponse:
    """Return what is at the end of the path: a file, an index.html, or a symlink's target."""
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
    request, cid = target.request, resolved.cid
    headers = target.headers(f'"{cid}"', resolved.roots)
    if cid.codec not in {RAW, DAG_PB}:
        message = f"{cid.codec_name} is not supported: add ?format=raw or ?format=car"
        return error_response(HTTPStatus.NOT_IMPLEMENTED, message)
    # A raw block is a file. HEAD does not read it, which could rebuild an archive.
    entry = None if cid.codec == RAW else dag.load(source.store, cid)
    name = target.segments[-1] if target.segments else ""
    if entry is not None and entry.is_directory:
        if not request.path.endswith("/"):
            location = quote_path(request.path, "/$&+,:;=@") + "/" + request.query_suffix
            moved = redirect(HTTPStatus.MOVED_PERMANENTLY, location)
            moved.headers["x-ipfs-roots"] = headers["x-ipfs-roots"]
            return moved
        try:
            cid, name = dag.resolve(source.store, cid, [INDEX]).cid, INDEX
        except NoLink:
            message = "directories are not listed: use `dpip ipfs ls`, or add ?format=car"
            return error_response(HTTPStatus.NOT_IMPLEMENTED, message)
    if unchanged := not_modified(request, headers):
        return unchanged
    if entry is not None and entry.kind is nodes.Kind.SYMLINK:
        # It is not followed, because it may point anywhere.
        headers |= {"content-type": "inode/symlink", "accept-ranges": "bytes"}
        return GatewayResponse(HTTPStatus.OK, headers, entry.data.data or b"")
    if filename := request.query.get("filename"):
        kind = "attachment" if request.query.get("download") == "true" else "inline"
        headers["content-disposition"] = disposition(kind, filename)
    headers["content-type"] = _content_type(filename or name)
    size = files.size(source.store, cid)
    return ranged(request, headers, size, partial(_body, source.store, cid))


def _content_type(name: str) -> str:
    """Return the media type for a file name. Content is never examined."""
    media_type, encoding = _MEDIA_TYPES.guess_type(name.rpartition("/")[2], strict=True)
    if encoding is not None:
        return f"application/{'gzip' if encoding == 'gzip' else 'x-' + encoding}"
    if media_type is None:
        return "application/octet-stream"
    # HTML declares its own encoding.
    is_text = media_type.startswith("text/") and media_type != "text/html"
    return f"{media_type}; charset=utf-8" if is_text else media_type


def _body(store: Blockstore, cid: CID, start: int, stop: int) -> bytes | Iterator[bytes]:
    """Return a file's data: bytes if small, otherwise a stream."""
    if stop - start <= SMALL:
        return b"".join(files.read(store, cid, start, stop))
    # Nothing is listed in advance: a few shared nodes can describe a file of any size.
    stream = _in_steps(store, cid, start, stop)
    # The first piece is read now, while an error can still change the status.
    return chain([next(stream)], stream)


def _in_steps(store: Blockstore, cid: CID, start: int, stop: int) -> Iterator[bytes]:
    """Yield a range of a file in pieces, each of which is read by a walk of its own.

    A single walk would hold its decoded nodes in memory for as long as a slow client reads.
    """
    while start < stop:
        piece = _step(store, cid, start, stop)
        start += len(piece)
        yield piece


def _step(store: Blockstore, cid: CID, start: int, stop: int) -> bytes:
    """Return at least `STEP` bytes of a range, up to the end of a leaf, or all that is left."""
    pieces, size = [], 0
    for piece in files.read(store, cid, start, stop):
        pieces.append(piece)
        size += len(piece)
        if size >= STEP:
            break
    if size == 0:
        raise InvalidBlock(f"{cid} is shorter than its root says")
    return b"".join(pieces)
