"""The size limit of a node's store if the setting `store_size` names none.

A laptop's disk is for other things, so the store gets a small share of it. A server's disk is for
the store. On both, the store gives way when the disk fills up. Where a removed package cannot be
fetched again, or takes no local space, there is no limit.

Options such as `--host` last for one start, and any command may start the next node without them.
So a store that has outgrown a laptop's limit gets a mark, and counts as a server's while it is
that large.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from dpip.base.http.addresses import parse_address
from dpip.home import Home

if TYPE_CHECKING:
    from dpip.settings import Settings

PERSONAL_SHARE = 0.1
"""Of the disk, for the store of a machine that is no server."""
PERSONAL_MINIMUM = 10 * 10**9
"""Bytes, where that share would not hold one environment with a large framework."""
LEFT_FREE = 0.2
"""Of the disk: twice the share at which the alert about a filling disk fires."""


def default_limit(*, stored: int, free: int, total: int, is_server: bool) -> int:
    """Return the limit for a store of `stored` bytes on a disk, in bytes. It is never 0."""
    available = stored + free
    # On a disk that others have filled, they and the store share what is left.
    room = max(available - total * LEFT_FREE, available / 2, 1)
    return int(room if is_server else min(room, _personal_share(total)))


def limit_in_force(settings: Settings, *, stored: int, free: int, total: int) -> int:
    """Return the limit in bytes, or 0 for none."""
    if settings.store_size is not None:
        return settings.store_size
    if settings.offline or settings.archive_url or Home(settings.home).mirror_config.is_file():
        return 0
    is_server = _is_server(settings) or Home(settings.home).large_store_mark.exists()
    return default_limit(stored=stored, free=free, total=total, is_server=is_server)


def note_size(settings: Settings, *, stored: int, total: int) -> None:
    """Make or remove the mark of a large store, whose size was just measured."""
    mark = Home(settings.home).large_store_mark
    # The disk may be full or read-only; the next round tries again.
    with contextlib.suppress(OSError):
        if stored <= _personal_share(total):
            mark.unlink(missing_ok=True)
        elif settings.offline or _is_server(settings):
            mark.touch()


def _personal_share(total: int) -> float:
    return max(total * PERSONAL_SHARE, PERSONAL_MINIMUM)


def _is_server(settings: Settings) -> bool:
    """Return whether other machines use a node, directly or through a proxy."""
    address = parse_address(settings.host)
    is_local = settings.host == "localhost" or (address is not None and address.is_loopback)
    return bool(not is_local or settings.public_url or settings.allowed_hosts)
