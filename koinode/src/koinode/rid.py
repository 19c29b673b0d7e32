"""Resource identifiers: `<scheme>:<reference>`, or `orn:` and `urn:` with a namespace.

A RID identifies one object; the part before its reference is the object's *type*. Types are
classes: `KoiNetNode` is a type, and `KoiNetNode("name+hash")` is a RID of that type. Undeclared
types are created when first read, and accept any reference. The grammar is that of rid-lib 3:
only empty parts and malformed types are errors.

>>> rid = RID.from_string("orn:example.note:a:b")
>>> str(type(rid)), rid.reference
('orn:example.note', 'a:b')
"""

from __future__ import annotations

import json
import sys
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Any, ClassVar, cast
from uuid import uuid4

from .errors import InvalidRid

if TYPE_CHECKING:
    from typing import Self

NAMESPACE_SCHEMES = frozenset({"orn", "urn"})
MAX_DYNAMIC_TYPES = 4096
MAX_CACHED_LENGTH = 1000
"""The longest RID or undeclared type that is cached. Both can come from strangers."""
_HEX = frozenset("0123456789abcdef")

_declared: dict[str, RIDType] = {}


class RIDType(type):
    """The metaclass of RID classes: types with the same string are equal.

    Args:
        name: The name of the new class.
        bases: Its base classes.
        body: Its attributes, including `scheme` and `namespace`.
        declare: Whether to register it, so that RIDs of its type are parsed into it.
    """

    scheme: str | None
    namespace: str | None
    text: str

    def __new__(
        mcs, name: str, bases: tuple[type, ...], body: dict[str, Any], *, declare: bool = True
    ) -> RIDType:
        """Create a class; later declarations of its type string usually return the first."""
        cls = super().__new__(mcs, name, bases, body)
        text = type_string(cls.scheme, cls.namespace)
        cls.text = text
        if text and declare:
            known = _declared.setdefault(text, cls)
            _parse_cached.cache_clear()
            # `super()` only works in the class in which the method was defined.
            # A subclass that keeps the type of its parent is there for its own methods.
            return cls if "__classcell__" in body or issubclass(cls, known) else known
        return cls

    @classmethod
    def from_string(cls, text: str) -> RIDType:
        """Return the type named `scheme` or `scheme:namespace`; raise InvalidRid otherwise.

        Args:
            text: Such as "https" or "orn:koi-net.node".
        """
        if not isinstance(text, str):
            raise InvalidRid(f"a RID type must be a string, not {type(text).__name__}")
        return _declared.get(text) or _from_rid_lib(text) or _dynamic(text)

    @classmethod
    def of(cls, kind: Any) -> RIDType:
        """Return the type for a class, also one of rid-lib, or for text.

        Args:
            kind: A RID class, or a string such as "orn:koi-net.node".
        """
        if isinstance(kind, cls):
            return kind
        if not _is_rid_lib(type(kind)):
            return cls.from_string(kind)
        rid_type = cls.from_string(str(kind))
        kind.register(rid_type)  # makes isinstance() and rid-lib's own checks accept our RIDs
        return rid_type

    @property
    def context(cls) -> str:
        """The type string, under its name in rid-lib 3.2."""
        return cls.text

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: Any) -> Any:
        """Return a pydantic schema that accepts RID types as classes or as text."""
        from pydantic_core import core_schema  # noqa: PLC0415 (optional)

        return core_schema.no_info_plain_validator_function(
            cls.of,
            serialization=core_schema.plain_serializer_function_ser_schema(str),
        )

    def __str__(cls) -> str:
        return cls.text or cls.__name__

    def __repr__(cls) -> str:
        return f"<RIDType {cls}>"

    def __eq__(cls, other: object) -> bool:
        if cls is other:
            return True
        if isinstance(other, RIDType):
            return cls.text == other.text and bool(cls.text)
        return _is_rid_lib(type(other)) and bool(cls.text) and str(other) == cls.text

    def __hash__(cls) -> int:
        return hash(cls.text)


def type_string(scheme: str | None, namespace: str | None) -> str:
    """Return `scheme[:namespace]`, or the empty string for an abstract class."""
    if not scheme or (scheme in NAMESPACE_SCHEMES and not namespace):
        return ""
    return f"{scheme}:{namespace}" if namespace else scheme


def _dynamic(text: str) -> RIDType:
    return _make_type_cached(text) if len(text) <= MAX_CACHED_LENGTH else _make_type(text)


def _make_type(text: str) -> RIDType:
    scheme, colon, namespace = text.partition(":")
    spaced = scheme in NAMESPACE_SCHEMES
    if not scheme or ":" in namespace or bool(colon) != spaced or bool(namespace) != spaced:
        raise InvalidRid(f"not a RID type: {text[:100]!r}")
    body = {"scheme": scheme, "namespace": namespace or None}
    return RIDType("UndeclaredRID", (RID,), body, declare=False)


_make_type_cached = lru_cache(maxsize=MAX_DYNAMIC_TYPES)(_make_type)


def _is_rid_lib(metaclass: type) -> bool:
    return metaclass.__module__ == "rid_lib.core"


def _from_rid_lib(text: str) -> RIDType | None:
    """Return a type that was declared with rid-lib, by the program or a package it imports.

    Its RIDs have the attributes of rid-lib's class, and pass isinstance() checks for it.
    """
    rid_lib: Any = sys.modules.get("rid_lib.core")
    table: dict[str, Any] = getattr(getattr(rid_lib, "RIDType", None), "type_table", {})
    if text not in table:
        return None
    theirs = table[text]

    class Shared(RID):
        scheme = theirs.scheme
        namespace = theirs.namespace

        def __init__(self, *args: Any, **kwargs: Any) -> None:
            self._theirs = theirs(*args, **kwargs)
            RID.__init__(self, self._theirs.reference)

        @classmethod
        def from_reference(cls, reference: str) -> Self:
            parsed = theirs.from_reference(reference)
            rid = cls.__new__(cls)
            vars(rid)["_theirs"] = parsed
            RID.__init__(rid, parsed.reference)
            return rid

        def __getattr__(self, name: str) -> Any:
            if name.startswith("_"):
                raise AttributeError(name)
            return getattr(self._theirs, name)

    Shared.__name__ = theirs.__name__
    theirs.register(Shared)
    return Shared


class RID(metaclass=RIDType):
    """A resource identifier. Compared, ordered and hashed as text; immutable by convention.

    Declare a type by subclassing with `scheme` and `namespace`. A subclass that parses its
    reference overrides `from_reference` and the `reference` property.
    """

    scheme: ClassVar[str | None] = None
    namespace: ClassVar[str | None] = None
    _string: str

    def __init__(self, reference: str) -> None:
        if not reference:
            raise InvalidRid("the reference of a RID cannot be empty")
        self._reference = reference

    @property
    def reference(self) -> str:
        """The part after the type, including any colons."""
        return self._reference

    @classmethod
    def from_reference(cls, reference: str) -> Self:
        """Return the RID of this type with this reference; raise InvalidRid.

        Args:
            reference: The part after the type, such as "1" in `orn:example.note:1`.
        """
        return cls(reference)

    @staticmethod
    def of(rid: Any) -> RID:
        """Return the RID for a RID, also one of rid-lib, or for text.

        Args:
            rid: A RID object, or a string such as "orn:example.note:1".
        """
        if isinstance(rid, RID):
            return rid
        return RID.from_string(str(rid) if _is_rid_lib(type(type(rid))) else rid)

    @staticmethod
    def from_string(text: str) -> RID:
        """Parse a RID; raise InvalidRid. The result is an instance of its type's class.

        Args:
            text: A type and a reference, such as "orn:example.note:1".
        """
        if not isinstance(text, str):
            raise InvalidRid(f"a RID must be a string, not {type(text).__name__}")
        return _parse_cached(text) if len(text) <= MAX_CACHED_LENGTH else _parse(text)

    @property
    def context(self) -> str:
        """The string of the RID's type."""
        return type(self).text

    def __str__(self) -> str:
        try:
            return self._string
        except AttributeError:
            self._string = f"{type(self).text}:{self.reference}"
            return self._string

    def __repr__(self) -> str:
        return f"<{type(self).__name__} RID {str(self)!r}>"

    def __eq__(self, other: object) -> bool:
        try:
            same: bool = self._string == cast("Any", other)._string
        except AttributeError:
            return isinstance(other, RID) and str(self) == str(other)
        return same

    def __lt__(self, other: RID) -> bool:
        return str(self) < str(other)

    def __hash__(self) -> int:
        try:
            return hash(self._string)
        except AttributeError:
            return hash(str(self))

    @classmethod
    def __get_pydantic_core_schema__(cls, source: Any, handler: Any) -> Any:
        """Return a pydantic schema for RIDs; pydantic itself is not a dependency."""
        from pydantic_core import core_schema  # noqa: PLC0415 (optional)

        def read(value: Any) -> Any:
            rid = RID.of(value)
            if not isinstance(rid, cls) and type(rid) != cls:  # noqa: E721 (equal by text)
                raise InvalidRid(f"{rid} is not a {cls.__name__}")
            return rid

        return core_schema.no_info_plain_validator_function(
            read, serialization=core_schema.plain_serializer_function_ser_schema(str)
        )

    @classmethod
    def __get_pydantic_json_schema__(cls, schema: Any, handler: Any) -> Any:
        """Return the JSON schema of a RID to pydantic."""
        return {"type": "string", "description": "resource identifier"}


def _parse(text: str) -> RID:
    scheme, colon, rest = text.partition(":")
    kind = scheme
    if scheme in NAMESPACE_SCHEMES:
        namespace, colon, rest = rest.partition(":")
        kind = f"{scheme}:{namespace}"
    if not scheme or not colon or not rest:
        raise InvalidRid(f"not a RID: {text[:100]!r}")
    cls: Any = RIDType.from_string(kind)
    try:
        rid: RID = cls.from_reference(rest)
    except (TypeError, LookupError, ValueError, AttributeError) as error:
        raise InvalidRid(f"not a RID of type {kind}: {error}") from None
    return rid


_parse_cached = lru_cache(maxsize=8192)(_parse)


class ORN(RID):
    """The base class for types of the `orn` scheme: set `namespace` in a subclass."""

    scheme: ClassVar[str | None] = "orn"


class HTTP(RID):
    """A web page with an `http:` address."""

    scheme: ClassVar[str | None] = "http"


class HTTPS(RID):
    """A web page with an `https:` address."""

    scheme: ClassVar[str | None] = "https"


class KoiNetNode(ORN):
    """`orn:koi-net.node:<name>+<id>`: the id is the hash of a key, or a UUID (protocol 1.0).

    Args:
        name: The readable part or, without `id`, the whole reference.
        id: The part after the plus sign.
    """

    namespace: ClassVar[str | None] = "koi-net.node"

    def __init__(self, name: str, id: str | None = None) -> None:  # noqa: A002
        super().__init__(name if id is None else f"{name}+{id}")
        self.name, self.id = self._split(self.reference)

    @staticmethod
    def _split(reference: str) -> tuple[str, str]:
        name, plus, rest = reference.partition("+")
        if not plus or "+" in rest:
            raise InvalidRid(f"a node's reference must be <name>+<id>, not {reference[:100]!r}")
        return name, rest

    @property
    def uuid(self) -> str:
        """The id, under its name in protocol 1.0."""
        return self.id

    @property
    def hash(self) -> str:
        """The id, under its name since protocol 1.1."""
        return self.id

    @property
    def names_key(self) -> bool:
        """Whether the id has the form of a key's hash, so that the node must have that key."""
        return _is_sha256(self.id)

    @classmethod
    def generate(cls, name: str) -> KoiNetNode:
        """Return a new RID as in protocol 1.0, from the name and a random UUID.

        Args:
            name: The readable part of the RID, which need not be unique.
        """
        return cls(name, str(uuid4()))


class KoiNetEdge(ORN):
    """`orn:koi-net.edge:<id>`: the id may be any unique text."""

    namespace: ClassVar[str | None] = "koi-net.edge"

    @property
    def id(self) -> str:
        """The reference."""
        return self.reference

    @classmethod
    def generate(cls, source: RID, target: RID) -> KoiNetEdge:
        """Return the RID of the edge between two nodes, as in protocol 1.1 and later.

        Args:
            source: The node that provides the events.
            target: The node that subscribes to them.
        """
        return cls(sha256(f"{source}{target}".encode()).hexdigest())

    def fits(self, source: RID, target: RID) -> bool:
        """Return False if the id is a SHA-256, but not that of these two nodes.

        Anybody can compute the RID that a subscription will have, and could take it beforehand.

        Args:
            source: The node that provides the events.
            target: The node that subscribes to them.
        """
        if not _is_sha256(self.id) or self == self.generate(source, target):
            return True
        # Protocol 1.0 hashes a JSON object.
        ends = json.dumps({"source": str(source), "target": str(target)})
        return self.id == sha256(ends.encode()).hexdigest()


def _is_sha256(text: str) -> bool:
    return len(text) == 64 and set(text) <= _HEX
