"""Opens a command's connections to the node, and restarts a node that ends.

A node may be stopped or killed while a long command runs. The proxy and dpip's own HTTP client get
all their connections from a `NodeLink`, which then starts a new node, so that the command goes on.
"""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError, NotRunning
from dpip.client.node import on_demand
from dpip.client.node.waits import WaitNotices
from dpip.ipc.admin import NODE_SETTINGS, Admin, connect
from dpip.ipc.owner import Owner
from dpip.ipc.process import read_record
from dpip.settings import SELECT_PACKAGES, comparable

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator

    from dpip.ipc.process import RunningNode
    from dpip.settings import Settings


class NodeLink:
    """Connects to a running `node`, and starts a new one with `settings` if that one ends.

    If the restart fails, `may_continue_without_node` is called with the error. It returns whether
    tools may connect to their indexes directly from then on. Raises the errors of `Admin`.
    """

    def __init__(
        self,
        settings: Settings,
        node: RunningNode,
        may_continue_without_node: Callable[[DpipError], bool],
    ) -> None:
        self._settings = settings
        self._may_continue_without_node = may_continue_without_node
        self.node = node
        self.token = Owner(settings.home).token()
        self.on_restart: Callable[[], None] = lambda: None
        """Called after a restart, so that the caller can repeat what it told the former node."""
        self._settings_lost_on_restart: list[str] = []
        """The settings, such as `offline`, that the node has and a restarted one would lack."""
        if not node.is_automatic:
            # The user has started this node, so it may have options of its own, as after `dpip node
            # start --offline`. `SELECT_PACKAGES` names the settings that decide which packages a
            # node offers.
            command_values = comparable(settings)
            node_values = Admin(settings.home, node).get(NODE_SETTINGS)
            self._settings_lost_on_restart = [
                key for key in SELECT_PACKAGES if node_values.get(key) != command_values[key]
            ]
        self._has_given_up = False
        self._is_closed = False
        self._restarting = threading.Lock()

    @contextlib.contextmanager
    def announcing_waits(self) -> Iterator[WaitNotices]:
        """Tell the user, during a block, when the node waits for the gateway of an index."""
        notices = WaitNotices(self._settings, lambda: self.node)
        notices.start()
        try:
            yield notices
        finally:
            notices.stop()

    def connect(self) -> socket.socket | None:
        """Return a connection to the node; None if tools go on without one. Thread-safe.

        Raises OSError and DpipError.
        """
        node = self.node
        if not self._has_given_up:
            with contextlib.suppress(OSError):
                return self._connect(node)
        with self._restarting:
            # Another thread may have restarted the node, or given up, while this one waited.
            if self.node is node and not self._has_given_up:
                self._restart()
        return None if self._has_given_up else self._connect(self.node)

    def close(self) -> None:
        """Start no node any more. A download that outlives its command may still try to connect."""
        with self._restarting:
            self._is_closed = True

    def _connect(self, node: RunningNode) -> socket.socket:
        # The process ID is checked, because another command may have started a node with other
        # settings on the same port.
        return connect(node.url, self.token, pid=node.pid)

    def _restart(self) -> None:
        if self._is_closed:
            raise NotRunning("the node has ended, and so has the command")
        # If the user has already started a new node by hand, that one is used.
        running = read_record(self._settings.home)
        user_has_restarted_it = running is not None and not running.is_automatic
        if self._settings_lost_on_restart and not user_has_restarted_it:
            # A node without those settings could offer other packages in the middle of a command.
            names = ", ".join(self._settings_lost_on_restart)
            raise NotRunning(
                f"the node has ended, and a new one would lack its {names}",
                hint="start it as before",
            )
        try:
            self.node = on_demand.ensure_running(self._settings)
        except DpipError as error:
            if not self._may_continue_without_node(error):
                raise
            self._has_given_up = True
        else:
            self.on_restart()
