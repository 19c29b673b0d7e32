"""Responses with data blocks: JSON, CBOR, DAG-JSON and DAG-CBOR. They are never converted."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING, Any

from ..cid import CBOR, CID, DAG_CBOR, DAG_JSON, JSON
from ..codecs import dagcbor
from ..errors import InvalidBlock
from ..unixfs import dag
from . import html_pages
from .answer import (
    GatewayResponse,
    disposition,
    error_response,
    etag_matches,
    not_modified,
    redirect_to_slash,
)
from .formats import FORMATS
from .ranges import parse_range

if TYPE_CHECKING:
    from .content import ContentRequest, ContentSource

_OWN = {
    JSON: FORMATS["json"],
    CBOR: FORMATS["cbor"],
    DAG_JSON: FORMATS["dag-json"],
    DAG_CBOR: FORMATS["dag-cbor"],
}
_SAME = {FORMATS["json"]: DAG_JSON, FORMATS["cbor"]: DAG_CBOR}


def data(
    source: ContentSource,
    target: ContentRequest,
    resolved: dag.ResolvedPath,
    headers: dict[str, str],
) -> GatewayResponse:
    """Return a data block in the requested format."""
    if resolved.remainder:
        inside = "/".join(resolved.remainder)
        return error_response(
            HTTPStatus.NOT_IMPLEMENTED,
            f"paths inside data blocks are not supported: {inside!r} in {resolved.cid}",
        )
    cid = resolved.cid
    if not target.format.media_type and "text/html" in target.request.header("accept"):
        return _page(source, target, cid, headers)
    media_type = target.format.media_type or _OWN[cid.codec]
    if media_type != _OWN[cid.codec] and _SAME.get(media_type) != cid.codec:
        message = f"{cid.codec_name} cannot be converted to other formats"
        return error_response(HTTPStatus.NOT_ACCEPTABLE, message)
    short = media_type.rpartition("/")[2].rpartition(".")[2]
    headers["etag"] = f'"{cid}.{short}"'
    if etag_matches(target.request.header("if-none-match"), headers["etag"]):
        return not_modified(headers)
    block = dag.get(source.store, cid)
    is_download = "cbor" in short or target.request.query.get("download") == "true"
    filename = target.request.query.get("filename") or f"{cid}.{short.removeprefix('dag-')}"
    headers |= {
        "content-type": media_type,
        "content-disposition": disposition("attachment" if is_download else "inline", filename),
        "x-content-type-options": "nosniff",
        "accept-ranges": "bytes",
    }
    wanted = parse_range(target.request.header("range"), len(block))
    if isinstance(wanted, GatewayResponse):
        return wanted
    if wanted is None:
        return GatewayResponse(HTTPStatus.OK, headers, block)
    headers["content-range"] = f"bytes {wanted[0]}-{wanted[1] - 1}/{len(block)}"
    return GatewayResponse(HTTPStatus.PARTIAL_CONTENT, headers, block[wanted[0] : wanted[1]])


def _page(
    source: ContentSource, target: ContentRequest, cid: CID, headers: dict[str, str]
) -> GatewayResponse:
    """Return an HTML page that shows a block, at a path that ends with a slash."""
    if not target.request.path.endswith("/"):
        found = redirect_to_slash(target.request)
        found.headers["x-ipfs-roots"] = headers["x-ipfs-roots"]
        return found
    # The page may change between releases, so it is cached by its ETag only.
    headers.pop("cache-control", None)
    headers["etag"] = f'"DagIndex-{html_pages.VERSION}_CID-{cid}"'
    if etag_matches(target.request.header("if-none-match"), headers["etag"]):
        return not_modified(headers)
    value = _value(cid, dag.get(source.store, cid))
    headers |= {"content-type": "text/html", "x-content-type-options": "nosniff"}
    return GatewayResponse(
        HTTPStatus.OK, headers, html_pages.data_page(cid, value, target.request.subdomain)
    )


def _value(cid: CID, block: bytes) -> Any:
    """Decode a data block. Raises InvalidBlock."""
    if cid.codec in {JSON, DAG_JSON}:
        return dag.read_json(block)
    if cid.codec in {CBOR, DAG_CBOR}:
        return dagcbor.decode(block)
    raise InvalidBlock(f"cannot read {cid.codec_name}")
