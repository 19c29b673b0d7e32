"""Import of state from the original package (protocol 1.0): its cache and its queues.

The original keeps each bundle in a file of its cache directory, and saves its queues to
`event_queues.json` when it stops. A node that starts in such a directory reads these files once
and leaves them in place. The identity file has the same format in both.
"""

from __future__ import annotations

import base64
import binascii
import logging
from hashlib import sha256
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from .bundle import Bundle
from .errors import InvalidRid, MalformedMessage
from .model import decode
from .protocol.event import Event
from .rid import RID, KoiNetNode
from .schema import IMPORTED

if TYPE_CHECKING:
    from collections.abc import Iterator

    from .outbox import Outbox
    from .protocol.node import NodeProfile
    from .store import Store

logger = logging.getLogger(__name__)

CACHE_IMPORTED = "taken: cache"


class _Queues(msgspec.Struct):
    webhook: dict[str, list[Event]] = {}
    poll: dict[str, list[Event]] = {}


def claim(store: Store, profile: NodeProfile) -> None:
    """Mark imported bundles of the types that this node provides as its own."""
    own = {str(kind) for kind in (*profile.provides.event, *profile.provides.state)}
    own -= {"orn:koi-net.node", "orn:koi-net.edge"}
    if (
        own
        and is_imported(store, CACHE_IMPORTED)
        and not is_imported(store, f"{CACHE_IMPORTED}, claimed")
    ):
        with store.change() as connection:
            for kind in own:
                connection.execute(
                    "UPDATE bundle SET source=NULL WHERE source=? AND type=?", (IMPORTED, kind)
                )
            mark_imported(store, f"{CACHE_IMPORTED}, claimed")


def import_queues(path: Path | str, store: Store, outbox: Outbox) -> int:
    """Queue the events in a saved queue file for their targets; return how many.

    The original rewrites the file at each stop, so a file is imported again if its contents have
    changed.
    """
    try:
        text = Path(path).read_bytes()
    except OSError:
        return 0
    name = f"taken: queues {sha256(text).hexdigest()}"
    if is_imported(store, name):
        return 0
    try:
        saved = decode(text, _Queues)
    except MalformedMessage as error:
        logger.warning("%s is not a file of event queues: %s", path, error)
        return 0
    count = 0
    with store.change():
        for queues in (saved.webhook, saved.poll):
            for target, events in queues.items():
                count += _queue(outbox, target, events)
        mark_imported(store, name)
    return count


def _queue(outbox: Outbox, target: str, events: list[Event]) -> int:
    try:
        node = RID.from_string(target)
    except InvalidRid:
        return 0
    if not isinstance(node, KoiNetNode):
        return 0
    for event in events:
        outbox.push(event.signed_form(), [node])
    return len(events)


def bundle_files(directory: Path) -> Iterator[Bundle]:
    """Yield the bundles in a cache directory, except those whose file name is not their RID."""
    for path in sorted(directory.glob("*.json")):
        try:
            rid = RID.from_string(_decoded(path.stem))
        except ValueError:
            continue
        try:
            bundle = decode(path.read_bytes(), Bundle)
        except (MalformedMessage, OSError) as error:
            logger.warning("skipping %s, which is not a bundle: %s", path, error)
            continue
        if bundle.rid == rid:
            yield bundle


def _decoded(name: str) -> str:
    try:
        return base64.urlsafe_b64decode(name + "=" * (-len(name) % 4)).decode()
    except (binascii.Error, UnicodeDecodeError):
        raise InvalidRid(f"not the name of a bundle's file: {name!r}") from None


def is_imported(store: Store, name: str) -> bool:
    """Return whether the import with this name was done before."""
    return store.row("SELECT 1 FROM meta WHERE key=?", (name,)) is not None


def mark_imported(store: Store, name: str) -> None:
    """Record that an import is done, so that it is not repeated."""
    with store.change() as connection:
        connection.execute("INSERT OR REPLACE INTO meta VALUES (?, '')", (name,))
