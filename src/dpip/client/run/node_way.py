"""The two ways in which one command reaches the node."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from dpip.client.proxy.proxy import Proxy


class NodeWay:
    """dpip's own requests go straight to the node, and those of other programs through the proxy.

    For the first way, `direct.py` needs only `proxy`, which is not started for it. `start_proxy`
    gets `may_fork` (see `serving`), and returns the variables for the second. A command that runs
    without a node has neither.
    """

    def __init__(
        self,
        environ: Mapping[str, str],
        proxy: Proxy | None = None,
        start_proxy: Callable[[bool], Mapping[str, str]] | None = None,
    ) -> None:
        self.environ = environ
        """The variables of the command, without those that name the proxy."""
        self.proxy = proxy
        self._start_proxy = start_proxy
        self._for_tools = environ

    def environ_for_tools(self, *, may_fork: bool = True) -> Mapping[str, str]:
        """Start the proxy, if there is one that does not run yet; return a program's variables.

        Raises DiskFull, HomeNotWritable, and UsageError for unreadable certificates.
        """
        if self._start_proxy is not None:
            self._for_tools = self._start_proxy(may_fork)
            self._start_proxy = None
        return self._for_tools
