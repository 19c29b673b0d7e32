"""RIDs and node classes, under the module name that rid-lib and koi-net share."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from .node import NodeInterface
from .rid import ORN, RID, RIDType

if TYPE_CHECKING:
    from .components import KobjQueue
    from .nodes import Coordinator, FullNode, PartialNode


def __getattr__(name: str) -> Any:
    """Import the node classes on first use: they need pydantic."""
    if name in {"Coordinator", "FullNode", "KobjQueue", "PartialNode"}:
        from . import nodes  # noqa: PLC0415 (the extra `config`)

        return getattr(nodes, name)
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")


__all__ = [
    "ORN",
    "RID",
    "Coordinator",
    "FullNode",
    "KobjQueue",
    "NodeInterface",
    "PartialNode",
    "RIDType",
]
