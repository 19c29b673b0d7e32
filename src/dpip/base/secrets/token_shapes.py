"""Tells by its shape whether a part of a URL's host or path may be a token. Pure.

These are guesses, so those for a path list what is known to be harmless. `url_secrets.py` decides
which of them applies for which reader. `before` is the preceding segment of the path.
"""

from __future__ import annotations

import re

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES

VARIABLE = re.compile(r"\$\{([A-Z0-9_]+)\}")
"""A reference to an environment variable, as pip and uv expand it."""

# The other patterns are compiled on first use, because every command imports this module.
_NAME = r"[a-z._-]*(?:\d[a-z._-]*){0,4}"
"""A normalized name. Random tokens have capitals or more digits."""
_CAPITALIZED_WORD = r"[A-Z](?=[a-z]*[aeiouy])[a-z]{3,}"
_DATE = r"\b\d{4}-\d\d-\d\d\b"
_LONG_WORD = r"[a-zA-Z0-9]{20}"
"""Only a project has such a name. Anywhere else, it is rather a token."""
_ADVISORY = r"(?:CVE|GHSA|MAL|PYSEC)(?:-[a-z0-9]+){2,3}"
"""The reason for a block often links to one."""
USUAL_FOLDERS = frozenset(
    {"", "simple", "+simple", "pypi", "packages", "web", "whl", "root", "api", "repository"}
)
"""Parts of a path that mirrors and index servers have in common, and so are no token."""
_NODE_FOLDERS = frozenset(
    {"admin", "dpip", "files", "healthz", "ipfs", "ipns", "private", "readyz", "team", "upstream"}
)
_FOLDERS_OF_NAMES = frozenset({"simple", "+simple", "private", "admin"})
"""What follows these at the end of a path is the name of a project, or of a query to the node."""
_FILE_SUFFIXES = (*ARCHIVE_SUFFIXES, ".metadata", ".git", ".txt", ".toml", ".json", ".html", ".car")
SHORTEST_TOKEN = 12
_SHORTEST_TOKEN_IN_HOST = 16


def is_random_label(label: str) -> bool:
    """Return whether a part of a host is a very long word, or mixes letters and digits."""
    if len(label) < _SHORTEST_TOKEN_IN_HOST or "${" in label:
        return False
    changes = re.findall(r"[a-zA-Z]\d|\d[a-zA-Z]", label)
    return len(changes) >= 3 or re.search(_LONG_WORD, label) is not None


def is_harmless(segment: str, before: str, *, is_last: bool) -> bool:
    """Return whether a part of a path is a usual folder, or the name of a file or a project."""
    if segment in USUAL_FOLDERS or segment in _NODE_FOLDERS or VARIABLE.fullmatch(segment):
        return True
    if before == "upstream" and re.fullmatch(r"[\w.-]+[.:]\w+", segment):
        return not any(map(is_random_label, segment.split(".")))  # a host
    if not is_last:
        return False
    is_project = before in _FOLDERS_OF_NAMES and re.fullmatch(_NAME, segment) is not None
    return is_project or segment.endswith(_FILE_SUFFIXES)


def is_readable(segment: str, before: str) -> bool:
    """Return whether a part of a path is too short for a token, or is words, or names content."""
    if len(segment) < SHORTEST_TOKEN or before in {"ipfs", "ipns"}:
        return True
    if re.fullmatch(_ADVISORY, segment):
        return True
    # Names of people and repositories may begin each word with a capital.
    words = re.sub(_DATE, "", VARIABLE.sub("", segment))
    words = re.sub(r"(?<![a-zA-Z0-9])[A-Z]", "x", words)
    # Hardly any token has no digit and two such words, as "MLPlatformFeed" has.
    if not re.search(r"\d", words) and len(re.findall(_CAPITALIZED_WORD, segment)) >= 2:
        words = words.lower()
    return bool(re.fullmatch(_NAME, words)) and not re.search(_LONG_WORD, words)
