"""Routings for tests of the proxy, without a command that would make them."""

from __future__ import annotations

from functools import partial
from typing import Any

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.client.command.tool_settings import ToolSettings
from dpip.client.proxy.routing import NodeAccess, Routing
from dpip.ipc.admin import connect


def node_access(url: str = "http://127.0.0.1:9", token: str = "token", **facts: Any) -> NodeAccess:
    """Return the access to a node that is not restarted if it ends. By default, none runs."""
    return NodeAccess(url, token, partial(connect, url, token), **facts)


def routing_for(*indexes: str, **options: Any) -> Routing:
    """Return the routing of a command with these indexes, whose node does not run."""
    return Routing(node_access(), indexes, ToolSettings(ConnectionSettings()), **options)
