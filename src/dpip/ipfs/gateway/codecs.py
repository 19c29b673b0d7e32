"""Responses with data blocks: JSON, CBOR, DAG-JSON and DAG-CBOR. They are never converted."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING

from ..cid import CBOR, DAG_CBOR, DAG_JSON, JSON
from ..unixfs import dag
from .answer import (
    GatewayResponse,
    disposition,
    error_response,
    etag_matches,
    not_modified,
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
