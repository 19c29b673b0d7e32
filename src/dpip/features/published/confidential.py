"""How an index says that its packages are for readers only, so that other homes keep them so.

A snapshot or a publication of a confidential upstream has the file `CONFIDENTIAL` in its root. A
home that takes such an index in becomes confidential, as if it had used the credentials itself. No
name becomes private by that: the index has public projects too, and cannot tell which.
"""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from dpip.cache.sharing import UpstreamSharing
from dpip.features.published.exits import NotPublic
from dpip.features.published.project_page import is_directory
from dpip.features.published.tree import CONFIDENTIAL
from dpip.ipfs import DAG_PB, unixfs
from dpip.ipfs.errors import InvalidBlock, NoLink

if TYPE_CHECKING:
    from dpip.ipfs import CID, Blockstore
    from dpip.settings import Settings


def is_confidential(store: Blockstore, root: CID) -> bool:
    """Return whether a root is that of a confidential index. Raises IpfsError."""
    try:
        if root.codec != DAG_PB or not is_directory(store, root):
            return False
        unixfs.resolve(store, root, [CONFIDENTIAL])
    except (NoLink, InvalidBlock):
        return False
    return True


def accept(settings: Settings, store: Blockstore, root: CID) -> None:
    """Make the home confidential if an index is. Call it before any of the packages is stored.

    Raises NotPublic if the home would share them all the same, and IpfsError.
    """
    sharing = UpstreamSharing(settings)
    if not is_confidential(store, root):
        return
    if settings.share_upstream:
        raise NotPublic(
            f"the packages of {root} are confidential, but share_upstream is on here",
            hint="run `dpip config unset share_upstream`",
        )
    if sharing.has_needed_credentials:
        return
    sharing.note_credentials()
    sys.stderr.write(
        "note: these packages are confidential, so this node serves packages only to readers\n"
        "hint: if everybody may have them, run `dpip config set share_upstream on`\n"
    )
