"""Client for requests to other nodes: finds the URL, signs the request, verifies the response."""

from __future__ import annotations

import logging
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any, Generic, NamedTuple, TypeVar

import msgspec

from ..bundle import Bundle
from ..errors import KoiError, MalformedMessage, Refused, UnreachablePeer, UnusableAnswer
from ..model import decode
from ..peers import PeerState
from ..protocol import wire
from ..protocol.api_models import EventsPayload, PollEvents
from ..protocol.consts import BROADCAST_EVENTS_PATH
from ..protocol.errors import ErrorType
from ..protocol.event import Event, EventType
from ..protocol.node import NodeProfile, NodeType
from ..rid import RID, KoiNetNode
from ..signing import key_id
from .transport import DEFAULT_TIMEOUT, Answer, HttpTransport

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping

    from ..identity import NodeIdentity
    from ..peers import Peer
    from ..protocol.wire import Envelopes
    from .background import Runner
    from .graph import NetworkGraph
    from .transport import Transport

T = TypeVar("T")

logger = logging.getLogger(__name__)

NODE_PATH = "/node"
"""The endpoint (GET) where nodes of this library return their own bundle; not in the protocol."""

UNSIGNED = "unsigned"
"""The error code for a response that is valid but lacks the required signature."""

SEQUENCE_HEADER = "koi-sequence"
RECEIVED_HEADER = "koi-received"

BACKOFF_PARTS = 8
RETRIES = 8
RETRY_SECONDS = 0.25
"""The delay between repeated requests to a peer after an introduction."""


@dataclass(frozen=True, slots=True)
class Endpoint:
    """The base URL of a peer, and its RID if messages to it are signed."""

    url: str
    rid: KoiNetNode | None = None
    signed: bool = False
    timeout: float | None = None
    """The seconds for which the peer may be silent, if that is not the caller's usual limit."""


@dataclass(frozen=True, slots=True)
class Response(Generic[T]):
    """A peer's response. `sender` is the peer if it has signed the response, else None."""

    payload: T
    sender: KoiNetNode | None
    headers: Mapping[str, str]


class _FirstContact(NamedTuple):
    url: str
    node: KoiNetNode | None
    token: str


class Caller:
    """Sends requests to other nodes, and records the state of each peer in `peers`."""

    def __init__(
        self,
        identity: NodeIdentity,
        graph: NetworkGraph,
        envelopes: Envelopes,
        transport: Transport,
        runner: Runner,
        *,
        timeout: float = DEFAULT_TIMEOUT,
    ) -> None:
        self.identity = identity
        self.graph = graph
        self.envelopes = envelopes
        self.peers = envelopes.peers
        self.transport = transport
        self.runner = runner
        self.timeout = timeout
        self.on_replaced: Callable[[str], None] = lambda _: None
        """Called with the URL when a different node responds there."""
        self.is_stranger: Callable[[KoiNetNode | None], bool] = lambda _: False
        """Returns True for the nodes whose responses share a lower limit."""
        self.failing_contacts: dict[str, str] = {}
        """Why introductions to first contacts keep failing, by their URL."""
        self._contact: _FirstContact | None = None

    def name_first_contact(self, url: str, node: KoiNetNode | None, token: str) -> None:
        """Call a node at this URL only, and send the bearer token there and nowhere else."""
        self._contact = _FirstContact(url, node, token)

    def _credentials(self, url: str) -> dict[str, str]:
        """Return the header with the first contact's token for its URL, and none for any other."""
        if self._contact is not None and self._contact.token and url == self._contact.url:
            return {"Authorization": f"Bearer {self._contact.token}"}
        return {}

    def _peer(self, endpoint: Endpoint) -> Peer:
        return self.peers.record(endpoint.rid or endpoint.url)

    async def peer(self, node: RID | None, url: str | None) -> Endpoint:
        """Return the endpoint of a node; raise UnreachablePeer if it has no known URL."""
        if isinstance(node, KoiNetNode):
            return self._known(node, url)
        if url is None:
            raise UnreachablePeer("neither a node nor a URL was given")
        known = self.node_at(url)
        if known is not None and self.envelopes.key_of(known):
            return self._known(known, url)
        return await self._discover(url.rstrip("/"))

    def node_at(self, url: str) -> KoiNetNode | None:
        """Return the node whose profile has this base URL, unless another node has replaced it."""
        nodes = self.graph.nodes_at(url)
        return next((node for node in nodes if not self.peers.is_replaced(node)), None)

    def _known(self, node: KoiNetNode, url: str | None) -> Endpoint:
        if self._contact is not None and node == self._contact.node:
            # The URL in its profile may only work on its own machine, or be forged to get a token.
            url = self._contact.url
        profile = self.graph.get_node_profile(node)
        if profile is not None and profile.node_type == NodeType.FULL:
            url = url or profile.base_url
        peer = self.peers.get(node)
        url = url or (peer.url if peer else None)
        if not url:
            raise UnreachablePeer(f"{node} has no known URL")
        signed = self._both_have_keys(node) and not (peer and peer.is_plain)
        if not signed and not self.envelopes.allow_unsigned:
            raise UnreachablePeer(f"{node} does not sign, and unsigned messages are not allowed")
        return Endpoint(url.rstrip("/"), node, signed)

    def _both_have_keys(self, node: KoiNetNode) -> bool:
        return self.identity.signs and (node.names_key or self.envelopes.key_of(node) is not None)

    async def discover(self, url: str) -> Endpoint:
        """Ask again which node is at a URL."""
        self.peers.remove(url)
        return await self._discover(url)

    async def _discover(self, url: str) -> Endpoint:
        """Ask which node is at a URL; a node that does not support this gets plain messages."""
        known = self.peers.get(url)
        if known is not None and known.rid is None:
            return Endpoint(url)
        if known is not None and known.rid is not None and self.envelopes.key_of(known.rid):
            return await self._reintroduce(Endpoint(url, known.rid, self.identity.signs))
        answer = await self._send(Endpoint(url), NODE_PATH, None, self._credentials(url))
        # Nodes of other libraries answer 404 or 405. These say nothing about the node there.
        if answer.status in {401, 429, 502, 503, 504} or (answer.status == 403 and _reason(answer)):
            raise UnreachablePeer(f"{url} answered {answer.status}{self._advice(url, answer)}")
        endpoint = Endpoint(url)
        if answer.status == 200:
            endpoint = self._identified(url, answer.body)
        if not (endpoint.signed or self.envelopes.allow_unsigned):
            raise UnreachablePeer(
                f"{url} does not publish its RID; give the first contact as RID@URL"
            )
        self.peers.record(url).rid = endpoint.rid
        self.peers.record(url).url = url
        return await self._reintroduce(endpoint)

    async def _reintroduce(self, endpoint: Endpoint) -> Endpoint:
        """Introduce this node again to a peer that had sent a FORGET for itself."""
        if endpoint.signed and self._peer(endpoint).state is PeerState.FORGOTTEN:
            await self.introduce(endpoint)
        return endpoint

    def _identified(self, url: str, body: bytes) -> Endpoint:
        try:
            bundle = decode(body, Bundle)
            profile = bundle.validate_contents(NodeProfile)
        except KoiError:
            return Endpoint(url)
        rid, key = bundle.rid, profile.public_key
        if not isinstance(rid, KoiNetNode) or not key or key_id(key) != rid.id:
            return Endpoint(url)
        self.envelopes.introduce(rid, key)
        peer = self.peers.record(rid)
        peer.url = peer.url or url
        if peer.state is PeerState.REPLACED:
            peer.state = PeerState.UNKNOWN
        return Endpoint(url, rid, self.identity.signs)

    async def ask(
        self, endpoint: Endpoint, path: str, payload: Any, kind: type[T], *, headers: Any = None
    ) -> Response[T]:
        """Send a request and return the response; raise UnreachablePeer or UnusableAnswer.

        The response may be unsigned although the endpoint is signed: see `other_format`.

        If this node and the peer do not know each other's keys, this node introduces itself, and
        the peer does the same in return. The request is then repeated for some seconds.
        """
        for attempt in range(RETRIES + 1):
            try:
                return await self._exchange(endpoint, path, payload, kind, headers)
            except UnusableAnswer as error:
                if other := self.other_format(endpoint, error):
                    return await self._exchange(other, path, payload, kind, headers)
                if error.code != ErrorType.UnknownNode or attempt == RETRIES:
                    raise
                await self.introduce_if_due(endpoint, error)
                await self.runner.sleep(RETRY_SECONDS)
        raise AssertionError  # unreachable: the last attempt returned or raised

    async def _exchange(
        self, endpoint: Endpoint, path: str, payload: Any, kind: type[T], headers: Any
    ) -> Response[T]:
        answer = await self.post(endpoint, path, self._body(endpoint, payload), headers)
        try:
            opened = self.envelopes.open(
                answer.body, kind, expected=endpoint.rid if endpoint.signed else None
            )
        except (MalformedMessage, Refused) as error:
            code = ""
            if endpoint.signed and self._is_plain(answer.body, kind):
                code = UNSIGNED
            elif endpoint.rid is not None and self.envelopes.key_of(endpoint.rid) is None:
                code = ErrorType.UnknownNode
            raise UnusableAnswer(f"{endpoint.url}{path}: {error}", status=200, code=code) from None
        peer = self._peer(endpoint)
        if peer.state is not PeerState.FORGOTTEN:
            peer.state = PeerState.KNOWN
        return Response(opened.payload, opened.sender if endpoint.signed else None, answer.headers)

    def _body(self, endpoint: Endpoint, payload: Any) -> bytes:
        if endpoint.signed and endpoint.rid is not None:
            return self.envelopes.seal(wire.signed_payload(payload), endpoint.rid)[0]
        if isinstance(payload, PollEvents) and payload.rid is None:
            payload = PollEvents(self.identity.rid, payload.limit)
        return wire.plain_payload(payload)

    def _is_plain(self, body: bytes, kind: type[Any]) -> bool:
        """Return True for a valid unsigned response, if unsigned messages are allowed."""
        try:
            return not self.envelopes.open(body, kind).token
        except KoiError:
            return False

    async def back_off(self, node: RID, seconds: float) -> None:
        """Wait before a failed request is repeated; end early if the node sends a message."""
        peer, end = self.peers.record(node), self.runner.time() + seconds
        message_count = peer.message_count
        while peer.message_count == message_count and (rest := end - self.runner.time()) > 0:
            await self.runner.sleep(min(rest, seconds / BACKOFF_PARTS))

    async def post(self, endpoint: Endpoint, path: str, body: bytes, headers: Any = None) -> Answer:
        """Send an encoded body; raise UnusableAnswer unless the status is 200."""
        sent = {"Content-Type": "application/json", **(headers or {})}
        sent |= self._credentials(endpoint.url)
        answer = await self._send(endpoint, path, body, sent)
        if answer.status != 200:
            self.peers.remove(endpoint.url)
            code = _error_code(answer.body)
            text = f"{endpoint.url}{path} answered {answer.status} {code}".rstrip()
            if code == ErrorType.InvalidTarget and endpoint.rid is not None:
                self._peer(endpoint).state = PeerState.REPLACED
                self.on_replaced(endpoint.url)
                text += f": the node there is not {endpoint.rid}"
            text += self._advice(endpoint.url, answer)
            raise UnusableAnswer(text, status=answer.status, code=code)
        if endpoint.rid is not None:
            peer = self._peer(endpoint)
            peer.is_plain = not endpoint.signed
            if peer.state is PeerState.REPLACED:
                peer.state = PeerState.UNKNOWN
        return answer

    def _advice(self, url: str, answer: Answer) -> str:
        """Return what follows the status in the message about a failed request."""
        if answer.status == 401 and self._credentials(url):
            return ": the token was refused; check FIRST_CONTACT_TOKEN"
        if answer.status == 403 and (reason := _reason(answer)):
            return f": {reason}"
        return ""

    async def _send(
        self, endpoint: Endpoint, path: str, body: bytes | None, headers: dict[str, str]
    ) -> Answer:
        url, transport = endpoint.url + path, self.transport
        seconds = endpoint.timeout or self.timeout
        if isinstance(transport, HttpTransport) and self.is_stranger(endpoint.rid):
            return await transport.send(url, body, headers, seconds, to_stranger=True)
        return await transport.send(url, body, headers, seconds)

    async def broadcast(self, endpoint: Endpoint, events: list[Event]) -> None:
        """Deliver events immediately, without the queue."""
        payload = EventsPayload(events)
        try:
            await self.post(endpoint, BROADCAST_EVENTS_PATH, self._body(endpoint, payload))
        except UnusableAnswer as error:
            other = self.other_format(endpoint, error)
            if other is None:
                raise
            await self.post(other, BROADCAST_EVENTS_PATH, self._body(other, payload))

    def other_format(self, endpoint: Endpoint, error: UnusableAnswer) -> Endpoint | None:
        """Return the endpoint with the other format, signed or plain, if that is worth a try.

        A node of this library with custom routes has a key, but may only understand plain
        messages. `post` remembers the format that a peer has accepted last.
        """
        can_sign = endpoint.rid is not None and self._both_have_keys(endpoint.rid)
        is_misunderstood = error.status == 422 or error.code == UNSIGNED
        if can_sign and is_misunderstood and self.envelopes.allow_unsigned:
            return replace(endpoint, signed=not endpoint.signed)
        return None

    async def introduce(self, endpoint: Endpoint, *, again: bool = False) -> bool:
        """Introduce this node to a peer: FORGET, then NEW, so that the peer processes it again.

        Returns False without sending anything if the last introduction was recent, unless
        `again`.
        """
        forget = Event.from_rid(EventType.FORGET, self.identity.rid)
        return await self._introduce(endpoint, [forget], again=again)

    async def introduce_if_due(self, endpoint: Endpoint, error: UnusableAnswer) -> bool:
        """Introduce this node after an error because one of the two does not know the other's key.

        Returns False if the last introduction was recent and may still be in progress.

        If the peer reported the error, only a NEW is sent: the peer may know this node by now,
        and a FORGET would end the new subscriptions. If its response (200) could not be verified,
        this node lacks the peer's key. The peer only introduces itself to new nodes, so a FORGET
        is sent first.
        """
        if error.status == 200:
            return await self.introduce(endpoint)
        return await self._introduce(endpoint, [])

    async def _introduce(
        self, endpoint: Endpoint, before: list[Event], *, again: bool = False
    ) -> bool:
        peer = self._peer(endpoint)
        while peer.state is PeerState.INTRODUCING:
            await self.runner.sleep(RETRY_SECONDS)
        if not again and not peer.awaits_introduction(self.runner.time()):
            return False
        earlier, peer.state = peer.state, PeerState.INTRODUCING
        try:
            new = Event.from_bundle(EventType.NEW, self.identity.bundle)
            await self.broadcast(endpoint, [*before, new])
        except BaseException:
            if not self.peers.is_replaced(endpoint.rid):
                peer.state = earlier
            raise
        self.introduced(endpoint.rid or endpoint.url)
        logger.info("introduced this node to %s", endpoint.rid or endpoint.url)
        return True

    def introduced(self, name: RID | str) -> None:
        """Record that an introduction to a peer was sent, or is in the queue for it."""
        peer = self.peers.record(name)
        peer.introduced = self.runner.time()
        if peer.state is not PeerState.REPLACED:
            peer.state = PeerState.INTRODUCED


def _reason(answer: Answer) -> str:
    """Return the start of an answer in plain text, without control characters; else nothing."""
    if not answer.headers.get("content-type", "").startswith("text/plain"):
        return ""
    line = answer.body[:200].decode("utf-8", "replace").partition("\n")[0]
    return "".join(filter(str.isprintable, line))


def _error_code(body: bytes) -> str:
    try:
        document = msgspec.json.decode(body)
    except (msgspec.MsgspecError, UnicodeError, RecursionError):
        return ""
    code = document.get("error") if isinstance(document, dict) else None
    return code if isinstance(code, str) else ""
