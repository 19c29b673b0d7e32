"""TOML documents whose errors and values know their line.

`tomllib` reports lines of syntax errors only. So a valid document is scanned once more, for
brackets, commas and keys, which is enough to tell where each value begins.
"""

from __future__ import annotations

import re
from functools import cached_property
from typing import TYPE_CHECKING, Any, TypeVar

from dpip.base.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Iterator

Keys = tuple[str | int, ...]
"""The way to a value: keys of tables, and positions in arrays."""
Value = TypeVar("Value")

_PART = r"""[\w+:-]+|"(?:[^"\\\n]|\\.)*"|'[^'\n]*'"""
_TOKEN = rf"""\#.*|[\[\]{{}},=\n]|\"\"\"(?:[^\\]|\\[\s\S])*?"{{3,5}}|'''[\s\S]*?'{{3,5}}|{_PART}"""
_BLOCK = r"(?m)^# /// (?P<type>[a-zA-Z0-9-]+)$\s(?P<content>(?:^#(?:| .*)$\s)+)^# ///$"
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
        import tomllib  # noqa: PLC0415 - slow, and each install imports this module

        self.name = name
        self._text = text
        try:
            self.data = tomllib.loads(text)
        except (ValueError, RecursionError) as error:
            raise BadProject(f"{name} is not valid TOML: {error}") from None

    def find(self, *keys: str | int) -> Any:
        """Return a value, or None if it is missing."""
        found: Any = self.data
        for key in keys:
            if isinstance(key, int):
                found = found[key] if isinstance(found, list) and key < len(found) else None
            else:
                found = found.get(key) if isinstance(found, dict) else None
        return found

    def get(self, kind: type[Value], *keys: str | int) -> Value:
        """Return a value, or an empty one if it is missing. Raises BadProject for another type."""
        found = self.find(*keys)
        if found is None:
            return kind()
        if not isinstance(found, kind):
            raise self.error(keys, f"{dotted(keys)} must be {_KINDS[kind]}")
        return found

    def items(self, kind: type[Value], *keys: str | int) -> Iterator[tuple[Keys, Value]]:
        """Yield the items of a list, each with its keys. Raises BadProject for another type."""
        for position in range(len(self.get(list, *keys))):
            yield (*keys, position), self.get(kind, *keys, position)

    def origin(self, keys: Keys) -> str:
        """Return where a value is, such as "pyproject.toml, line 12"."""
        while keys and keys not in self._lines:
            keys = keys[:-1]
        return f"{self.name}, line {self._lines.get(keys, 1)}"

    def error(self, keys: Keys, message: str, kind: type[UsageError] = BadProject) -> UsageError:
        """Return an error about a value, with file and line."""
        origin = self.origin(keys)
        return kind(f"{origin}: {message}", origin=origin)

    @cached_property
    def _lines(self) -> dict[Keys, int]:
        scanner = _Scanner()
        for token in re.findall(_TOKEN, self._text):
            scanner.take(token)
        return scanner.lines


def script_metadata(text: str, name: str) -> TomlDocument:
    """Return the metadata of a script (PEP 723), with the script's line numbers.

    Raises BadScript and BadProject.
    """
    text = text.replace("\r\n", "\n")
    blocks = [match for match in re.finditer(_BLOCK, text) if match["type"] == "script"]
    if len(blocks) != 1:
        raise BadScript(f"{name} has {'several blocks' if blocks else 'no block'} '# /// script'")
    above = "\n" * text.count("\n", 0, blocks[0].start("content"))
    return TomlDocument(above + re.sub(r"(?m)^# ?", "", blocks[0]["content"]), name)


def dotted(keys: Keys) -> str:
    """Return keys as they are written in messages: `tool.uv.index[0].url`."""
    return "".join(f"[{key}]" if isinstance(key, int) else f".{key}" for key in keys).lstrip(".")


class _Scanner:
    """Notes the line of each key and each item of an array, from the tokens of valid TOML."""

    def __init__(self) -> None:
        self.lines: dict[Keys, int] = {}
        self.line = 1
        self.table: Keys = ()
        self.rows: dict[Keys, int] = {}
        """The position of the last row in each array of tables."""
        self.key_parts: list[str] = []
        """The parts of the dotted key that is being read."""
        self.brackets = 0
        """Those that begin the header on this line."""
        self.value: Keys | None = None
        """The value that comes next; None: a key does."""
        self.open: list[tuple[Keys, bool]] = []
        """The arrays (with the position of their current item) and inline tables around here."""

    def take(self, token: str) -> None:
        if token == "\n":
            if not self.open:
                self.value, self.brackets = None, 0
        elif token.startswith("#"):
            return
        elif self.value is None and token not in {",", "}"}:
            self._in_key(token)
        else:
            self._in_value(token)
        self.line += token.count("\n")

    def _in_key(self, token: str) -> None:
        if token == "[":
            self.brackets += 1
        elif token == "=":
            self.value = self._note(self.open[-1][0] if self.open else self.table)
        elif token != "]":
            self.key_parts.append(token.strip("\"'"))
        elif self.key_parts:
            self.table = self._note(())
            if self.brackets > 1:
                row = self.rows[self.table] = self.rows.get(self.table, -1) + 1
                self.table += (row,)
                self.lines[self.table] = self.line

    def _note(self, keys: Keys) -> Keys:
        for part in self.key_parts:
            keys += (self.rows[keys], part) if keys in self.rows and self.brackets else (part,)
            self.lines.setdefault(keys, self.line)
        self.key_parts = []
        return keys

    def _in_value(self, token: str) -> None:
        if token in {"]", "}"}:
            self.open.pop()
            self.value = ()
        elif token == ",":
            keys, is_array = self.open[-1]
            if is_array:
                self.open[-1] = (*keys[:-1], int(keys[-1]) + 1), True
            self.value = self.open[-1][0] if is_array else None
        elif self.value is not None:
            self.lines.setdefault(self.value, self.line)
            if token == "[":
                self.value = (*self.value, 0)
                self.open.append((self.value, True))
            elif token == "{":
                self.open.append((self.value, False))
                self.value = None
