"""The connections of a command to its node, which may end while the command runs."""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, NotRunning
from dpip.client import control
from dpip.ipc.admin import NODE_SETTINGS, Admin, connect
from dpip.ipc.owner import Owner
from dpip.ipc.process import read_record
from dpip.settings import SELECT_PACKAGES, comparable

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable

    from dpip.ipc.process import RunningNode
    from dpip.settings import Settings


class NodeLink:
    """Connects to `node`, which has the settings of this command, and restarts it if it ends.

    `may_go_without` returns whether tools may ask their hosts themselves if that fails with an
    error. Raises the errors of `Admin`.
    """

    def __init__(
        self, settings: Settings, node: RunningNode, may_go_without: Callable[[DpipError], bool]
    ) -> None:
        self._settings = settings
        self._may_go_without = may_go_without
        self.node = node
        self.token = Owner(settings.home).token()
        self.on_restart: Callable[[], None] = lambda: None
        """Tells a new node what the former one was told."""
        self._own_settings: list[str] = []
        """The settings, such as `offline`, that a shared node has and a restart would lose."""
        if node.variables is None:
            ours = comparable(settings)
            theirs = Admin(settings.home, node).get(NODE_SETTINGS)
            self._own_settings = [key for key in SELECT_PACKAGES if theirs.get(key) != ours[key]]
        self._is_given_up = False
        self._restarting = threading.Lock()

    def connect(self) -> socket.socket | None:
        """Return a connection to the node; None if tools go on without one. Thread-safe.

        Raises OSError and DpipError.
        """
        node = self.node
        if not self._is_given_up:
            with contextlib.suppress(OSError):
                return self._connect(node)
        with self._restarting:
            if self.node is node and not self._is_given_up:
                self._restart()
        return None if self._is_given_up else self._connect(self.node)

    def _connect(self, node: RunningNode) -> socket.socket:
        # Another command may have started a node with other settings on the same port.
        return connect(node.url, self.token, pid=node.pid)

    def _restart(self) -> None:
        running = read_record(self._settings.home)
        if self._own_settings and (running is None or running.variables is not None):
            raise NotRunning(
                f"the node has ended, and a new one would lack its {', '.join(self._own_settings)}",
                hint="start it as before",
            )
        try:
            self.node = control.ensure_running(self._settings)
        except DpipError as error:
            if not self._may_go_without(error):
                raise
            self._is_given_up = True
        else:
            self.on_restart()
