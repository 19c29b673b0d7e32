"""DAG-PB codec: nodes with named links and data (https://ipld.io/specs/codecs/dag-pb/spec/).

Encoding is strict: links come before data and are sorted by the bytes of their names. The sort is
stable, so the unnamed links of a file keep their order.
"""

from __future__ import annotations

from dataclasses import dataclass

from .. import varint
from ..cid import CID
from ..errors import InvalidBlock, InvalidCid
from .protobuf import BYTES, VARINT, blob, fields

_COMMON_PREFIXES = frozenset({b"\x12\x20", b"\x01\x55\x12\x20", b"\x01\x70\x12\x20"})
"""Prefixes of most CIDs: CIDv0, and CIDv1 for raw and DAG-PB, with sha2-256."""


@dataclass(frozen=True, slots=True)
class Link:
    """A link from a DAG-PB node to a child.

    `name` is "" in a file, and has lone surrogates for bytes that are not UTF-8. `tsize` counts the
    bytes of the child's block and of all blocks below it.
    """

    cid: CID
    name: str = ""
    tsize: int = 0

    @property
    def name_bytes(self) -> bytes:
        """The name as bytes, which define the sort order."""
        return self.name.encode("utf-8", "surrogateescape")


@dataclass(frozen=True, slots=True)
class PBNode:
    """A DAG-PB node. `data` None and empty `data` are different."""

    links: tuple[Link, ...] = ()
    data: bytes | None = None


def encode(node: PBNode) -> bytes:
    """Encode a node."""
    links = node.links
    if any(link.name for link in links):
        links = tuple(sorted(links, key=lambda link: link.name_bytes))
    parts = [encode_link(link) for link in links]
    if node.data is not None:
        parts.append(blob(1, node.data))
    return b"".join(parts)


def encode_link(link: Link) -> bytes:
    """Encode a link with its field header."""
    raw, name = link.cid.raw, link.name_bytes
    body = b"".join((
        b"\x0a", varint.encode(len(raw)), raw,
        b"\x12", varint.encode(len(name)), name,
        b"\x18", varint.encode(link.tsize),
    ))  # fmt: skip
    return b"\x12" + varint.encode(len(body)) + body


def decode(block: bytes) -> PBNode:
    """Decode a node. Raises InvalidBlock."""
    links: list[Link] = []
    data: bytes | None = None
    links_over = False
    for field, wire, value in fields(block):
        if wire != BYTES or not isinstance(value, bytes) or field not in {1, 2}:
            raise InvalidBlock(f"DAG-PB has no field {field} of wire type {wire}")
        if field == 1:
            if data is not None:
                raise InvalidBlock("DAG-PB node has two Data fields")
            data, links_over = value, bool(links)
        elif links_over:
            raise InvalidBlock("DAG-PB node has links before and after its data")
        else:
            links.append(_decode_common_link(value) or _decode_link(value))
    return PBNode(tuple(links), data)


def _decode_common_link(body: bytes) -> Link | None:
    """Decode a link in the most common form without a general parser, or return None."""
    end = 2 + body[1] if len(body) > 2 else 0
    if end not in {36, 38} or len(body) < end + 4 or body[0] != 0x0A or body[end] != 0x12:
        return None
    raw = body[2:end]
    at = end + 2 + body[end + 1]
    if (
        raw[: end - 34] not in _COMMON_PREFIXES
        or body[end + 1] > 0x7F
        or body[at : at + 1] != b"\x18"
    ):
        return None
    tsize, stop = varint.decode_protobuf(body, at + 1)
    if stop != len(body):
        return None
    return Link(CID(raw), body[end + 2 : at].decode("utf-8", "surrogateescape"), tsize)


def _decode_link(body: bytes) -> Link:
    cid: CID | None = None
    name, tsize, last = b"", 0, 0
    for field, wire, value in fields(body):
        if field <= last:
            raise InvalidBlock("DAG-PB link has duplicate or unsorted fields")
        last = field
        if field == 1 and wire == BYTES and isinstance(value, bytes):
            cid = _link_cid(value)
        elif field == 2 and wire == BYTES and isinstance(value, bytes):
            name = value
        elif field == 3 and wire == VARINT and isinstance(value, int):
            tsize = value
        else:
            raise InvalidBlock(f"DAG-PB link has no field {field} of wire type {wire}")
    if cid is None:
        raise InvalidBlock("DAG-PB link has no CID")
    return Link(cid, name.decode("utf-8", "surrogateescape"), tsize)


def _link_cid(raw: bytes) -> CID:
    try:
        return CID.from_bytes(raw)
    except InvalidCid as error:
        raise InvalidBlock(f"DAG-PB link: {error}") from None
