"""The settings that a running node has from its command line, and that are in no file."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.ipc.admin import NODE_UPSTREAM, Admin
from dpip.ipc.process import read_record

if TYPE_CHECKING:
    from dpip.settings import Settings


def index_url_and_offline(loaded: Settings) -> tuple[str, bool]:
    """Return the settings `index_url` and `offline`, also as in `dpip node start --offline`.

    Raises DpipError if such a node does not answer.
    """
    index_url, is_offline = loaded.index_url or "", loaded.offline
    node = read_record(loaded.home)
    # A node that has started by itself has only the saved settings.
    if node is None or node.variables is not None:
        return index_url, is_offline
    of_node = Admin(loaded.home, node).get(NODE_UPSTREAM)
    return index_url or of_node["index_url"] or "", is_offline or of_node["offline"]
