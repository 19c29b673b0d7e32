"""The names of the pins that dpip makes for indexes. Users choose all others."""

from dpip.ipfs.disk import PARTIAL, PIN

WHOLE = "kept "
"""Prefix of the name of the pin of a whole followed index."""
IMPORTED = "imported "
"""The same for an index from a file, which stays for as long as it is followed."""
PUBLISHED = "index "
"""The same for an index that the home publishes."""
UNLISTED = ", not from public hosts"
"""Suffix of a second pin of such an index, if it has files from outside `public_hosts`."""


def is_foreign_pin(name: str) -> bool:
    """Return whether a pin keeps an index that somebody else has made, and may change."""
    return name.startswith((PARTIAL, WHOLE, IMPORTED))


def is_of_one_home(name: str) -> bool:
    """Return whether a home makes pins of this name by itself, so that no other needs them."""
    return name == PIN or name.startswith((PARTIAL, WHOLE, PUBLISHED))


def is_reserved(name: str) -> bool:
    """Return whether dpip would take a pin of this name for one that it has made itself."""
    return is_foreign_pin(name) or is_of_one_home(name)
