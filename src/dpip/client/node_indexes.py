"""Where the home's node serves any index for commands; see `endpoints/extra_indexes.py`."""

from __future__ import annotations

from contextlib import closing
from typing import TYPE_CHECKING

from dpip.client import control
from dpip.errors import UsageError
from dpip.http.connection_settings import ConnectionSettings
from dpip.http.credentials import Credentials
from dpip.http.transport import Transport, get
from dpip.http.urls import index_root, without_credentials
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import INDEX_AUTHORIZATION, extra_path

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.settings import Settings


class NodeIndexes:
    """The indexes on the node at `url`. Raises NotRunning."""

    def __init__(self, settings: Settings, url: str) -> None:
        url = without_credentials(url)
        self._settings = settings
        self._as_owner = url.replace("://", f"://__token__:{Owner(settings.home).token()}@")
        own = (*control.indexes(settings.home, url)["urls"], f"{url}/simple/")
        self._own = set(map(index_root, own))

    def url_of(self, index: str) -> str:
        """Return the URL at which the node serves an index. Raises UsageError."""
        return f"{self._base(index)}/simple/"

    def prepare(self, index: str, logins: Iterable[str], *, offline: bool) -> None:
        """Give the node the login of an index, which may be in one of the URLs `logins`.

        Raises UsageError if the node must not cache the index.
        """
        if index_root(index) in self._own:
            return
        if not self._settings.cache_extra_indexes:
            raise UsageError(
                f"the rules of this home do not apply to {without_credentials(index)}",
                hint="run `dpip config unset cache_extra_indexes`",
            )
        if not offline and (login := Credentials(logins).find(index)):
            with closing(Transport([self._as_owner], ConnectionSettings())) as transport:
                get(transport, f"{self._base(index)}/login", {INDEX_AUTHORIZATION: login}, 2**16)

    def _base(self, index: str) -> str:
        if (root := index_root(index)) is None:
            raise UsageError(f"{without_credentials(index)!r} is not an index URL")
        return self._as_owner + ("" if root in self._own else extra_path(root))
