"""The names of the pins that dpip makes for indexes. Users choose all others."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.ipfs.disk import PARTIAL, PIN, ContentPin

if TYPE_CHECKING:
    from dpip.ipfs import CID

WHOLE = "kept "
"""Prefix of the name of the pin of a whole followed index."""
IMPORTED = "imported "
"""The same for an index from a file, which stays for as long as it is followed."""
PUBLISHED = "index "
"""The same for an index that the home publishes."""
UNLISTED = ", not from public hosts"
"""Suffix of a second pin of such an index, if it has files from outside `public_hosts`."""
_WITH_PRIVATE = " with "


def import_pin(root: CID, private_root: CID | None = None, base: CID | None = None) -> ContentPin:
    """Return the pin of an imported file. `base` is that of an update.

    Several files may have one root: with other private packages, or if an update goes back.
    """
    name = f"{IMPORTED}{root}"
    if base is not None:
        name += f" since {base}"
    if private_root is not None:
        name += f"{_WITH_PRIVATE}{private_root}"
    return ContentPin(root, name)


def is_import_pin(pin: ContentPin) -> bool:
    """Return whether a pin is a result of `import_pin`."""
    return pin.name.startswith(import_pin(pin.cid).name)


def private_root_in(pin: ContentPin) -> str | None:
    """Return the CID of the private packages in the name of an `import_pin`, if it has one."""
    return pin.name.partition(_WITH_PRIVATE)[2] or None


def is_foreign_pin(name: str) -> bool:
    """Return whether a pin keeps an index that somebody else has made, and may change."""
    return name.startswith((PARTIAL, WHOLE, IMPORTED))


def is_of_one_home(name: str) -> bool:
    """Return whether a home makes pins of this name by itself, so that no other needs them."""
    return name == PIN or name.startswith((PARTIAL, WHOLE, PUBLISHED))


def is_reserved(name: str) -> bool:
    """Return whether dpip would take a pin of this name for one that it has made itself."""
    return is_foreign_pin(name) or is_of_one_home(name)
