"""Finds settings that the node was given on its command line.

After `dpip node start --offline`, no configuration file says that the node is offline. A command
that has to know must ask the running node.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.ipc.admin import NODE_UPSTREAM, Admin
from dpip.ipc.process import read_record

if TYPE_CHECKING:
    from dpip.settings import Settings


def index_url_and_offline(settings: Settings) -> tuple[str, bool]:
    """Return the settings `index_url` and `offline`, of a running node or else of `settings`.

    Raises DpipError if a node has to be asked and does not answer.
    """
    index_url, is_offline = settings.index_url or "", settings.offline
    node = read_record(settings.home)
    # A node that a command has started automatically has no command-line settings of its own.
    if node is None or node.is_automatic:
        return index_url, is_offline
    node_settings = Admin(settings.home, node).get(NODE_UPSTREAM)
    return node_settings["index_url"] or index_url, is_offline or node_settings["offline"]
