"""Responses that clients verify: blocks, CAR files and IPNS records."""

from __future__ import annotations

import hashlib
from http import HTTPStatus
from typing import TYPE_CHECKING

from .. import car, ipns
from ..cid import CID, inline
from ..errors import IpfsError, NoLink, NotFound
from ..ipns.keys import parse_name
from ..unixfs import dag
from ..wrappers import ObservedBlockstore
from .answer import GatewayResponse, disposition, error_response, joined, not_modified
from .content import ContentRequest, ContentSource, Unresolvable
from .formats import IPNS_RECORD, RAW, CarOptions, car_options
from .ranges import ranged

if TYPE_CHECKING:
    from ..blockstore import Block
    from .request import ContentPath, GatewayRequest

EMPTY_ROOT = CID.parse("bafkqaaa")
"""The empty identity CID, which is the root of a CAR file for a path that does not exist."""


def block(source: ContentSource, target: ContentRequest) -> GatewayResponse:
    """Return the block at the end of the path, or the requested range of it."""
    resolved = dag.resolve(source.store, target.root, target.segments)
    cid = resolved.cid
    headers = target.headers(f'"{cid}.raw"', resolved.roots)
    headers |= _download_headers(target.request, RAW, f"{cid}.bin")
    return not_modified(target.request, headers) or ranged(
        target.request,
        headers,
        dag.block_size(source.store, cid),
        lambda start, stop: dag.get(source.store, cid)[start:stop],
    )


def archive(source: ContentSource, target: ContentRequest) -> GatewayResponse:
    """Return a CAR file with the path and the blocks that `dag-scope` and `entity-bytes` select.

    If the path does not exist, the CAR file has the blocks that prove it. Raises NotFound if the
    root is missing. If another block is missing, the response is aborted there.
    """
    options = car_options(target.request, target.format)
    name = f"{target.root}_{target.segments[-1]}.car" if target.segments else f"{target.root}.car"
    read: list[Block] = []
    try:
        resolved = dag.resolve(
            ObservedBlockstore(source.store, read.append), target.root, target.segments
        )
        if inline(resolved.cid) is None and not source.store.has(resolved.cid):
            raise NotFound(f"no block {resolved.cid}")
    except NoLink:
        resolved = None
    except NotFound:
        if not read:
            raise
        # The block may come later, so no cache may take this for the CAR file of the path.
        headers = _download_headers(target.request, options.content_type, name)
        partial_car = b"".join(car.write([EMPTY_ROOT], read))
        return GatewayResponse(HTTPStatus.OK, headers | {"cache-control": "no-store"}, partial_car)
    roots = (target.root,) if resolved is None else resolved.roots
    headers = target.headers(_car_etag(target, options), roots) | {"accept-ranges": "none"}
    headers |= _download_headers(target.request, options.content_type, name)
    if unchanged := not_modified(target.request, headers):
        return unchanged
    if resolved is None:
        proof = b"".join(car.write([EMPTY_ROOT], read))
        return GatewayResponse(HTTPStatus.OK, headers, proof)
    blocks = car.select(
        source.store, resolved, options.scope, options.byte_range, duplicates=options.duplicates
    )
    body = joined(car.write([resolved.cid], blocks))
    return GatewayResponse(HTTPStatus.OK, headers, body, holds_nodes=True)


def record(source: ContentSource, request: GatewayRequest, path: ContentPath) -> GatewayResponse:
    """Return the signed IPNS record of a name. Raises Unresolvable or InvalidCid.

    With `expired=true`, which is not in the specification, also an expired one: the signature still
    proves which root the publisher named last.
    """
    if not path.mutable or path.segments:
        return error_response(HTTPStatus.BAD_REQUEST, f"{path} is not an IPNS name")
    name = parse_name(path.root)
    now = source.clock()
    valid_at = None if request.query.get("expired") == "true" else now
    try:
        verified = ipns.verify(source.records.get(name).raw, name, valid_at)
    except IpfsError as error:
        raise Unresolvable(f"no valid IPNS record: {error}") from None
    age = max(0, min(verified.ttl, verified.expires - now)) // ipns.SECOND
    headers = {
        "etag": f'"{hashlib.blake2b(verified.raw, digest_size=8).hexdigest()}"',
        "cache-control": f"public, max-age={age}",
    }
    headers |= _download_headers(request, IPNS_RECORD, f"{path.root}.ipns-record")
    return not_modified(request, headers) or GatewayResponse(HTTPStatus.OK, headers, verified.raw)


def _download_headers(request: GatewayRequest, media_type: str, name: str) -> dict[str, str]:
    """Return the headers that make a browser save a response, by default under `name`."""
    return {
        "content-type": media_type,
        "content-disposition": disposition("attachment", request.query.get("filename") or name),
        "x-content-type-options": "nosniff",
    }


def _car_etag(target: ContentRequest, options: CarOptions) -> str:
    """Return a weak ETag that depends on the path, the scope and all other options."""
    path = "/".join((str(target.root), *target.segments)).encode("utf-8", "surrogateescape")
    what = f"{options.content_type} {options.byte_range}".encode()
    digest = hashlib.blake2b(path + b"\0" + what, digest_size=6).hexdigest()
    return f'W/"{options.scope}-{target.root}.car.{digest}"'
