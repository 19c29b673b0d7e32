"""Reads the argument that names a snapshot: the path of its file, or its CID."""

from __future__ import annotations

import contextlib
from pathlib import Path

from dpip.base.errors import UsageError
from dpip.features.published.indexes import Subscription
from dpip.features.snapshots.importing import roots_of
from dpip.store.archives.content_store import with_file_errors


def is_file(snapshot: str) -> bool:
    """Return whether an argument names a file, even one that is missing, rather than a CID.

    Raises UsageError for a pipe or a device, because reading a snapshot needs to seek.
    """
    path = Path(snapshot)
    if path.exists() and not (path.is_file() or path.is_dir()):
        raise UsageError(
            f"{snapshot} is not a regular file", hint="save the snapshot to a file, and name that"
        )
    # With "@", it is CID@GATEWAY-URL, whatever that ends in.
    return path.is_file() or (snapshot.endswith(".car") and "@" not in snapshot)


def named_snapshot(snapshot: str) -> Subscription:
    """Return the snapshot that an argument names; of a file, only the header is read."""
    if is_file(snapshot):
        if not Path(snapshot).exists():
            raise UsageError(
                f"there is no file {snapshot}",
                hint="give the path of the file, or its CID from `dpip snapshot list`",
            )
        with with_file_errors():
            public_root = roots_of(Path(snapshot))[0]
            return Subscription(name="", root=str(public_root))
    with contextlib.suppress(UsageError):
        subscription = Subscription.parse(snapshot)
        if subscription.root:  # It is a CID, and not an IPNS name or a domain.
            return subscription
    raise UsageError(
        f"{snapshot[:200]!r} is neither a file nor the CID of a snapshot",
        hint="see `dpip snapshot list`; an index with a name is followed by `dpip index use`",
    )
