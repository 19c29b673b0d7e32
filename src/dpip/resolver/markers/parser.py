"""Parser and evaluator for environment markers (PEP 508).

A marker is a tree of `And`, `Or` and `Comparison`. This module evaluates it in one environment;
`algebra.py` treats it as a function of all environments.

Strings are limited to printable ASCII without quotes and backslashes. pip reads them as Python
literals, so `'posi\\x78'` is "posix" there, and dpip writes them into lock files between quotes of
its own choice.
"""

from __future__ import annotations

import re
from contextlib import suppress
from functools import lru_cache
from operator import eq, ge, gt, le, lt, ne
from typing import TYPE_CHECKING

import msgspec
from packaging.specifiers import InvalidSpecifier, Specifier
from packaging.version import InvalidVersion

from dpip.base.errors import UsageError
from dpip.resolver.names import normalize
from dpip.resolver.names import version as parse_version

if TYPE_CHECKING:
    from collections.abc import Mapping

VERSIONS = frozenset({"python_version", "python_full_version", "implementation_version"})
"""Variables whose values are versions (PEP 440)."""

VARIABLES = VERSIONS | {
    "extra",
    "extras",
    "dependency_groups",
    "implementation_name",
    "os_name",
    "platform_machine",
    "platform_python_implementation",
    "platform_release",
    "platform_system",
    "platform_version",
    "sys_platform",
}
_OLD_NAMES = {
    "os.name": "os_name",
    "sys.platform": "sys_platform",
    "platform.version": "platform_version",
    "platform.machine": "platform_machine",
    "platform.python_implementation": "platform_python_implementation",
    "python_implementation": "platform_python_implementation",
}
_TURNED = {"<": ">", "<=": ">=", ">": "<", ">=": "<="}
_FOR_STRINGS = {"==": eq, "===": eq, "!=": ne, "<": lt, "<=": le, ">": gt, ">=": ge}
_TOKEN = re.compile(
    r"""[ \t]*(?:
    (?P<paren>[()])
    |(?P<op>===|==|~=|!=|<=|>=|<|>)
    |"(?P<double>[^"]*)"|'(?P<single>[^']*)'
    |(?P<word>[A-Za-z_][\w.]*)
    )""",
    re.VERBOSE,
)
_STRING = re.compile(r"[ !#-&(-\[\]-~]*")
_RELEASE = re.compile(r"[0-9]+(?:\.[0-9]+)*")

LONG_NUMBER = re.compile("(?<![0-9])[0-9]{641}")
"""Python may refuse to convert it, see `sys.set_int_max_str_digits`."""
MAX_TOKENS = 2000
MAX_DEPTH = 50


class InvalidMarker(UsageError):
    """A marker has a syntax error."""

    slug = "invalid-marker"


class Comparison(msgspec.Struct, frozen=True):
    """`variable operator literal`. If `is_reversed`, the literal was written on the left.

    `<` and the like are then turned already, but `in` and `not in` cannot be.
    """

    variable: str
    operator: str
    literal: str
    is_reversed: bool = False


class And(msgspec.Struct, frozen=True):
    """All of the parts."""

    parts: tuple[Node, ...]


class Or(msgspec.Struct, frozen=True):
    """Any of the parts."""

    parts: tuple[Node, ...]


Node = Comparison | And | Or


@lru_cache(maxsize=8192)
def parse(marker: str) -> Node:
    """Parse a marker. Raises InvalidMarker."""
    return _Parser(marker).whole()


def check_string(value: str) -> None:
    """Raise InvalidMarker unless a value may stand between the quotes in a marker."""
    if not _STRING.fullmatch(value):
        raise InvalidMarker(
            f"the string {value[:100]!r} in a marker has a quote, a backslash, or a character that"
            " is not printable ASCII"
        )
    if LONG_NUMBER.search(value):
        raise InvalidMarker(f"the number in {value[:20]!r}… is too long: the limit is 640 digits")


def check_strings(marker: str) -> None:
    """Raise InvalidMarker if a marker has an invalid string. The rest of it is not checked."""
    for double, single in re.findall(r""""([^"]*)"?|'([^']*)'?""", marker):
        check_string(double or single)


class _Parser:
    def __init__(self, text: str) -> None:
        self.text = text
        check_strings(text)
        self.tokens = list(self._tokens())
        self.place = 0
        self.depth = 0
        if len(self.tokens) > MAX_TOKENS:
            raise InvalidMarker(
                f"marker {text[:60]!r}… is too long: the limit is {MAX_TOKENS:,} words"
            )

    def _tokens(self) -> list[tuple[str, str]]:
        tokens, place, text = [], 0, self.text.rstrip(" \t")
        while place < len(text):
            match = _TOKEN.match(text, place)
            if match is None:
                raise self.error(text[place:].strip(" \t"))
            kind = str(match.lastgroup)
            tokens.append(("literal" if kind in {"double", "single"} else kind, match[kind]))
            place = match.end()
        return tokens

    def error(self, near: str) -> InvalidMarker:
        return InvalidMarker(f"marker {self.text!r} is invalid near {near!r}")

    def whole(self) -> Node:
        node = self.disjunction()
        if self.place < len(self.tokens):
            raise self.error(self.tokens[self.place][1])
        return node

    def disjunction(self) -> Node:
        parts = [self.conjunction()]
        while self.accept("word", "or"):
            parts.append(self.conjunction())
        return parts[0] if len(parts) == 1 else Or(tuple(parts))

    def conjunction(self) -> Node:
        parts = [self.atom()]
        while self.accept("word", "and"):
            parts.append(self.atom())
        return parts[0] if len(parts) == 1 else And(tuple(parts))

    def atom(self) -> Node:
        if self.accept("paren", "("):
            self.depth += 1
            if self.depth > MAX_DEPTH:
                raise InvalidMarker(
                    f"marker {self.text[:60]!r}… has too many parentheses: the limit is"
                    f" {MAX_DEPTH} levels"
                )
            node = self.disjunction()
            self.depth -= 1
            if not self.accept("paren", ")"):
                raise self.error("a missing parenthesis")
            return node
        left, operator, right = self.take(), self.operator(), self.take()
        return self.comparison(left, operator, right)

    def operator(self) -> str:
        kind, text = self.take()
        if kind == "op" or (kind, text) == ("word", "in"):
            return text
        if (kind, text) == ("word", "not") and self.accept("word", "in"):
            return "not in"
        raise self.error(text)

    def comparison(self, left: tuple[str, str], operator: str, right: tuple[str, str]) -> Node:
        is_reversed = left[0] == "literal"
        variable, literal = (right, left) if is_reversed else (left, right)
        name = _OLD_NAMES.get(variable[1], variable[1])
        if variable[0] != "word" or literal[0] != "literal" or name not in VARIABLES:
            raise self.error(f"{left[1]} {operator} {right[1]}")
        value = normalize(literal[1]) if name == "extra" else literal[1]
        if not is_reversed or operator in {"in", "not in"}:
            return Comparison(name, operator, value, is_reversed)
        # pip makes a specifier of the right side, so `"3.*" == python_version` is never true.
        if operator == "~=" or (name in VERSIONS and not _RELEASE.fullmatch(value)):
            raise self.error(f"{left[1]} {operator} {right[1]}")
        return Comparison(name, _TURNED.get(operator, operator), value, is_reversed)

    def take(self) -> tuple[str, str]:
        if self.place >= len(self.tokens):
            raise self.error("its end")
        self.place += 1
        return self.tokens[self.place - 1]

    def accept(self, kind: str, text: str) -> bool:
        if self.place < len(self.tokens) and self.tokens[self.place] == (kind, text):
            self.place += 1
            return True
        return False


def evaluate(node: Node, environment: Mapping[str, str], extra: str = "") -> bool:
    """Return whether a marker is true in an environment, with the given extra or none."""
    if isinstance(node, And):
        return all(evaluate(part, environment, extra) for part in node.parts)
    if isinstance(node, Or):
        return any(evaluate(part, environment, extra) for part in node.parts)
    variable, operator, literal = node.variable, node.operator, node.literal
    value = extra if variable == "extra" else environment.get(variable, "")
    if operator in {"in", "not in"}:
        is_inside = literal in value if node.is_reversed else value in literal
        return is_inside is (operator == "in")
    # Values are compared as versions if both are valid versions, else as text (PEP 508).
    if variable in VERSIONS or variable == "platform_release":
        # A Python that was built from a branch calls itself "3.13.1+". pip repairs that so.
        is_branch = variable == "python_full_version" and value.endswith("+")
        with suppress(InvalidSpecifier, InvalidVersion):
            version = parse_version(f"{value}local" if is_branch else value)
            return _specifier(operator + literal).contains(version, prereleases=True)
    return operator in _FOR_STRINGS and _FOR_STRINGS[operator](value, literal)


def is_same_in_all_pips(node: Node) -> bool:
    """Return whether all versions of pip are known to agree with `evaluate` about a marker.

    They do not if it orders strings, as `os_name > "a"` does, or compares a version with something
    else. Some then compare text, some take it for false, and some fail.
    """
    if not isinstance(node, Comparison):
        return all(map(is_same_in_all_pips, node.parts))
    if node.variable in {"platform_release", "platform_version", "extras", "dependency_groups"}:
        # The first two are rarely valid versions, and the others exist only in lock files.
        return False
    if node.operator in {"in", "not in"}:
        return True
    if node.variable not in VERSIONS:
        return node.operator in {"==", "!="}
    if node.is_reversed or node.operator == "===":
        return False
    try:
        # `python_version < "=3"` must not pass for `<=3`.
        return _specifier(node.operator + node.literal).operator == node.operator
    except InvalidSpecifier:
        return False


@lru_cache(maxsize=1024)
def _specifier(text: str) -> Specifier:
    return Specifier(text)
