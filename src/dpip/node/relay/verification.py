"""Keeps pip's `trusted-host` from turning off another tool's check of certificates.

The node asks its own index with pip's settings. Usually a tool gets no page from there: the relay
connects as that tool would. But after `dpip setup`, and where the node's index replaces PyPI, uv
and poetry do get such pages. If the node accepts any certificate for them, an impostor may have
written them, and those tools would have noticed that without dpip.
"""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.cache.pages.clients import UnverifiedIndex
from dpip.cache.upstream_index import UNVERIFIED_HINT, is_trusted_by_uv, why_unverified
from dpip.node.access.decoys import decoy_for
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.simple.server import agent_of
from dpip.tools.uv import UV

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.ipc.relay_protocol import RelayContext
    from dpip.node.index.index import Index


async def require_verified(
    index: Index, name: str, http: Request, context: RelayContext | None = None, *, is_reader: bool
) -> None:
    """Raise UnverifiedIndex if the client would check a certificate that the node does not check.

    `name` is the normalized name of a project that the node's own index is about to answer for.
    `context` is None if no proxy has sent the request.
    """
    tool = agent_of(http).tool
    # dpip's own commands connect as the tool would for which they work.
    is_own_command = context is not None and context.is_own_command
    if tool.reads_pip_settings or not (tool.is_known or is_own_command):
        return
    if not is_reader and index.is_private(name):
        name = decoy_for(name)  # The answer to a stranger must not show that a name is private.
    source_name = index.routes().source_of(name)
    source = index.upstream if source_name == DEFAULT_SOURCE else index.routed_index(source_name)
    if source is None:
        return  # Uploads are on this machine, and the team's answers are signed.
    await source.prepare()
    if not source.is_unverified or index.is_closed(name):
        return
    if source.is_offline and not index.has_unverified_page(name):
        return  # Nobody is asked, and the page is from before, or from a snapshot.
    if context is not None:
        would_verify = not context.connection.is_trusted(source.url)
    elif tool is UV:
        would_verify = not await asyncio.to_thread(is_trusted_by_uv, source.url)
    else:
        would_verify = True
    if would_verify:
        # uv shows only the message, so that has the remedy too.
        raise UnverifiedIndex(
            f"{why_unverified(source.url, tool.name or 'the tool')}; {UNVERIFIED_HINT}"
        )
