"""Base class of the protocol's models, and their JSON encoding and decoding.

Models are plain dataclasses, encoded and decoded by msgspec. They can also be used in FastAPI
routes and pydantic models: the hooks below build pydantic's schema only when pydantic requests
it.
"""

from __future__ import annotations

import dataclasses
from contextlib import suppress
from enum import Enum
from functools import lru_cache
from typing import TYPE_CHECKING, Any, TypeVar, cast

import msgspec

from . import routes
from .canonical import to_json_value, wire_form
from .errors import InvalidContents, InvalidRid, MalformedMessage
from .rid import RID, RIDType

if TYPE_CHECKING:
    from collections.abc import Container
    from typing import Self

T = TypeVar("T")
E = TypeVar("E", bound=Enum)


class WireModel:
    """Base class of the models; equality, order and repr are those of the dataclass."""

    __slots__ = ()

    def to_json(self) -> bytes:
        """Return compact JSON; fields that are None are written as null."""
        return wire_form(self)

    # The following methods exist for programs written for the original's pydantic models.

    def model_dump(
        self,
        *,
        mode: str = "python",
        by_alias: bool = False,
        exclude: Container[str] = (),
        exclude_none: bool = False,
    ) -> dict[str, Any]:
        """Return the fields as JSON values; `mode` and `by_alias` have no effect.

        Args:
            mode: Accepted for compatibility with pydantic.
            by_alias: Accepted for compatibility with pydantic.
            exclude: The names of top-level fields to leave out.
            exclude_none: Whether to leave out fields whose value is None.
        """
        del mode, by_alias
        plain = {name: value for name, value in to_plain(self).items() if name not in exclude}
        return _without_none(plain) if exclude_none else plain

    def model_dump_json(self, *, indent: int | None = None, exclude_none: bool = False) -> str:
        """Return JSON text.

        Args:
            indent: Spaces for each level; None for a single line.
            exclude_none: Whether to leave out fields whose value is None.
        """
        encoded = wire_form(self.model_dump(exclude_none=exclude_none))
        return (encoded if indent is None else msgspec.json.format(encoded, indent=indent)).decode()

    @classmethod
    def model_validate(cls, value: Any) -> Self:
        """Convert JSON values to this model; raise InvalidContents.

        Args:
            value: A dict of JSON values, or an instance of this class, which is returned as it is.
        """
        return value if isinstance(value, cls) else convert(value, cls)

    @classmethod
    def model_validate_json(cls, text: str | bytes) -> Self:
        """Parse JSON text; raise MalformedMessage.

        Args:
            text: One JSON object, as a string or in UTF-8.
        """
        return decode(text.encode() if isinstance(text, str) else text, cls)

    def model_copy(self, *, update: dict[str, Any] | None = None) -> Self:
        """Return a copy, with some fields changed.

        Args:
            update: New values by the name of their field.
        """
        return cast("Self", dataclasses.replace(cast("Any", self), **(update or {})))

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: Any) -> Any:
        """Return pydantic's core schema of this model."""
        from pydantic_core import core_schema  # noqa: PLC0415 (optional)

        def read(value: Any) -> Any:
            signed = routes.read(value, cls) if isinstance(value, dict) else None
            if signed is not None:
                return signed
            # FastAPI passes the raw body if the request has no JSON content type, as with clients
            # of protocol 1.0.
            model = (
                cls.model_validate_json(value)
                if isinstance(value, bytes)
                else cls.model_validate(value)
            )
            if not isinstance(value, cls):
                routes.check_unsigned(model)
            return model

        return core_schema.no_info_plain_validator_function(
            read,
            serialization=core_schema.plain_serializer_function_ser_schema(
                lambda value: routes.answer(value, to_plain(value))
            ),
        )

    @classmethod
    def __get_pydantic_json_schema__(cls, schema: Any, handler: Any) -> Any:
        """Return the JSON schema of this model to pydantic."""
        return json_schema(cls)


def fast_members(kind: type[E]) -> type[E]:
    """Make `Kind.MEMBER` a plain attribute; before Python 3.12, each access is a function call."""
    for name, member in kind.__members__.items():
        type.__setattr__(kind, name, member)
    return kind


def _without_none(plain: dict[str, Any]) -> dict[str, Any]:
    """Remove fields that are None from models, but not from contents."""
    kept: dict[str, Any] = {}
    for name, value in plain.items():
        if isinstance(value, dict) and name != "contents":
            kept[name] = _without_none(value)
        elif isinstance(value, list):
            kept[name] = [_without_none(v) if isinstance(v, dict) else v for v in value]
        elif value is not None:
            kept[name] = value
    return kept


def read_rid(kind: type[Any], value: Any) -> Any:
    """Convert text to a RID or a RID type; the hook of every decoder."""
    if kind is RID and type(value) is str:
        return RID.from_string(value)
    if issubclass(kind, RIDType):
        return RIDType.of(value)
    rid = RID.of(value)
    if not isinstance(rid, kind) and str(type(rid)) != str(kind):
        raise InvalidRid(f"{rid} is not a {kind.__name__}")
    return rid


@lru_cache(maxsize=256)
def _decoder(kind: Any, *, strict: bool) -> msgspec.json.Decoder[Any]:
    return msgspec.json.Decoder(kind, dec_hook=read_rid, strict=strict)


def decode(body: bytes, kind: type[T]) -> T:
    """Parse a JSON body as one of the models; raise MalformedMessage.

    The second, lenient attempt accepts what pydantic accepts: numbers for times, "5" for 5.
    """
    with suppress(msgspec.MsgspecError, UnicodeError, RecursionError, ValueError):
        return cast("T", _decoder(cast("Any", kind), strict=True).decode(body))
    try:
        return cast("T", _decoder(cast("Any", kind), strict=False).decode(body))
    except (msgspec.MsgspecError, UnicodeError, RecursionError, ValueError) as error:
        raise MalformedMessage(_readable(error)) from None


def convert(value: Any, kind: type[T]) -> T:
    """Convert JSON values to one of the models; raise InvalidContents."""
    try:
        return msgspec.convert(value, kind, dec_hook=read_rid, strict=False)
    except (msgspec.MsgspecError, RecursionError, ValueError) as error:
        raise InvalidContents(_readable(error)) from None


def to_plain(value: Any) -> Any:
    """Return a model as dicts, lists and text."""
    return msgspec.to_builtins(value, enc_hook=to_json_value)


def as_text(kind: type[Any]) -> dict[str, Any]:
    """Return the JSON schema of RIDs and RID types, which are strings."""
    if issubclass(kind, RID):
        return {"type": "string", "description": "resource identifier"}
    if issubclass(kind, RIDType):
        return {"type": "string", "description": "type of a resource identifier"}
    raise NotImplementedError(kind)


def json_schema(cls: type[Any]) -> dict[str, Any]:
    """Return one self-contained JSON schema, with references replaced by their definitions."""
    (schema,), parts = msgspec.json.schema_components([cls], schema_hook=as_text)
    return cast("dict[str, Any]", _inlined(schema, parts))


def _inlined(node: Any, parts: dict[str, Any]) -> Any:
    if isinstance(node, list):
        return [_inlined(item, parts) for item in node]
    if not isinstance(node, dict):
        return node
    if "$ref" in node:
        return _inlined(parts[node["$ref"].rsplit("/", 1)[1]], parts)
    return {key: _inlined(value, parts) for key, value in node.items()}


def _readable(error: BaseException) -> str:
    return str(error)[:300] or type(error).__name__
