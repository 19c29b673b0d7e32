"""Whether a file may leave a home, and for whom. Pure.

An *exit* is any way out: pages and files, the gateway, peers, a publication, an IPFS daemon,
`dpip ipfs car export`, a snapshot or a wheelhouse. No exit has a rule of its own. It names its
`Recipient`, gathers the `Restriction`s of a file, and asks `refusal`.

Recipients form a ladder: whatever one may have, all before it may have too. Each restriction stops
a file at one step, and the strictest decides:

                    OWNER   READER   CARRIER   STRANGER   WORLD
    BLOCKED           -       -         -         -         -
    OWNER_ONLY       yes      -         -         -         -
    PRIVATE          yes     yes        -         -         -
    CONFIDENTIAL     yes     yes       yes        -         -
    UNLISTED         yes     yes       yes       yes        -
    none             yes     yes       yes       yes       yes

The steps differ in what can be undone. A stranger asks this node, which can stop answering. What
the world has got is copied and served by others, so it takes proof that a file is public, and not
just a lack of signs that it is secret. A carrier takes a file to another home, so a restriction
either travels in that file, as CONFIDENTIAL does, or the package stays here.

The facts come from `files/restricted_files.py`, `sharing.py` and the guard. `Index.refusal` gathers
them in a node, and `features/published/exits.py` for commands. In a node, the guard applies BLOCKED
around every handler, because it has to give the reason and to break off a running response.

A cooldown is no restriction: it keeps a file off pages, but not from whoever has its hash.
"""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Iterable


class Recipient(enum.IntEnum):
    """Who gets a file, from the most trusted to the least."""

    OWNER = 1
    """The user of the home: their tools, and what they write with `--include-private`."""
    READER = 2
    """A client with a token, or with an address in `private_readers`."""
    CARRIER = 3
    """An index that may be written to a file: a snapshot, a wheelhouse or a publication."""
    STRANGER = 4
    """A peer, or any client of a service that the owner has opened."""
    WORLD = 5
    """Strangers who follow a publication, and the network of an IPFS daemon."""


class Restriction(enum.IntEnum):
    """Why a file is not for everybody. The value is the first recipient that may not have it."""

    BLOCKED = Recipient.OWNER
    """A block, a record of malware or a quarantine covers it."""
    OWNER_ONLY = Recipient.READER
    """The owner's tools have got it from an index or a URL that the node does not share."""
    PRIVATE = Recipient.CARRIER
    """Its project was uploaded, or is routed to another source than upstream."""
    CONFIDENTIAL = Recipient.STRANGER
    """Upstream has needed credentials, or `share_upstream` is off."""
    UNLISTED = Recipient.WORLD
    """It is from an upstream outside `public_hosts`, and `share_upstream` is not on."""


def refusal(recipient: Recipient, restrictions: Iterable[Restriction]) -> Restriction | None:
    """Return the strictest restriction that keeps a file from a recipient; None if it may leave."""
    return min((each for each in restrictions if each.value <= recipient.value), default=None)


def may_leave(recipient: Recipient, restrictions: Iterable[Restriction]) -> bool:
    """Return whether a recipient may have a file."""
    return refusal(recipient, restrictions) is None
