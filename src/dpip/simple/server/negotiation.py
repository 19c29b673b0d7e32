"""Content negotiation for index pages (PEP 691).

Clients without an Accept header, or with `*/*`, get HTML, because clients from before PEP 691
expect it. `latest` selects the newest version; the response names the actual one.
"""

from __future__ import annotations

from enum import Enum
from functools import lru_cache

from dpip.base.errors import DpipError
from dpip.simple.model import MEDIA_PREFIX


class NotAcceptable(DpipError):
    """The client accepts none of the formats of an index page."""

    slug = "not-acceptable"
    http_status = 406
    default_hint = f"use text/html, {MEDIA_PREFIX}v1+html or {MEDIA_PREFIX}v1+json"


class PageFormat(Enum):
    """Format of an index page. The value is its Content-Type."""

    TEXT_HTML = "text/html; charset=utf-8"
    HTML = f"{MEDIA_PREFIX}v1+html"
    JSON = f"{MEDIA_PREFIX}v1+json"

    @property
    def is_json(self) -> bool:
        """Whether the body is JSON."""
        return self is PageFormat.JSON


# In order of preference, for clients that accept several with the same quality.
_OFFERS = {
    "text/html": PageFormat.TEXT_HTML,
    f"{MEDIA_PREFIX}v1+json": PageFormat.JSON,
    f"{MEDIA_PREFIX}v1+html": PageFormat.HTML,
    f"{MEDIA_PREFIX}latest+json": PageFormat.JSON,
    f"{MEDIA_PREFIX}latest+html": PageFormat.HTML,
}


@lru_cache(maxsize=256)
def choose_format(accept: str | None, override: str | None = None) -> PageFormat:
    """Return the format for an Accept header, or for the query parameter `format` of PEP 691.

    Raises NotAcceptable.
    """
    if override is not None:
        if override not in _OFFERS:
            raise NotAcceptable(f"index pages are not available as {override[:200]!r}")
        return _OFFERS[override]
    if accept is None or not accept.strip():
        return PageFormat.TEXT_HTML
    ranges = _parse(accept)
    best = max(_OFFERS, key=lambda media_type: _quality(media_type, ranges))
    if _quality(best, ranges) == 0:
        raise NotAcceptable(f"index pages are not available as {accept[:200]!r}")
    return _OFFERS[best]


def _parse(header: str) -> dict[str, float]:
    """Return the quality for each media range or coding. Invalid qualities count as zero."""
    ranges: dict[str, float] = {}
    for item in header.split(","):
        name, *parameters = (part.strip().lower() for part in item.split(";"))
        if name:
            ranges[name] = max(ranges.get(name, 0.0), _q(parameters))
    return ranges


def _q(parameters: list[str]) -> float:
    for parameter in parameters:
        key, _, value = parameter.partition("=")
        if key.strip() == "q":
            try:
                quality = float(value)
            except ValueError:
                return 0.0
            return quality if 0.0 <= quality <= 1.0 else 0.0
    return 1.0


def _quality(media_type: str, ranges: dict[str, float]) -> float:
    # The most specific range has priority (RFC 9110, section 12.5.1).
    family = media_type.partition("/")[0]
    for candidate in (media_type, f"{family}/*", "*/*"):
        if candidate in ranges:
            return ranges[candidate]
    return 0.0


@lru_cache(maxsize=256)
def accepts_gzip(accept_encoding: str | None) -> bool:
    """Return whether a client accepts gzip (RFC 9110, section 12.5.3)."""
    codings = _parse(accept_encoding or "")
    return codings.get("gzip", codings.get("x-gzip", codings.get("*", 0.0))) > 0
