"""Format negotiation: the parameter `format`, then the `Accept` header (IPIP-523)."""

from __future__ import annotations

import urllib.parse
from dataclasses import dataclass
from typing import TYPE_CHECKING

from ..car import ByteRange, Scope
from ..errors import InvalidArgument

if TYPE_CHECKING:
    from .request import GatewayRequest

RAW = "application/vnd.ipld.raw"
CAR = "application/vnd.ipld.car"
TAR = "application/x-tar"
IPNS_RECORD = "application/vnd.ipfs.ipns-record"
FORMATS = {
    "raw": RAW,
    "car": CAR,
    "ipns-record": IPNS_RECORD,
    # These are recognized only to be refused: a client must not take a file for one of them.
    "tar": TAR,
    "dag-json": "application/vnd.ipld.dag-json",
    "dag-cbor": "application/vnd.ipld.dag-cbor",
}
_NAMES = {media_type: name for name, media_type in FORMATS.items()}
_EXPLICIT = ("application/vnd.ipld", "application/vnd.ipfs", TAR)


@dataclass(frozen=True, slots=True)
class ResponseFormat:
    """A requested media type with its parameters. Empty means: whatever the content is."""

    media_type: str = ""
    parameters: tuple[tuple[str, str], ...] = ()


@dataclass(frozen=True, slots=True)
class CarOptions:
    """Which blocks a CAR response contains, and in which order."""

    scope: Scope
    byte_range: ByteRange | None
    order: str
    duplicates: bool

    @property
    def content_type(self) -> str:
        """Content-Type header with all parameters."""
        return f"{CAR}; version=1; order={self.order}; dups={'y' if self.duplicates else 'n'}"


def negotiate(request: GatewayRequest) -> ResponseFormat:
    """Return the requested format. Other media types than those of IPFS are ignored."""
    requested = FORMATS.get(request.query.get("format", ""), "")
    accepted = _accepted(request.header("accept"))
    if requested and accepted.media_type != requested:
        return ResponseFormat(requested)
    return accepted


def content_location(request: GatewayRequest, chosen: ResponseFormat) -> str | None:
    """Return the URL of this representation, by which caches distinguish it from others."""
    name = _NAMES.get(chosen.media_type)
    if name is None or request.query.get("format") == name:
        return None
    query = {**request.query, "format": name}
    for key, value in chosen.parameters:
        query.setdefault(f"{name}-{key}", value)
    return f"{request.raw_path}?{urllib.parse.urlencode(sorted(query.items()))}"


def car_options(request: GatewayRequest, chosen: ResponseFormat) -> CarOptions:
    """Read the parameters of a CAR request.

    Those in the URL have priority. Raises InvalidArgument.
    """
    given = dict(chosen.parameters)
    for name in ("version", "order", "dups"):
        if request.query.get(f"car-{name}"):
            given[name] = request.query[f"car-{name}"]
    if given.get("version", "1") not in {"", "1"}:
        raise InvalidArgument("only CAR version=1 is supported")
    order = given.get("order") or "dfs"
    if order not in {"dfs", "unk"}:
        raise InvalidArgument(f"unsupported CAR order {order!r}")
    if given.get("dups", "") not in {"", "y", "n"}:
        raise InvalidArgument(f"unsupported CAR dups {given['dups']!r}")
    byte_range = request.query.get("entity-bytes")
    return CarOptions(
        _scope(request.query.get("dag-scope", "all")),
        None if byte_range is None else ByteRange.parse(byte_range),
        order,
        given.get("dups") == "y",
    )


def _scope(text: str) -> Scope:
    match text:
        case "block" | "entity" | "all":
            return text
    raise InvalidArgument(f"unsupported dag-scope {text!r}")


def _accepted(header: str) -> ResponseFormat:
    for option in header.split(","):
        if option.strip().startswith(_EXPLICIT):
            media_type, *parameters = (part.strip() for part in option.split(";"))
            pairs = (parameter.partition("=") for parameter in parameters)
            return ResponseFormat(
                media_type.lower(), tuple((k.lower(), v.strip('"')) for k, _, v in pairs)
            )
    return ResponseFormat()
