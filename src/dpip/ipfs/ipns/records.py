"""IPNS records: signed pointers from a key's name to a path.

https://specs.ipfs.tech/ipns/ipns-record/. A record is a protobuf message. Its field `data`, a
DAG-CBOR map, has the values, and `signatureV2` signs it. For readers from before 2021 the same
values may be repeated in fields of their own with `signatureV1`; these must agree with `data`.
Times are nanoseconds since 1970, UTC. This module never reads the clock.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Any

from ..codecs import dagcbor
from ..codecs.protobuf import blob, fields, number
from ..errors import InvalidBlock, InvalidKey, InvalidRecord, LimitExceeded
from .keys import is_signed_by

if TYPE_CHECKING:
    from collections.abc import Iterable

    from ..cid import CID
    from .keys import PrivateKey

SECOND = 10**9
DEFAULT_LIFETIME = 48 * 3600 * SECOND
DEFAULT_TTL = 300 * SECOND
MAX_RECORD = 10 * 1024
"""Maximum size of a record in bytes, by the specification."""

_V2_PREFIX = b"ipns-signature:"
_SIGNATURE_SIZE = 64
"""Bytes of an Ed25519 signature."""
_NUMBERS = {3: "ValidityType", 5: "Sequence", 6: "TTL"}
_BLOBS = {1: "Value", 4: "Validity"}
_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


@dataclass(frozen=True, slots=True)
class Record:
    """An IPNS record with a verified signature.

    `raw` is the signed protobuf message, as it is sent and stored. Of two records for a name, the
    one with the higher `sequence` wins.
    """

    raw: bytes
    value: str
    """Target path, `/ipfs/…` or `/ipns/…`."""
    sequence: int
    expires: int
    """End of validity, in nanoseconds since 1970."""
    ttl: int
    """How long it may be cached, in nanoseconds."""


def create(
    key: PrivateKey, value: str, *, sequence: int, expires: int, ttl: int = DEFAULT_TTL
) -> Record:
    """Create and sign a record, with the fields for readers from before 2021.

    Args:
        value: The target, as "/ipfs/…" or "/ipns/…".
        sequence: Of two records for a name, the one with the higher number wins. See
            `next_sequence`.
        expires: The end of its validity, in nanoseconds since 1970.
        ttl: For how long readers may cache it, in nanoseconds.
    """
    validity = format_time(expires).encode()
    values = {
        "Value": value.encode(), "Validity": validity, "ValidityType": 0,
        "Sequence": sequence, "TTL": ttl,
    }  # fmt: skip
    data = dagcbor.encode(values)
    parts = _old_fields(values, key.sign(value.encode() + validity + b"EOL"))
    parts += [blob(8, key.sign(_V2_PREFIX + data)), blob(9, data)]
    return Record(b"".join(parts), value, sequence, expires, ttl)


def verify(raw: bytes, name: CID, now: int | None = None) -> Record:
    """Parse a record, and check its signature and its expiry. Raises InvalidRecord.

    The result has only the fields of the specification, in their usual encoding. No signature
    covers the rest, with which anybody could make a record that other programs reject.

    Args:
        raw: An untrusted protobuf message of at most `MAX_RECORD` bytes.
        name: An IPNS name, as from `parse_name`. It contains the public key.
        now: In nanoseconds since 1970. With None, an expired record is accepted.
    """
    if len(raw) > MAX_RECORD:
        raise InvalidRecord(f"IPNS record has {len(raw)} bytes, the limit is {MAX_RECORD}")
    try:
        message = {field: value for field, _, value in fields(raw)}
        signature, data = message.get(8), message.get(9)
        if not isinstance(signature, bytes) or not isinstance(data, bytes):
            raise InvalidRecord("IPNS record has no V2 signature")
        # The public key is inside the name. A record may repeat it.
        if message.get(7, b"") not in {b"", name.digest}:
            raise InvalidRecord("the key in the IPNS record is not the Ed25519 key of its name")
        if not is_signed_by(name, signature, _V2_PREFIX + data):
            raise InvalidRecord("IPNS record has an invalid signature")
    except InvalidBlock as error:
        raise InvalidRecord(f"not an IPNS record: {error}") from None
    except InvalidKey as error:
        raise InvalidRecord(str(error)) from None
    record = _record(message, signature, data)
    if now is not None and record.expires <= now:
        ended = format_time(record.expires)
        raise InvalidRecord(f"IPNS record expired at {ended}; it pointed to {record.value[:200]!r}")
    return record


def best(records: Iterable[Record]) -> Record | None:
    """Return the newest record: highest sequence, then latest expiry, then highest value.

    Only signed values count. Of records that are equal in those, the first one wins, so pass the
    stored one first. All `records` must be of one name. If there are none, the result is None.
    """
    return max(
        records, key=lambda record: (record.sequence, record.expires, record.value), default=None
    )


def next_sequence(known: int, now: int) -> int:
    """Return the sequence of a new record: the time in milliseconds, or else more than `known`.

    So a later publication wins even if it is made on a machine that has only the key. `known` is
    the highest sequence that the name is known to have had, and `now` is in nanoseconds since 1970.
    """
    return max(known + 1, now // 10**6)


def republish_due(record: Record, now: int, lifetime: int = DEFAULT_LIFETIME) -> bool:
    """Return whether less than half of a record's lifetime is left.

    `now` is in nanoseconds since 1970. `lifetime` is that of a new record, in nanoseconds.
    """
    return record.expires - now < lifetime // 2


def renew(key: PrivateKey, record: Record, now: int) -> Record:
    """Sign a record again with the same value and sequence, valid from `now` on.

    The later expiry wins, so the new record replaces the old one, but not a newer one with another
    value.

    Args:
        key: The key that has signed `record`. This is not checked.
        record: It may have expired. Its TTL is kept.
        now: In nanoseconds since 1970. The new record expires `DEFAULT_LIFETIME` later.
    """
    return create(
        key, record.value, sequence=record.sequence, expires=now + DEFAULT_LIFETIME, ttl=record.ttl
    )


def format_time(nanoseconds: int) -> str:
    """Format `nanoseconds` since 1970 as an RFC 3339 time with nanoseconds, in UTC."""
    seconds, rest = divmod(nanoseconds, SECOND)
    return f"{_EPOCH + timedelta(seconds=seconds):%Y-%m-%dT%H:%M:%S}.{rest:09d}Z"


def parse_time(text: str) -> int:
    """Parse an RFC 3339 time into nanoseconds since 1970. Raises InvalidRecord.

    `text` needs a time zone, and may have nine decimals: "2030-01-02T03:04:05.5Z".
    """
    head, dot, tail = text.partition(".")
    digits = tail[: len(tail) - len(tail.lstrip("0123456789"))] if dot else ""
    zone = tail[len(digits) :] if dot else ""
    try:
        moment = datetime.fromisoformat(head + zone if dot else text)
        if moment.tzinfo is not None:
            moment = moment.astimezone(UTC)  # which may be before the year 1
    except (ValueError, OverflowError):
        raise InvalidRecord(f"not a time: {text[:40]!r}") from None
    if moment.tzinfo is None or len(digits) > 9:
        raise InvalidRecord(f"not a time: {text[:40]!r}")
    whole = (moment - _EPOCH) // timedelta(seconds=1)
    return whole * SECOND + int(digits.ljust(9, "0"))


def _record(message: dict[int, int | bytes], signature: bytes, data: bytes) -> Record:
    try:
        values: Any = dagcbor.decode(data)
    except (InvalidBlock, LimitExceeded) as error:
        raise InvalidRecord(f"IPNS record data: {error}") from None
    names = {**_NUMBERS, **_BLOBS}
    if not isinstance(values, dict) or not values.keys() >= set(names.values()):
        raise InvalidRecord("IPNS record data has a missing field")
    for field, name in names.items():
        kind = bytes if field in _BLOBS else int
        if type(values[name]) is not kind:
            raise InvalidRecord(f"IPNS record data: {name} has the wrong type")
    if message.get(1) or message.get(2):
        for field, name in names.items():
            if message.get(field, b"" if field in _BLOBS else 0) != values[name]:
                raise InvalidRecord(f"IPNS record: {name} differs from the signed value")
    if values["ValidityType"] != 0:
        raise InvalidRecord(f"IPNS record has the unknown validity type {values['ValidityType']}")
    try:
        value, validity = values["Value"].decode(), values["Validity"].decode()
    except UnicodeDecodeError:
        raise InvalidRecord("IPNS record has a value that is not text") from None
    if min(values["Sequence"], values["TTL"]) < 0:
        raise InvalidRecord("IPNS record has a negative number")
    old_signature, key = message.get(2), message.get(7)
    parts = []
    if isinstance(old_signature, bytes) and 0 < len(old_signature) <= _SIGNATURE_SIZE:
        parts += _old_fields(values, old_signature)
    if isinstance(key, bytes) and key:
        parts.append(blob(7, key))
    raw = b"".join([*parts, blob(8, signature), blob(9, data)])
    return Record(raw, value, values["Sequence"], parse_time(validity), values["TTL"])


def _old_fields(values: dict[str, Any], signature: bytes) -> list[bytes]:
    """Return the fields for readers from before 2021. `signature` is `signatureV1`."""
    parts = [blob(1, values["Value"]), blob(2, signature), number(3, values["ValidityType"])]
    return [
        *parts,
        blob(4, values["Validity"]),
        number(5, values["Sequence"]),
        number(6, values["TTL"]),
    ]
