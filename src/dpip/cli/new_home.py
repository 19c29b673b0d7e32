"""Tells an administrator who has forgotten DPIP_HOME that a command has not reached the server."""

from __future__ import annotations

import contextlib
import os
import sys
from typing import TYPE_CHECKING

from dpip import settings

if TYPE_CHECKING:
    from collections.abc import Iterator


@contextlib.contextmanager
def announced_if_new(*, is_wanted: bool) -> Iterator[None]:
    """Name the data directory after a block that has created it."""
    home = settings.named_home().absolute()
    was_missing = is_wanted and not os.path.lexists(home)
    try:
        yield
    finally:
        # With the database of a team, the change applies on all its servers.
        if was_missing and os.path.lexists(home) and not settings.has_database(home):
            sys.stderr.write(
                f"note: this has created the data directory {home}, and applies only there. For"
                " another one, such as a server's, add --home DIR.\n"
            )
