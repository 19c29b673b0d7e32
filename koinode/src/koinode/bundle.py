"""Manifest and Bundle: the metadata of an object, and the object with its contents.

A manifest is a RID, a time and the hash of the contents; a bundle adds the contents, a
JSON object. Times are aware datetimes in UTC: a time without a zone is taken as UTC, other
zones are converted. RID protocol, as rid-lib 3 has it.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any, TypeVar, cast

import msgspec

from .canonical import content_hash, matches, wire_form
from .errors import InvalidContents
from .model import WireModel, convert
from .rid import RID

T = TypeVar("T")

_HASH_LENGTH = 64


@dataclass(frozen=True, slots=True)
class Manifest(WireModel):
    """The metadata of an object: its RID, its time, and the SHA-256 of its contents (hex)."""

    rid: RID
    """The identifier of the object, such as `orn:example.note:1`."""
    timestamp: datetime
    """When this version was made. It is converted to UTC."""
    sha256_hash: str
    """The hash of the contents as canonical JSON. Text that is too long for one becomes empty."""

    def __post_init__(self) -> None:
        if len(self.sha256_hash) > _HASH_LENGTH:
            # It matches no contents, and would be stored. An error would lose the other events of
            # the message, because koi-net forwards any text as a hash.
            object.__setattr__(self, "sha256_hash", "")
        rid: Any = self.rid
        if not isinstance(rid, RID):
            object.__setattr__(self, "rid", RID.of(rid))
        zone = self.timestamp.tzinfo
        if zone is not UTC:
            object.__setattr__(self, "timestamp", in_utc(self.timestamp))

    @classmethod
    def generate(cls, rid: RID, contents: Any, *, now: datetime | None = None) -> Manifest:
        """Return a manifest for `contents` as of `now` (default: the current time).

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
            contents: The object's data: a dict of JSON values, or a model.
            now: The time of this version, with a time zone.
        """
        plain = plain_contents(contents) if hasattr(contents, "model_dump") else contents
        return cls(rid, now or datetime.now(UTC), content_hash(plain))


@dataclass(frozen=True, slots=True)
class Bundle(WireModel):
    """A manifest and the contents that it describes."""

    manifest: Manifest
    """The RID, time and hash of one version of an object."""
    contents: dict[str, Any]
    """The object's data, as JSON values."""

    @classmethod
    def generate(cls, rid: RID, contents: Any, *, now: datetime | None = None) -> Bundle:
        """Return a bundle of `contents` (a dict, or a model) as of `now`.

        Raises InvalidContents if the contents cannot be written as JSON.

        Args:
            rid: The identifier of the object, such as `orn:example.note:1`.
            contents: The object's data: a dict of JSON values, or a model.
            now: The time of this version, with a time zone.
        """
        plain = plain_contents(contents)
        return cls(Manifest.generate(rid, plain, now=now), plain)

    @property
    def rid(self) -> RID:
        """The identifier of the object."""
        return self.manifest.rid

    @property
    def verified(self) -> bool:
        """Whether the contents match the hash in the manifest. Computes one hash."""
        return matches(self.contents, self.manifest.sha256_hash)

    def validate_contents(self, kind: type[T]) -> T:
        """Return the contents as a model such as NodeProfile; raise InvalidContents.

        Pydantic models raise pydantic's own errors.

        Args:
            kind: The class to convert to, such as a `WireModel` or a pydantic model.
        """
        validate: Any = getattr(kind, "model_validate", None)
        if validate is not None and not issubclass(kind, WireModel):
            return cast("T", validate(self.contents))
        return convert(self.contents, kind)


def utc_now() -> datetime:
    """Return the current time in UTC; the default `clock` everywhere in this package."""
    return datetime.now(UTC)


def in_utc(time: datetime) -> datetime:
    """Convert a time to UTC; a time without a zone is taken as UTC."""
    try:
        return time.replace(tzinfo=UTC) if time.tzinfo is None else time.astimezone(UTC)
    except OverflowError:
        raise InvalidContents("the timestamp is out of range") from None


def plain_contents(contents: Any) -> dict[str, Any]:
    """Return `contents` as a dict of JSON values, as a peer will decode it."""
    dumped = contents.model_dump(mode="json") if hasattr(contents, "model_dump") else contents
    decoded = msgspec.json.decode(wire_form(dumped))
    if not isinstance(decoded, dict):
        raise InvalidContents("contents must be a JSON object")
    return decoded
