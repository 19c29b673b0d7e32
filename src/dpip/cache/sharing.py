"""The restrictions that all packages of upstream have; `exits.py` says what they mean.

What needed credentials is not public. A node that authenticates to its upstream would otherwise
pass a company's packages on to whoever reaches its port, and to strangers on the same Wi-Fi. A
token in upstream's URL counts as credentials.

The first use of credentials leaves a mark beside the archives. It outlasts the credentials, a
change of upstream and the loss of a database, because the stored packages do too. The setting
`share_upstream` overrides it either way.
"""

from __future__ import annotations

import contextlib
from functools import lru_cache
from typing import TYPE_CHECKING

from dpip.base.http.urls import without_credentials
from dpip.base.secrets.url_secrets import hide_secrets
from dpip.base.system.files import sync_folder
from dpip.cache.exits import Recipient, Restriction, may_leave
from dpip.home import Home

if TYPE_CHECKING:
    from dpip.settings import Settings


@lru_cache(8)
def has_token(index_url: str) -> bool:
    """Return whether the URL of an index, apart from a password, seems to contain a secret."""
    url = without_credentials(index_url)
    return hide_secrets(url) != url


class UpstreamSharing:
    """The facts of one home. Other processes may make the mark at any time."""

    def __init__(self, settings: Settings) -> None:
        self._chosen = settings.share_upstream
        self._mark = Home(settings.home).upstream_credentials_mark
        self._has_credentials = False
        # Packages may be stored from before the mark was made for a token.
        self._has_token = has_token(settings.index_url or "")

    @property
    def has_needed_credentials(self) -> bool:
        """Whether the home has the mark."""
        self._has_credentials = self._has_credentials or self._mark.exists()
        return self._has_credentials

    def restrictions(self, *, is_unlisted: bool = False) -> list[Restriction]:
        """Return those of a file; `is_unlisted` if no host in `public_hosts` has sent it."""
        if self._chosen is not None:
            return [] if self._chosen else [Restriction.CONFIDENTIAL]
        if self._has_token or self.has_needed_credentials:
            return [Restriction.CONFIDENTIAL]
        return [Restriction.UNLISTED] if is_unlisted else []

    def is_restricted(self) -> bool:
        """Return whether strangers may have no package at all."""
        return not may_leave(Recipient.STRANGER, self.restrictions())

    def note_credentials(self) -> None:
        """Record that upstream is about to get credentials. Call it before the request is sent."""
        self._has_credentials = True
        # A home that cannot be written stores no package either, and the next request tries again.
        with contextlib.suppress(OSError):
            if not self._mark.exists():
                self._mark.parent.mkdir(exist_ok=True)
                self._mark.touch()
                sync_folder(self._mark.parent)

    def restore(self) -> None:
        """Make the mark again if somebody has deleted it with the archives."""
        if self._has_credentials:
            self.note_credentials()
