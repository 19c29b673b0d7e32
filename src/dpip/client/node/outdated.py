"""Tells whether a running node has older code than the command.

That happens after an upgrade of dpip. `on_demand.py` decides whether such a node is restarted.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip import __version__
from dpip.ipc.admin import RESTART_HINT

if TYPE_CHECKING:
    from dpip.ipc.process import RunningNode


def is_outdated(node: RunningNode) -> bool:
    """Return whether a node runs an earlier version, another build, or code that is deleted."""
    if node.has_lost_installation():
        return True
    if node.version == __version__:
        return not node.has_our_code()
    from packaging.version import Version  # noqa: PLC0415 - slow, rarely needed

    # A later version is not outdated. Otherwise two installations of dpip that share a home would
    # replace each other's node in turn.
    return Version(node.version or "0") < Version(__version__)


def why_outdated(node: RunningNode) -> str:
    """Return in what way a node is outdated, for the user; "" if it is not."""
    if not is_outdated(node):
        return ""
    if node.has_lost_installation():
        return "the node runs on a Python or a dpip that is no longer installed"
    if node.version == __version__:
        return f"the node still runs another build of dpip {__version__}"
    return f"the node still runs dpip {node.version}, not {__version__}"


def outdated_warning(node: RunningNode) -> str:
    """Return `why_outdated` together with what to do; "" if the node is not outdated."""
    reason = why_outdated(node)
    return f"{reason}: {RESTART_HINT}" if reason else ""
