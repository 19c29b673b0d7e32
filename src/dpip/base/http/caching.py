"""For how long a server lets caches use a response (RFC 9111)."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping

FRESH_FOR = "dpip-fresh-for"
"""Header of a node's page for its own commands: the seconds for which the node would answer the
same, unless a rule changes. No HTTP cache may keep such a page, because none would notice that."""
_MAX_AGE = re.compile(r'(?<![\w-])max-age="?([0-9]{1,9})')
_AGE = re.compile(r"[0-9]{1,18}")


def max_age(headers: Mapping[str, str]) -> int:
    """Return for how many seconds a response is fresh. The names of `headers` are in lower case."""
    directives = headers.get("cache-control", "").lower()
    allowed = _MAX_AGE.search(directives)
    if allowed is None or "no-cache" in directives or "no-store" in directives:
        return 0
    if "*" in headers.get("vary", ""):
        return 0  # No other request may get this response (section 4.1).
    # A cache in front of the server, such as a CDN, says how much of that time it has used up.
    spent = _AGE.match(headers.get("age", ""))
    return max(0, int(allowed[1]) - (int(spent[0]) if spent else 0))
