"""Parser for dependency specifiers (PEP 508).

A resolve parses thousands of them, nearly all of one simple form, which is a regular expression
here for speed.
"""

from __future__ import annotations

import re
from functools import lru_cache

from dpip.base.errors import UsageError
from dpip.resolver.markers import parser
from dpip.resolver.names import normalize
from dpip.resolver.search.facts import Requirement
from dpip.resolver.solver import version_set

_NAME = r"[A-Za-z0-9](?:[A-Za-z0-9._-]*[A-Za-z0-9])?"
_LINE = re.compile(
    rf"""\s*(?P<name>{_NAME})\s*
    (?:\[(?P<extras>[^\]]*)\]\s*)?
    (?:
        @\s*(?P<url>\S+?)(?:\s+;(?P<url_marker>.*)|\s*)
        |\((?P<parenthesized>[^()]*)\)\s*(?:;(?P<second_marker>.*))?
        |(?P<specifier>[<>=!~][^;]*)?(?:;(?P<marker>.*))?
    )$""",
    re.VERBOSE | re.DOTALL,
)
_EXTRA = re.compile(_NAME)
_SURE = re.compile(
    r"(?:[<>]=?|[=!]=)\d{1,9}(?:\.\d{1,9})*(?:,(?:[<>]=?|[=!]=)\d{1,9}(?:\.\d{1,9})*)*"
)
"""Specifiers that are valid without further checks. Most are."""


class InvalidRequirement(UsageError):
    """A requirement has a syntax error."""

    slug = "invalid-requirement"


@lru_cache(maxsize=32768)
def parse(text: str) -> Requirement:
    """Parse a requirement that has a name. Raises InvalidRequirement.

    Args:
        text: A dependency specifier (PEP 508), such as `lamp[led]>=2; os_name == "nt"`.
    """
    match = _LINE.match(text)
    if match is None:
        raise InvalidRequirement(f"invalid requirement: {text!r}")
    parts = match.groupdict()
    marker = parts["marker"] or parts["second_marker"] or parts["url_marker"] or ""
    return Requirement(
        normalize(parts["name"]),
        _specifier(parts["specifier"] or parts["parenthesized"] or "", text),
        _extras(parts["extras"] or "", text),
        _marker(marker, text),
        parts["url"] or "",
    )


def _specifier(written: str, text: str) -> str:
    specifier = "".join(written.split()).rstrip(",")
    if not specifier or _SURE.fullmatch(specifier):
        return specifier
    if not version_set.is_valid(specifier):
        raise InvalidRequirement(f"invalid version specifier in {text!r}: {written.strip()!r}")
    return specifier


def _extras(written: str, text: str) -> tuple[str, ...]:
    names = [part.strip() for part in written.split(",")] if written.strip() else []
    for name in names:
        if not _EXTRA.fullmatch(name):
            raise InvalidRequirement(f"invalid extras in {text!r}: {written!r}")
    return tuple(sorted({normalize(name) for name in names}))


def _marker(written: str, text: str) -> str:
    marker = written.strip()
    if marker:
        try:
            parser.parse(marker)
        except parser.InvalidMarker as error:
            raise InvalidRequirement(f"in {text!r}: {error.message}") from None
    return marker
