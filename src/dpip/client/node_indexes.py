"""Where the home's node serves any index for commands; see `endpoints/extra_indexes.py`."""

from __future__ import annotations

import threading
from contextlib import closing
from typing import TYPE_CHECKING

from dpip.client import control
from dpip.errors import UsageError
from dpip.http.connection_settings import ConnectionSettings
from dpip.http.credentials import Credentials
from dpip.http.transport import Transport, get
from dpip.http.urls import index_root, without_credentials
from dpip.ipc.owner import Owner, with_token
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION, OTHER_SOURCES, extra_path

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.settings import Settings


class NodeIndexes:
    """The indexes on the node at `url`, for one resolve. Thread-safe. Raises NotRunning.

    `logins` are URLs with credentials. Unless the home `has_rules`, the node only adds what it has
    stored to the resolver's own cache.
    """

    def __init__(
        self, settings: Settings, url: str, logins: Sequence[str], *, has_rules: bool, offline: bool
    ) -> None:
        url = without_credentials(url)
        self._settings = settings
        self._logins = logins
        self._has_rules = has_rules
        self._offline = offline
        self.as_owner = with_token(url, Owner(settings.home).token())
        """The URL of the node, with the owner's token."""
        own = (*control.indexes(settings.home, url)["urls"], f"{url}/simple/")
        self._own = set(map(index_root, own))
        self._lock = threading.Lock()
        self._extra: dict[str, tuple[str, Credentials]] = {}
        """The extra indexes in use and their credentials, by their URL on the node."""

    def urls_of(self, index: str) -> tuple[str, ...]:
        """Return the URLs to ask in place of an index, and give the node its login.

        Raises UsageError if the node must not cache the index.
        """
        if (root := index_root(index)) is None:
            raise UsageError(f"{without_credentials(index)!r} is not an index URL")
        if not (self._has_rules or self._offline):
            return (index,)
        base = self.as_owner + ("" if root in self._own else extra_path(root))
        if not self._has_rules:
            return f"{base}/simple/", index
        if root not in self._own:
            self._prepare(base, index)
        return (f"{base}/simple/",)

    def urls_of_default(self, index: str) -> tuple[str, ...]:
        """Like `urls_of`, for pip's index if it is not the node's upstream.

        As in an install, the node caches it, and answers for the names that have another source.
        """
        if (root := index_root(index)) is None:
            raise UsageError(f"{without_credentials(index)!r} is not an index URL")
        base = self.as_owner + extra_path(root)
        self._prepare(base, index)
        # Offline, the resolver's own cache may have more.
        cached = (index,) if self._offline and not self._has_rules else ()
        return f"{base}/simple/", f"{self.as_owner}{OTHER_SOURCES}/simple/", *cached

    def log_in(self, url: str) -> bool:
        """Give the node the keyring's login for a URL; return whether it is of an extra index.

        The command asks the keyring, because the node has other variables and no terminal.
        """
        with self._lock:
            for base, (index, credentials) in self._extra.items():
                if without_credentials(url).startswith(f"{without_credentials(base)}/"):
                    self._hand_over(base, credentials.ask_keyring(index))
                    return True
        return False

    def _prepare(self, base: str, index: str) -> None:
        if not self._settings.cache_extra_indexes:
            raise UsageError(
                f"the rules of this home do not apply to {without_credentials(index)}",
                hint="run `dpip config unset cache_extra_indexes`",
            )
        with self._lock:
            if base not in self._extra:
                credentials = Credentials([index, *self._logins])
                self._hand_over(base, credentials.find(index))
                self._extra[base] = index, credentials

    def _hand_over(self, base: str, login: str | None) -> None:
        if login and not self._offline:
            with closing(Transport([self.as_owner], ConnectionSettings())) as transport:
                get(transport, f"{base}/login", {INDEX_AUTHORIZATION: login}, 2**16)
