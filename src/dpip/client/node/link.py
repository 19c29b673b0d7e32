"""The one way in which a command that starts a node asks it.

A node may be stopped, restarted or killed while a command runs. So the proxy, dpip's own HTTP
client and the admin API all go through a `NodeLink`. That finds the node anew, and starts one if
there is none, so that the command goes on.
"""

from __future__ import annotations

import contextlib
import threading
from typing import TYPE_CHECKING, TypeVar

from dpip.base.errors import DpipError, NotRunning
from dpip.client.node import on_demand
from dpip.client.node.users import register_and_lock
from dpip.client.node.waits import WaitNotices
from dpip.ipc.admin import NODE_SETTINGS, Admin, AnswerLost, connect
from dpip.ipc.owner import Owner
from dpip.ipc.starting import started_node
from dpip.settings import SELECT_PACKAGES, comparable

if TYPE_CHECKING:
    import socket
    from collections.abc import Callable, Iterator
    from pathlib import Path

    from dpip.ipc.admin import AdminCommand, AdminQuery
    from dpip.ipc.process import RunningNode
    from dpip.settings import Settings

T = TypeVar("T")
MAX_NODES = 10
"""How many nodes in turn get one question, which may be what makes them crash."""


class NodeLink:
    """Connects to a running `node`, and starts a new one with `settings` if that one ends.

    The node is by default that of `ensure_running`. If the restart fails, the error is passed to
    `may_continue_without_node`, which returns whether tools may connect to their indexes directly
    from then on. Raises the errors of `ensure_running` and of `Admin`.
    """

    def __init__(
        self,
        settings: Settings,
        node: RunningNode | None = None,
        may_continue_without_node: Callable[[DpipError], bool] = lambda _: False,
    ) -> None:
        self._settings = settings
        self._may_continue_without_node = may_continue_without_node
        self.node = node or on_demand.ensure_running(settings)
        self.token = Owner(settings.home).token()
        self.admin: Admin = _LinkedAdmin(settings.home, self)
        self._has_given_up = False
        self._is_closed = False
        self._restarting = threading.RLock()
        self.on_restart: Callable[[], None] = lambda: None
        """Called after a restart, so that the caller can repeat what it told the former node."""
        self._settings_lost_on_restart: list[str] = []
        """The settings, such as `offline`, that the node has and a restarted one would lack."""
        if not self.node.is_automatic:
            # The user has started this node, so it may have options of its own, as after `dpip node
            # start --offline`. `SELECT_PACKAGES` names the settings that decide which packages a
            # node offers.
            command_values = comparable(settings)
            node_values = self.admin.get(NODE_SETTINGS)
            self._settings_lost_on_restart = [
                key for key in SELECT_PACKAGES if node_values.get(key) != command_values[key]
            ]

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
        while not self._has_given_up:
            node = self.node
            try:
                return self._connect(node)
            except OSError:
                if not (self._find_other_than(node) or self._has_given_up):
                    # The node runs, and may have been too busy.
                    return self._connect(node)
        return None

    def ask(self, question: Callable[[RunningNode], T]) -> T:
        """Return the node's answer to a question. If that node has ended, the next one is asked.

        That does not happen after `AnswerLost`.
        """
        for _ in range(MAX_NODES - 1):
            node = self.node
            try:
                return question(node)
            except NotRunning as error:
                if isinstance(error, AnswerLost) or not self._find_other_than(node):
                    raise
        return question(self.node)

    def _find_other_than(self, node: RunningNode) -> bool:
        """Look for the home's node after one has not answered; return whether it is another."""
        with self._restarting:
            # Another thread may have restarted the node, or given up, while this one waited.
            if self.node is node and not self._has_given_up:
                self._restart()
            return self.node != node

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
        if self._settings_lost_on_restart and not self._has_user_started_node():
            # A node without those settings could offer other packages in the middle of a command.
            names = ", ".join(self._settings_lost_on_restart)
            raise NotRunning(
                f"the node has ended, and a new one would lack its {names}",
                hint="start it as before",
            )
        former = self.node
        try:
            self.node = on_demand.ensure_running(self._settings)
        except DpipError as error:
            if not self._may_continue_without_node(error):
                raise
            self._has_given_up = True
        if self.node != former:
            self.on_restart()

    def _has_user_started_node(self) -> bool:
        # `dpip node restart` holds this lock while there is no node.
        with register_and_lock(self._settings.home):
            running = started_node(self._settings.home)
        return running is not None and not running.is_automatic


class _LinkedAdmin(Admin):
    """The admin API of whichever node a link has. A stream is sent again only through `ask`."""

    def __init__(self, home: Path, link: NodeLink) -> None:
        super().__init__(home, link.node)
        self._link = link

    def get(self, query: AdminQuery[T], /, **arguments: object) -> T:
        return self.ask(lambda admin: admin.get(query, **arguments))

    def post(self, command: AdminCommand[T], /, **arguments: object) -> T:
        return self.ask(lambda admin: admin.post(command, **arguments))

    def ask(self, question: Callable[[Admin], T]) -> T:
        return self._link.ask(lambda node: question(self._of(node)))

    def _of(self, node: RunningNode) -> Admin:
        self.node = node
        return Admin(self._home, node)
