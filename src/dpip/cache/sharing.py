"""Whether everybody may have what comes from upstream, or only readers.

What needed a login is not public. A node that logs in to its upstream would otherwise pass a
company's packages on to whoever reaches its port, and to strangers on the same Wi-Fi.

The first use of a login leaves a mark beside the archives. It outlasts the login, a change of
upstream and the loss of a database, because the stored packages do too. The setting
`share_upstream` overrides it either way.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from dpip.base.system.files import sync_folder
from dpip.home import Home

if TYPE_CHECKING:
    from dpip.settings import Settings


class UpstreamSharing:
    """The decision for one home. Other processes may make the mark at any time."""

    def __init__(self, settings: Settings) -> None:
        self._chosen = settings.share_upstream
        self._mark = Home(settings.home).upstream_login_mark
        self._has_login = False

    def is_restricted(self) -> bool:
        """Return whether the node's packages are for readers only."""
        if self._chosen is not None:
            return not self._chosen
        self._has_login = self._has_login or self._mark.exists()
        return self._has_login

    def note_login(self) -> None:
        """Record that upstream is about to get a login. Call it before the request is sent."""
        self._has_login = True
        # A home that cannot be written stores no package either, and the next request tries again.
        with contextlib.suppress(OSError):
            if not self._mark.exists():
                self._mark.parent.mkdir(exist_ok=True)
                self._mark.touch()
                sync_folder(self._mark.parent)

    def restore(self) -> None:
        """Make the mark again if somebody has deleted it with the archives."""
        if self._has_login:
            self.note_login()
