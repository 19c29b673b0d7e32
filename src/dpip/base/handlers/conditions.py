"""Conditional and range requests (RFC 9110, sections 13 and 14)."""

from __future__ import annotations

import re
from dataclasses import dataclass

_TAG = re.compile(r'(?:W/)?("[^"]*")')
_RANGE = re.compile(r"bytes\s*=\s*(\d*)\s*-\s*(\d*)", re.IGNORECASE)
_MAX_DIGITS = 18


def is_not_modified(if_none_match: str | None, etag: str) -> bool:
    """Return whether If-None-Match contains this ETag or `*`. Weak ETags match too."""
    if if_none_match is None:
        return False
    return if_none_match.strip() == "*" or etag in _TAG.findall(if_none_match)


def is_range_valid(if_range: str | None, etag: str) -> bool:
    """Return whether a range may be sent: without If-Range, or if it has the same strong ETag."""
    return if_range is None or if_range.strip() == etag


class Unsatisfiable(ValueError):
    """The range starts after the end of the file."""


@dataclass(frozen=True, slots=True)
class Span:
    """The bytes of a file from `start` up to `end`, which is not included."""

    start: int
    end: int

    @property
    def length(self) -> int:
        """Number of bytes."""
        return self.end - self.start


def parse_range(header: str | None, size: int) -> Span | None:
    """Return the requested range, or None for the complete file.

    For several ranges, other units and invalid headers the complete file is sent, as the RFC
    allows. Raises Unsatisfiable.
    """
    match = _RANGE.fullmatch(header.strip()) if header else None
    if match is None or match.group(1) == match.group(2) == "":
        return None
    first, last = match.groups()
    if len(first) > _MAX_DIGITS:
        raise Unsatisfiable
    if len(last) > _MAX_DIGITS:
        last = "9" * _MAX_DIGITS  # Some clients say "to the end" with the largest integer.
    if not first:
        start, end = max(0, size - int(last)), size
    elif last and int(last) < int(first):
        return None
    else:
        start, end = int(first), int(last) + 1 if last else size
    if start >= size:
        raise Unsatisfiable
    return Span(start, min(end, size))
