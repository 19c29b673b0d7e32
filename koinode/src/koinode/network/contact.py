"""First contact: introduces this node to another one, with retries."""

from __future__ import annotations

import logging
from dataclasses import dataclass
from itertools import count
from typing import TYPE_CHECKING

from ..errors import InvalidRid, KoiError
from ..knowledge import KnowledgeObject, KnowledgeSource
from ..peers import INTRODUCTION_SECONDS
from ..protocol.api_models import BundlesPayload, FetchBundles
from ..protocol.consts import FETCH_BUNDLES_PATH
from ..protocol.event import EventType
from ..rid import RID, KoiNetNode
from .backoff import next_delay
from .catch_up import LASTING_FAILURES, one_line

if TYPE_CHECKING:
    from collections.abc import Callable

    from .background import Runner
    from .caller import Caller

logger = logging.getLogger(__name__)

FIRST_BACKOFF = 0.5
MAX_BACKOFF = 60.0
ANSWER_SECONDS = 3 * INTRODUCTION_SECONDS
"""How long the first contact has to answer the first introduction; the time doubles after that."""
_UUID_LENGTH = 36


@dataclass(frozen=True, slots=True)
class Contact:
    """The first node to call. A URL is sufficient for nodes of this library and of protocol 1.0."""

    url: str
    rid: KoiNetNode | None = None

    @classmethod
    def parse(cls, text: str) -> Contact:
        """Parse `URL` or `RID@URL`; raise InvalidRid."""
        if not text.startswith("orn:"):
            return cls(text.rstrip("/"))
        name, _, url = text.rpartition("@")
        rid = RID.from_string(name or text)
        if not isinstance(rid, KoiNetNode) or "://" not in url:
            raise InvalidRid(f"the first contact must be URL or RID@URL, not {text!r}")
        # In protocol 1.0, a node has no key, and its id is a UUID or a word of its owner's choice.
        # A damaged hash of a key would be taken for that, and fail later for a misleading reason.
        if not rid.names_key and (len(rid.id) > _UUID_LENGTH or rid.id.endswith(("…", "..."))):
            raise InvalidRid(
                f"{rid} is shortened or mistyped: expected 64 characters 0-9 and a-f after the '+'"
            )
        return cls(url.rstrip("/"), rid)


async def join(contact: Contact, caller: Caller, is_connected: Callable[[], bool]) -> None:
    """Introduce this node until it has an edge with the contact.

    That an introduction was accepted is not enough: the contact may lose its disk before it
    answers, and nobody else knows this node yet.
    """
    backoff = ANSWER_SECONDS
    while True:
        await introduce(contact, caller, caller.runner, is_connected)
        await caller.runner.sleep(backoff)
        if is_connected():
            return
        if backoff == ANSWER_SECONDS:
            logger.warning(
                "the first contact %s has not answered the introduction; is it a coordinator?",
                contact.url,
            )
        backoff = next_delay(backoff)


async def introduce(
    contact: Contact,
    caller: Caller,
    runner: Runner,
    is_connected: Callable[[], bool] = lambda: False,
) -> None:
    """Introduce this node, with exponential back-off between attempts, until it is accepted.

    An introduction ends the subscriptions between two nodes. So none is sent if `is_connected`
    returns True once it is known which node the contact is.
    """
    backoff = FIRST_BACKOFF
    for attempt in count(1):
        try:
            peer = await caller.peer(contact.rid, contact.url)
            if not is_connected():
                await caller.introduce(peer)
        except Exception as error:  # any other error must not end the retries
            fault = None if isinstance(error, KoiError) else error
            is_signed = contact.rid is None and getattr(error, "status", 0) == 422
            hint = " (it may require signed messages: give it as RID@URL)" if is_signed else ""
            logger.warning(
                "first contact failed, retrying in %.1f s: %s%s",
                backoff,
                error,
                hint,
                exc_info=fault,
            )
            if attempt >= LASTING_FAILURES:
                caller.failing_contacts[contact.url] = one_line(error)
            await runner.sleep(backoff)
            backoff = next_delay(backoff, MAX_BACKOFF)
        else:
            caller.failing_contacts.pop(contact.url, None)
            return


async def contact_successor(url: str, caller: Caller) -> list[KnowledgeObject]:
    """Introduce this node to the node now at a URL; return the objects that describe that node."""
    peer = await caller.discover(url)
    if peer.rid is None or not peer.signed:
        return []
    await caller.introduce(peer)
    request = FetchBundles([peer.rid])
    answer = await caller.ask(peer, FETCH_BUNDLES_PATH, request, BundlesPayload)
    objects = [
        KnowledgeObject.from_bundle(bundle, EventType.NEW, KnowledgeSource.External)
        for bundle in answer.payload.bundles
        if bundle.rid == peer.rid
    ]
    return [kobj.model_copy(update={"sender": answer.sender}) for kobj in objects]
