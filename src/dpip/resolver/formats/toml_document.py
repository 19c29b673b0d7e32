"""TOML documents whose errors and values know their line.

The parser reports lines of syntax errors only. So a valid document is scanned once more, for
brackets, commas and keys, which is enough to tell where each value begins.
"""

from __future__ import annotations

import re
from collections import deque
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar

from dpip.base.errors import UsageError
from dpip.base.files import toml
from dpip.resolver.places import RequirementPlace

if TYPE_CHECKING:
    from collections.abc import Iterator

Keys = tuple[str | int, ...]
"""The way to a value: keys of tables, and positions in arrays."""
Value = TypeVar("Value")

_WORD = r"""[\w+:-]+|"(?:[^"\\\n]|\\.)*"|'[^'\n]*'"""
"""A bare key, a piece of a number or a date, or a string on one line."""
_LONG_STRING = r"""\"\"\"(?:[^\\]|\\[\s\S])*?"{3,5}|'''[\s\S]*?'{3,5}"""
_PUNCTUATION = r"[\[\]{},=\n]"
_COMMENT = r"\#.*"
_TOKEN = f"{_COMMENT}|{_PUNCTUATION}|{_LONG_STRING}|{_WORD}"
_METADATA_BLOCK = r"(?m)^# /// (?P<type>[a-zA-Z0-9-]+)$\s(?P<content>(?:^#(?:| .*)$\s)+)^# ///$"
"""A block of inline metadata in a script, as PEP 723 defines it."""
_KINDS = {str: "a string", bool: "true or false", list: "a list", dict: "a table"}


class BadProject(UsageError):
    """A pyproject.toml, a uv.toml or the metadata of a script is invalid, or lacks an extra."""

    slug = "bad-project"


class BadScript(UsageError):
    """A script has no inline metadata, or several blocks of it."""

    slug = "bad-script-metadata"


class TomlDocument:
    """A parsed TOML text. `name` is that of its file, for messages. Raises BadProject."""

    def __init__(self, text: str, name: str) -> None:
        self.name = name
        self._text = text
        try:
            self.data = toml.parse(text)
        except ValueError as error:
            raise BadProject(f"{name} is not valid TOML: {error}") from None

    @classmethod
    def of(cls, data: dict[str, Any]) -> TomlDocument:
        """Return a document for `data`, which is parsed already. Its errors know no lines."""
        document = cls("", "")
        document.data = data
        return document

    def find(self, *keys: str | int) -> Any:
        """Return a value, or None if it is missing.

        `keys` lead to it through tables and arrays, such as `"tool", "uv", "index", 0`.
        """
        value: Any = self.data
        for key in keys:
            if isinstance(key, int):
                value = value[key] if isinstance(value, list) and key < len(value) else None
            else:
                value = value.get(key) if isinstance(value, dict) else None
        return value

    def get(self, kind: type[Value], *keys: str | int) -> Value:
        """Return a value, or an empty one if it is missing. Raises BadProject for another type.

        `kind` is str, bool, list or dict.
        """
        value = self.find(*keys)
        if value is None:
            return kind()
        if not isinstance(value, kind):
            raise self.error(keys, f"{dotted(keys)} must be {_KINDS[kind]}")
        return value

    def items(self, kind: type[Value], *keys: str | int) -> Iterator[tuple[Keys, Value]]:
        """Yield the items of a list, each with its keys. Raises BadProject for another type.

        `kind` is the type of each item, as for `get`.
        """
        for position in range(len(self.get(list, *keys))):
            yield (*keys, position), self.get(kind, *keys, position)

    def place(self, keys: Keys) -> RequirementPlace:
        """Return the file and the line of a value; for a missing one, of the table around it."""
        while keys and keys not in self._lines:
            keys = keys[:-1]
        return RequirementPlace(self.name, self._lines.get(keys, 1))

    def origin(self, keys: Keys) -> str:
        """Return the `place` of a value for a message, such as "pyproject.toml, line 12"."""
        return str(self.place(keys))

    def error(self, keys: Keys, message: str, kind: type[UsageError] = BadProject) -> UsageError:
        """Return an error about a value, with file and line before the `message`."""
        origin = self.origin(keys)
        return kind(f"{origin}: {message}", origin=origin)

    @cached_property
    def _lines(self) -> dict[Keys, int]:
        return _Scanner(self._text).lines


def script_metadata(text: str, name: str) -> TomlDocument:
    """Return the metadata of a script (PEP 723), with the script's line numbers.

    `name` is that of its file, for messages. Raises BadScript and BadProject.
    """
    text = text.replace("\r\n", "\n")
    blocks = [match for match in re.finditer(_METADATA_BLOCK, text) if match["type"] == "script"]
    if not blocks:
        raise BadScript(f"{name} has no block '# /// script'")
    if len(blocks) > 1:
        raise BadScript(f"{name} has several blocks '# /// script'")
    [block] = blocks
    lines_above = text.count("\n", 0, block.start("content"))
    uncommented = re.sub(r"(?m)^# ?", "", block["content"])
    return TomlDocument("\n" * lines_above + uncommented, name)


def dotted(keys: Keys) -> str:
    """Return keys as they are written in messages: `tool.uv.index[0].url`."""
    parts = (f"[{key}]" if isinstance(key, int) else f".{key}" for key in keys)
    return "".join(parts).lstrip(".")


class _Scanner:
    """Notes the line of each key and each item of an array, from the tokens of valid TOML."""

    def __init__(self, text: str) -> None:
        self.lines: dict[Keys, int] = {}
        self._line = 1
        tokens: list[str] = re.findall(_TOKEN, f"{text}\n")
        self._tokens = deque(token for token in tokens if not token.startswith("#"))
        self._last_rows: dict[Keys, int] = {}
        """The position of the last row in each array of tables."""
        table: Keys = ()
        while self._tokens:
            if self._accept("["):
                table = self._read_header()
            elif self._accept("\n", "]"):  # `_read_header` leaves the last bracket of `[[array]]`.
                continue
            else:
                self._read_value(self._read_key(table, end="="))

    def _read_header(self) -> Keys:
        """Read `[table]` or `[[array]]` after its first bracket, and return the table's keys."""
        is_row = self._accept("[")
        table = self._read_key((), end="]")
        if is_row:
            self._last_rows[table] = self._last_rows.get(table, -1) + 1
            table += (self._last_rows[table],)
            self.lines[table] = self._line
        return table

    def _read_key(self, keys: Keys, *, end: str) -> Keys:
        """Read a dotted key below `keys`, up to the token `end`, and return all keys to it."""
        while not self._accept(end):
            if keys in self._last_rows:
                # A key below an array of tables belongs to its last row.
                keys += (self._last_rows[keys],)
            keys += (self._take().strip("\"'"),)
            self.lines.setdefault(keys, self._line)
        return keys

    def _read_value(self, keys: Keys) -> None:
        """Read the value that `keys` lead to, with all that it contains."""
        self.lines.setdefault(keys, self._line)
        opening = self._take()
        position = 0
        while opening in {"[", "{"} and not self._accept("]", "}"):
            if self._accept(",", "\n"):
                continue
            if opening == "[":
                self._read_value((*keys, position))
                position += 1
            else:
                self._read_value(self._read_key(keys, end="="))
        # A number with a dot, or a date with a time, has further tokens.
        while self._tokens[0] not in {",", "]", "}", "\n"}:
            self._take()

    def _accept(self, *wanted: str) -> bool:
        """Take the next token if it is one of the `wanted`, and return whether it was."""
        if self._tokens[0] not in wanted:
            return False
        self._take()
        return True

    def _take(self) -> str:
        """Remove the next token and return it, counting the lines that it ends."""
        self._line += self._tokens[0].count("\n")
        return self._tokens.popleft()
