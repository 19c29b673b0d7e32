"""The interface through which features take part in the run of a package tool, such as pip.

Code in `client/` does not import features. Instead, `open_node_session` (`tool_environment.py`) is
given a `ToolAdditions`. From that it gets checks of the node, and *steps*: context managers that
are entered before the tool starts and left after it has ended. Each step receives a `ToolRun`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple, Protocol

if TYPE_CHECKING:
    from collections.abc import Callable, Collection
    from contextlib import AbstractContextManager

    from dpip.client.command.command_files import ToolCommand
    from dpip.client.node.link import NodeLink
    from dpip.client.proxy.report import ProxyReport
    from dpip.settings import Settings
    from dpip.store.state.rules_in_force import RulesInForce


class ToolRun(NamedTuple):
    """A package tool that is about to run through the node."""

    command: ToolCommand
    settings: Settings
    link: NodeLink
    has_rules: bool
    """Whether the user has rules for packages, such as blocks, which only the node enforces."""
    direct_indexes: Collection[str]
    """The URLs of the indexes that the tool will reach without the node."""
    variables: dict[str, str]
    """Environment variables for the tool. A step may add some before the tool starts."""
    report: ProxyReport
    """What has been noted about the node's answers. It is complete once the tool has ended."""


class ToolAdditions(Protocol):
    """The part of `command_table.py` that the run of a tool needs. It is documented there."""

    def rules_in_force(self, settings: Settings) -> RulesInForce: ...
    def node_checks(self, settings: Settings) -> list[Callable[[Settings, NodeLink], None]]: ...
    def steps_around_tool(self) -> list[Callable[[ToolRun], AbstractContextManager[None]]]: ...
