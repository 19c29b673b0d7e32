"""Commands of the command line to a running node, queued in the peer database.

The KOI-net endpoints are public, so they cannot be used for this. Whoever can write to the home may
send commands.
"""

from __future__ import annotations

import asyncio
import logging
from typing import TYPE_CHECKING

from dpip.errors import DpipError
from koinode import RID, EventType, KoiError, KoiNetNode
from koinode.errors import UnreachablePeer
from koinode.network.contact import Contact
from koinode.protocol.consts import PREFIX

if TYPE_CHECKING:
    from dpip.peers.news.trust import BlockedNodes
    from dpip.peers.state import PeerDatabase
    from koinode import NodeInterface

log = logging.getLogger(__name__)
POLL_INTERVAL = 1.0
REPLY_TIMEOUT = 5.0
"""Seconds to wait for a new peer to introduce itself."""


class CommandFailed(DpipError):
    """The node could not execute a command."""

    slug = "order-failed"


class CommandRunner:
    """Executes queued commands until cancelled."""

    def __init__(self, database: PeerDatabase, node: NodeInterface, blocked: BlockedNodes) -> None:
        self._database = database
        self._node = node
        self._blocked = blocked

    async def run(self) -> None:
        """Execute new commands. Older ones are deleted at the start: nobody waits for them."""
        self._database.clear_commands()
        while True:
            await asyncio.sleep(POLL_INTERVAL)
            for number, what, argument in await asyncio.to_thread(self._database.pending_commands):
                outcome = await asyncio.to_thread(self._execute, what, argument)
                await asyncio.to_thread(self._database.finish_command, number, outcome)

    def _execute(self, what: str, argument: str) -> str:
        """Execute a command; return its result, prefixed with `ok ` or `no `."""
        try:
            return "ok " + {"add": self._add, "drop": self._block, "forget": self._forget}[what](
                argument
            )
        except (KoiError, LookupError, ValueError) as error:
            return f"no {error}"

    def _add(self, text: str) -> str:
        contact = Contact.parse(contact_url(text))
        runner, network = self._node.network.runner, self._node.network

        async def introduce() -> KoiNetNode | None:
            peer = await network.caller.peer(contact.rid, contact.url)
            if peer.rid is not None:
                self._blocked.remove(peer.rid)
            await network.caller.introduce(peer, again=True)
            for _ in range(int(REPLY_TIMEOUT / POLL_INTERVAL)):
                found = peer.rid or network.caller.node_at(contact.url)
                if found is not None and network.graph.get_node_profile(found) is not None:
                    return found
                await runner.sleep(POLL_INTERVAL)
            return None

        found = runner.call(introduce())
        if found is None:
            raise UnreachablePeer(f"{contact.url} has not responded to the introduction")
        return str(found)

    def _block(self, text: str) -> str:
        node = self._find(text)
        self._blocked.add(node)
        for edge in self._node.graph.edges_of(node):
            self._node.processor.handle(rid=edge, event_type=EventType.FORGET)
        self._node.processor.handle(rid=node, event_type=EventType.FORGET)
        return str(node)

    def _find(self, text: str) -> KoiNetNode:
        """Return a node by its RID, the key hash at its end, or its URL."""
        for rid, profile in self._node.graph.profiles():
            url = (profile.base_url or "").removesuffix(PREFIX).rstrip("/")
            if rid != self._node.identity.rid and text.rstrip("/") in {str(rid), rid.id, url}:
                return rid
        raise LookupError(f"unknown node: {text[:200]!r}")

    def _forget(self, text: str) -> str:
        rid = RID.from_string(text)
        if rid == self._node.identity.rid or not self._node.cache.exists(rid):
            raise LookupError(f"unknown object: {text[:200]!r}")
        self._node.processor.handle(rid=rid, event_type=EventType.FORGET)
        return str(rid)


def contact_url(contact: str) -> str:
    """Return a contact (URL or RID@URL) with the path prefix of KOI-net, which may be omitted."""
    contact = contact.rstrip("/")
    return contact if contact.endswith(PREFIX) else contact + PREFIX
