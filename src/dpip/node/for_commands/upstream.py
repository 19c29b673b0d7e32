"""The query `upstream` of the admin API: which index the node asks, and how."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.base.pip.config import connection_settings

if TYPE_CHECKING:
    from dpip.cache.upstream_index import NodeUpstream
    from dpip.node.core import NodeCore


async def describe_upstream(core: NodeCore) -> NodeUpstream:
    """Return the node's settings `offline` and `index_url`, and what it takes from pip."""
    url = await core.index.upstream.url_with_credentials()
    return {
        "offline": core.settings.offline,
        "index_url": core.settings.index_url,
        "url": url,
        "connection": await asyncio.to_thread(connection_settings),
        "sources_digest": core.index.sources_digest(),
    }
