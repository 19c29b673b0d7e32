"""Sends the requests of dpip's own HTTP client to the node without a proxy.

A tool such as pip can only be led to the node by a proxy, with a certificate and TLS. dpip's own
commands need none of that: they send the node the request that the proxy would have made
(`node_requests.py`). The command's `Routing` decides which requests these are, as for the proxy.
"""

from __future__ import annotations

from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.http.transport import RelayGone
from dpip.base.http.urls import origin_of, request_target
from dpip.client.proxy.node_requests import (
    NodeExchange,
    describe_source,
    is_successful_download,
    note_status,
    record_host_response,
    record_node_response,
    request_for_node,
)
from dpip.ipc.relay_protocol import PASS_THROUGH

if TYPE_CHECKING:
    import socket
    from collections.abc import Mapping

    from dpip.base.http.transport import Response
    from dpip.client.proxy.routing import Routing


class NodeRelay:
    """Implements `HttpRelay`, by which dpip's HTTP client (`Transport`) diverts its requests.

    For each request, the client calls `request_for`, sends the result over a connection from
    `connect`, and passes the response to `accepts`. If the request is not for the node, or the
    node declines it, the client asks the host itself, and then calls `record_host_response`.
    """

    def __init__(self, routing: Routing) -> None:
        self._routing = routing

    def request_for(
        self, url: str, target: str, headers: Mapping[str, str]
    ) -> tuple[str, list[tuple[str, str]]] | None:
        """Return the path and headers for the node; None if the request goes to its host.

        `target` is the path and the query of `url`.
        """
        routing, origin = self._routing, origin_of(url)
        if not self._is_for_node(url):
            return None
        other_headers = dict(headers)
        credentials = other_headers.pop("Authorization", "")
        settings = routing.settings.of(headers["User-Agent"])
        path, node_headers = request_for_node(routing, origin, target, credentials, settings)
        return path, [*other_headers.items(), *node_headers]

    def connect(self) -> socket.socket:
        """Return a connection on which the node has proved who it is."""
        try:
            connection = self._routing.connect_to_node()
        except DpipError as error:
            raise ConnectionError(error.message) from None
        if connection is None:
            # The command may go on without a node, so the client asks the hosts themselves.
            raise RelayGone
        return connection

    def accepts(self, method: str, headers: Mapping[str, str], response: Response) -> bool:
        """Return False if the node leaves the request to its host. Note what to tell the user."""
        if response.status == PASS_THROUGH:
            self._note_status(response)
            return False
        path = request_target(response.url)
        exchange = NodeExchange(method, headers["User-Agent"], response.status, response.headers)
        record_node_response(self._routing, origin_of(response.url), path, exchange)
        return True

    def describe(self, response: Response) -> str:
        """Return where the node has got a response from, for the debug log."""
        return describe_source(response.status, response.headers)

    def record_host_response(self, method: str, response: Response) -> None:
        """Note a response that came from the host itself, and so is not cached."""
        self._note_status(response)
        if is_successful_download(method, response.status):
            was_for_node = self._is_for_node(response.url)
            record_host_response(self._routing, origin_of(response.url), was_for_node=was_for_node)

    def _note_status(self, response: Response) -> None:
        path = urlsplit(response.url).path
        note_status(self._routing, origin_of(response.url), path, response.status)

    def _is_for_node(self, url: str) -> bool:
        origin = origin_of(url)
        return self._routing.node.is_at(origin) or self._routing.may_intercept(origin)
