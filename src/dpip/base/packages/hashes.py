"""Hashes that come from outside: the one definition of a valid one.

A hash names files in the store and in the caches, and is written into lock files. So whoever makes
a value from a page, a lock file or a URL passes its hashes through here, and all other code may
rely on getting lower-case hexadecimal digits of the right length.

An invalid hash is an error, and never counts as a missing one. Otherwise a typing error in a lock
file would turn its check off.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError

if TYPE_CHECKING:
    from collections.abc import Mapping

DIGITS = {"md5": 32, "sha1": 40, "sha224": 56, "sha256": 64, "sha384": 96, "sha512": 128}
"""The algorithms that pip knows, each with the number of hexadecimal digits in its digest."""
ALL_DIGITS = DIGITS | {"blake2b": 128, "blake2s": 64}
ALL_DIGITS |= {f"sha3_{bits}": bits // 4 for bits in (224, 256, 384, 512)}
"""Also those that pip checks only on a page in JSON, which may have any of hashlib (PEP 691)."""
_HEXADECIMAL = re.compile("[0-9a-fA-F]+")
_SHA256 = re.compile("[0-9a-f]{64}")


class InvalidHash(UsageError, ValueError):
    """A hash does not consist of the hexadecimal digits that its algorithm produces."""

    slug = "invalid-hash"


def is_sha256(text: str) -> bool:
    """Return whether a text is a SHA-256 in lower-case hexadecimal, without a prefix."""
    return _SHA256.fullmatch(text) is not None


def checked_digest(algorithm: str, digest: str, known: Mapping[str, int] = DIGITS) -> str:
    """Return a digest in lower case. Raises InvalidHash, also for an algorithm not in `known`."""
    if algorithm not in known:
        raise InvalidHash(f"{algorithm[:20]!a} is not a hash algorithm; use sha256:DIGEST")
    if len(digest) != known[algorithm] or not _HEXADECIMAL.fullmatch(digest):
        # The value is not shown, because it may be made to pass for a line of dpip's output.
        raise InvalidHash(
            f"invalid {algorithm} hash: it must be {known[algorithm]} hexadecimal digits"
        )
    return digest.lower()


def checked_hashes(claimed: Mapping[str, str]) -> dict[str, str]:
    """Return digests by algorithm, both in lower case. Raises InvalidHash.

    Unknown algorithms are left out. So are empty digests, which some indexes send for a file that
    they have not hashed, and which pip ignores.
    """
    # A page may have thousands of files, and nearly all have just this.
    if len(claimed) == 1 and _SHA256.fullmatch(claimed.get("sha256", "")):
        return dict(claimed)
    given = {algorithm.lower(): digest for algorithm, digest in claimed.items() if digest}
    # The rare ones count only if there is no other: "blake2b" is in use for several lengths.
    known = ALL_DIGITS if DIGITS.keys().isdisjoint(given) else DIGITS
    return {
        name: checked_digest(name, each, known) for name, each in given.items() if name in known
    }


def hashes_in_fragment(fragment: str) -> dict[str, str]:
    """Return the hashes in the part of a URL after `#`, such as `sha256=…&egg=lamp` (PEP 503).

    As in pip, the name of an algorithm must be in lower case there, and other fields are ignored.
    Raises InvalidHash.
    """
    claimed: dict[str, str] = {}
    for field in fragment.replace("#", "&").split("&"):
        algorithm, _, digest = field.partition("=")
        if algorithm in DIGITS:
            claimed.setdefault(algorithm, digest)
    return checked_hashes(claimed)
