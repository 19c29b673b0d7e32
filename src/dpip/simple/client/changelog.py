"""Client for an index's changelog (XML-RPC).

`changelog_since_serial` returns some tens of thousands of events at most, sorted by serial, so it
is called repeatedly with the last serial. `changelog_last_serial` and `list_packages_with_serial`
return the current serials of the index and its projects. If the pages of an index are at
`…/simple/`, its changelog is at `…/pypi`, if it has one.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from xml.parsers import expat

from dpip.base.http.urls import without_credentials
from dpip.simple.client.transport import ask, body
from dpip.simple.model import is_valid_name
from dpip.simple.names import normalize
from dpip.simple.repository import UpstreamInvalid, UpstreamUnavailable

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable

    from dpip.base.http.async_transport import AsyncTransport


REMOVED = "remove project"
MAX_PAGES = 100
"""Maximum number of responses. Beyond that, comparing project lists is faster."""


@dataclass(frozen=True, slots=True)
class ChangelogEvent:
    """An event of a project (normalized name). `action` is the text from the index."""

    name: str
    serial: int
    action: str

    @property
    def is_removal(self) -> bool:
        """Whether the whole project was removed."""
        return self.action == REMOVED


def changelog_url(index_url: str) -> str | None:
    """Return the URL of an index's changelog, or None if it is unknown."""
    location = index_url.rstrip("/")
    return f"{location.removesuffix('/simple')}/pypi" if location.endswith("/simple") else None


class Changelog:
    """Changelog at a URL. Raises UpstreamUnavailable if there is none, and UpstreamInvalid."""

    def __init__(self, url: str, transport: AsyncTransport) -> None:
        self._url = url
        self._transport = transport

    @property
    def origin(self) -> str:
        """URL without credentials, which identifies the source of the serials."""
        return without_credentials(self._url)

    async def last_serial(self) -> int:
        """Return the newest serial."""
        found = await self._call("changelog_last_serial")
        if not _is_serial(found):
            raise UpstreamInvalid(f"{self.origin} sent an invalid serial")
        return int(found)

    async def packages(self) -> dict[str, int]:
        """Return the newest serial of each project, by normalized name."""
        found = await self._call("list_packages_with_serial")
        if not isinstance(found, dict) or not all(map(_is_serial, found.values())):
            raise UpstreamInvalid(f"{self.origin} sent an invalid list of serials")
        return {normalize(name): serial for name, serial in found.items() if is_valid_name(name)}

    async def since(self, serial: int) -> AsyncIterator[ChangelogEvent]:
        """Yield the events after `serial` in order."""
        for _ in range(MAX_PAGES):
            rows = await self._call("changelog_since_serial", serial)
            if not isinstance(rows, list):
                raise UpstreamInvalid(f"{self.origin} sent an invalid list of events")
            if not rows:
                return
            before = serial
            for row in rows:
                event = _event(row)
                if event.serial < serial:
                    raise UpstreamInvalid(f"{self.origin} sent events in the wrong order")
                serial = event.serial
                if is_valid_name(event.name):
                    yield event
            if serial == before:
                raise UpstreamInvalid(f"{self.origin} sent the same events again")
        raise UpstreamUnavailable(f"{self.origin} sent too many events")

    async def _call(self, method: str, *numbers: int) -> Any:
        reader = XmlRpcReader()
        headers, call = {"Content-Type": "text/xml"}, encode_call(method, *numbers)
        async with ask(self._transport, self._url, headers, data=call) as response:
            if response.status != 200:
                raise UpstreamUnavailable(f"{self.origin} returned {response.status}")
            async for piece in body(response, self._url):
                reader.feed(piece)
        return reader.finish()


def _is_serial(value: Any) -> bool:
    return isinstance(value, int) and not isinstance(value, bool) and value >= 0


def _event(row: Any) -> ChangelogEvent:
    """Decode (name, version, time, action, serial)."""
    match row:
        case [str(name), _, _, action, serial] if _is_serial(serial):
            return ChangelogEvent(
                normalize(name), serial, action if isinstance(action, str) else ""
            )
    raise UpstreamInvalid("the changelog of the index has an invalid event")


# Minimal XML-RPC (http://xmlrpc.com/spec.md): calls with integers, and an incremental decoder.
# Responses are untrusted. Document types are rejected, so there are no entities, and size, depth
# and number of values are limited.


MEBIBYTE = 2**20
MAX_RESPONSE = 64 * MEBIBYTE
"""Maximum size of a response in bytes. Fifty thousand events take about 20 MB."""
MAX_VALUES = 2_000_000
MAX_DEPTH = 32
"""Maximum depth of elements. Fields of an event are at depth nine."""
MAX_DIGITS = 20

Value = Any
"""None, bool, int, float, str, or a list or dict of values."""


def encode_call(method: str, *numbers: int) -> bytes:
    """Return the body of a call."""
    params = "".join(f"<param><value><int>{number}</int></value></param>" for number in numbers)
    return (
        f"<?xml version='1.0'?>\n<methodCall><methodName>{method}</methodName>"
        f"<params>{params}</params></methodCall>\n"
    ).encode()


class XmlRpcReader:
    """Incremental decoder for responses."""

    def __init__(self) -> None:
        self._parser = expat.ParserCreate()
        self._parser.buffer_text = True
        self._parser.StartDoctypeDeclHandler = _refuse_doctype
        self._parser.StartElementHandler = self._start
        self._parser.EndElementHandler = self._end
        self._parser.CharacterDataHandler = self._take_text
        self._size = self._values = self._depth = 0
        self._text: list[str] = []
        self._kind: str | None = None
        self._open: list[list[Value] | dict[str, Value]] = [[]]
        self._names: list[str] = []
        self._is_fault = False

    def feed(self, data: bytes) -> None:
        """Add data. Raises UpstreamInvalid."""
        self._size += len(data)
        if self._size > MAX_RESPONSE:
            raise UpstreamInvalid(f"the XML-RPC response exceeds {MAX_RESPONSE} bytes")
        self._parse(data, final=False)

    def finish(self) -> Value:
        """Return the value. Raises UpstreamInvalid, and UpstreamUnavailable for a fault."""
        self._parse(b"", final=True)
        [values] = self._open
        if not isinstance(values, list) or len(values) != 1:
            raise UpstreamInvalid("the XML-RPC response does not have exactly one value")
        if self._is_fault:
            raise UpstreamUnavailable(f"the index refused an XML-RPC call: {_fault(values[0])}")
        return values[0]

    def _parse(self, data: bytes, *, final: bool) -> None:
        try:
            self._parser.Parse(data, final)
        except expat.ExpatError as error:
            raise UpstreamInvalid(f"the XML-RPC response is not valid XML: {error}") from None

    def _start(self, tag: str, _attributes: object) -> None:
        self._depth += 1
        if self._depth > MAX_DEPTH:
            raise UpstreamInvalid("the XML-RPC response has too many nested values")
        self._text.clear()
        if tag == "fault":
            self._is_fault = True
        elif tag == "value":
            self._kind = "string"
        elif tag in {"array", "struct"}:
            self._kind = None
            self._open.append([] if tag == "array" else {})
        elif tag in _SCALARS:
            self._kind = tag

    def _end(self, tag: str) -> None:
        self._depth -= 1
        if tag == "name":
            self._names.append("".join(self._text))
        elif tag in {"array", "struct"}:
            self._keep(self._open.pop())
        elif tag in _SCALARS or (tag == "value" and self._kind is not None):
            # Text without an element of its own is a string.
            self._keep(_scalar(self._kind or tag, "".join(self._text)))
        elif tag not in _FRAME:
            raise UpstreamInvalid(f"the XML-RPC response has an unknown element {tag!r}")
        self._text.clear()

    def _take_text(self, text: str) -> None:
        self._text.append(text)

    def _keep(self, value: Value) -> None:
        self._values += 1
        if self._values > MAX_VALUES:
            raise UpstreamInvalid(f"the XML-RPC response has more than {MAX_VALUES} values")
        self._kind = None
        inside = self._open[-1]
        if isinstance(inside, list):
            inside.append(value)
        elif self._names:
            inside[self._names.pop()] = value
        else:
            raise UpstreamInvalid("the XML-RPC response has a member without a name")


def _refuse_doctype(*_: object) -> None:
    raise UpstreamInvalid("the XML-RPC response has a document type")


def _fault(value: Value) -> str:
    text = value.get("faultString") if isinstance(value, dict) else None
    return str(text)[:200]


def _integer(text: str) -> int:
    if len(text) > MAX_DIGITS:
        raise ValueError(text[:MAX_DIGITS])
    return int(text)


_SCALARS: dict[str, Callable[[str], Value]] = {
    "string": str,
    "int": _integer,
    "i4": _integer,
    "i8": _integer,
    "boolean": lambda text: {"0": False, "1": True}[text],
    "double": float,
    "dateTime.iso8601": str,
    "base64": str,
    "nil": lambda _: None,
}
_FRAME = {
    "methodResponse", "params", "param", "fault", "value", "array", "data", "struct", "member",
    "name",
}  # fmt: skip


def _scalar(kind: str, text: str) -> Value:
    try:
        return _SCALARS[kind](text if kind == "string" else text.strip())
    except (ValueError, KeyError):
        raise UpstreamInvalid(f"invalid XML-RPC {kind}: {text[:50]!r}") from None
