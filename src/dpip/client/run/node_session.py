"""What one command needs in order to use the node."""

from __future__ import annotations

from enum import Enum, auto
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.client.command.tool_settings import ToolSettings
    from dpip.client.proxy.routing import Routing


class NodeUse(Enum):
    """How much a command depends on the node."""

    IF_WORTH_IT = auto()
    """As the next one, but no node starts that would only be the cache of a temporary home."""
    IF_POSSIBLE = auto()
    """If the node fails, the command goes on without it, unless the user has rules."""
    REQUIRED = auto()


class NodeNeeded(Exception):
    """An install has skipped the node, and has met something that only a node can judge.

    It has changed nothing, and starts again with a node.
    """


class NodeSession:
    """A command's access to the node. `open_node_session` in `tool_environment.py` makes it.

    dpip's own installer sends its requests straight to the node, and needs only `routing` for that.
    Other programs, such as pip or a build, need a proxy. Starting one takes time, so that happens
    only when `environ_for_tools` is first called.

    Args:
        environ: The command's environment variables, without those that name the proxy.
        connections: The proxies and certificates of the user's tools. None if dpip cannot connect
            as the tool would, as with `pip --proxy`, or if the node has failed.
        routing: Which hosts the command reaches through the node; None if it runs without a node.
        start_proxy: Starts the proxy, and returns the environment for the programs that use it.
            Its argument is `may_fork`.
    """

    def __init__(
        self,
        environ: Mapping[str, str],
        connections: ToolSettings | None = None,
        routing: Routing | None = None,
        start_proxy: Callable[[bool], Mapping[str, str]] | None = None,
    ) -> None:
        self.environ = environ
        self.connections = connections
        self.routing = routing
        self._start_proxy = start_proxy
        self._environ_for_tools = environ

    def environ_for_tools(self, *, may_fork: bool = True) -> Mapping[str, str]:
        """Return the environment for a program such as pip, after starting the proxy if necessary.

        The proxy usually runs in a forked process. A caller that holds locks or pipes passes
        `may_fork=False`, because a forked process would keep those open.

        Raises DiskFull, HomeNotWritable, and UsageError for unreadable certificates.
        """
        if self._start_proxy is not None:
            self._environ_for_tools = self._start_proxy(may_fork)
            self._start_proxy = None
        return self._environ_for_tools
