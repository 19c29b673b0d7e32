"""Parser for dependency specifiers (PEP 508).

A resolve parses thousands of them, nearly all of one simple form, which is a regular expression
here for speed. It accepts nothing that `packaging`, and so pip, would refuse or read differently.
"""

from __future__ import annotations

import re
from functools import lru_cache

from dpip.base.errors import UsageError
from dpip.resolver.markers import parser
from dpip.resolver.names import normalize
from dpip.resolver.search.facts import Requirement
from dpip.resolver.solver import version_set
from dpip.simple.names import NAME_PATTERN

_LINE = re.compile(
    rf"""(?P<name>{NAME_PATTERN})\s*
    (?:\[(?P<extras>[^\]]*)\]\s*)?
    (?:
        @\s*(?P<url>\S+)(?:\s+;(?P<url_marker>.+))?
        |\((?P<parenthesized>[^();]*)\)\s*(?:;(?P<parenthesized_marker>.+))?
        |(?P<specifier>[<>=!~][^;)]*)?(?:;(?P<marker>.+))?
    )""",
    re.VERBOSE,
)
_EXTRA = re.compile(NAME_PATTERN)
_PLAIN_SPECIFIER = re.compile(
    r"(?a)(?:[<>]=?|[=!]=)\d{1,9}(?:\.\d{1,9})*(?:,(?:[<>]=?|[=!]=)\d{1,9}(?:\.\d{1,9})*)*"
)
"""A specifier such as `>=1.2,<2`, which is valid without further checks. Most are like that."""


class InvalidRequirement(UsageError):
    """A requirement has a syntax error."""

    slug = "invalid-requirement"


@lru_cache(maxsize=32768)
def parse(text: str) -> Requirement:
    """Parse a named requirement (PEP 508), such as `lamp[led]>=2; os_name == "nt"`.

    Raises InvalidRequirement.
    """
    line = text.strip()
    # Only spaces and tabs separate the parts. In a requirements file, a form feed ends the line.
    is_printable = line.replace("\t", " ").isprintable()
    match = _LINE.fullmatch(line) if is_printable else None
    if match is None:
        raise InvalidRequirement(f"invalid requirement: {text!r}")
    parts = match.groupdict()
    marker = parts["marker"] or parts["parenthesized_marker"] or parts["url_marker"] or ""
    return Requirement(
        normalize(parts["name"]),
        _checked_specifier(parts["specifier"] or parts["parenthesized"] or "", text),
        _checked_extras(parts["extras"] or "", text),
        _checked_marker(marker, text),
        parts["url"] or "",
    )


def parse_marker(text: str) -> str:
    """Return a marker from a project's settings, which may be empty. Raises InvalidRequirement."""
    return _checked_marker(unfolded(text), text)


def unfolded(text: str) -> str:
    """Return a requirement or a marker on one line. Some tools allow several, but pip does not."""
    return re.sub(r"[\r\n]+[ \t]*", " ", text)


def _checked_specifier(written: str, text: str) -> str:
    """Check a specifier, and return it without spaces. Errors quote the requirement `text`."""
    specifier = written.strip()
    if not specifier or _PLAIN_SPECIFIER.fullmatch(specifier):
        return specifier
    # Spaces are removed only after the check, because `>=1 0` is not `>=10`.
    clauses = specifier.removesuffix(",").split(",")
    is_valid = all(map(str.strip, clauses)) and version_set.is_valid(specifier)
    if not is_valid or parser.LONG_NUMBER.search(specifier):
        raise InvalidRequirement(f"invalid version specifier in {text!r}: {specifier!r}")
    return "".join(specifier.split()).removesuffix(",")


def _checked_extras(written: str, text: str) -> tuple[str, ...]:
    """Check a list of extras, and return them normalized. Errors quote the requirement `text`."""
    names = [part.strip() for part in written.split(",")] if written.strip() else []
    for name in names:
        if not _EXTRA.fullmatch(name):
            raise InvalidRequirement(f"invalid extras in {text!r}: {written!r}")
    return tuple(sorted({normalize(name) for name in names}))


def _checked_marker(written: str, text: str) -> str:
    """Check a marker, and return it stripped. Errors quote the requirement `text`."""
    marker = written.strip()
    if marker:
        try:
            parser.parse(marker)
        except parser.InvalidMarker as error:
            raise InvalidRequirement(f"in {text!r}: {error.message}") from None
    return marker
