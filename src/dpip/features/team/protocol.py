"""What a member asks its team server, and how it knows that the answer is the node's.

A member posts a query to `/team/`, with a random nonce. The node signs its answer together with
the hash of that request, with its KOI-net key. So an answer fits one request only: it cannot be
forged, replayed or given for another query, whatever carries it, and no clock is involved.
"""

from __future__ import annotations

import zlib
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING, Annotated

import msgspec

from dpip.features.guard.inventory import Holding  # noqa: TC001 - msgspec reads the type
from dpip.features.guard.team_rules import SignedReceipt  # noqa: TC001 - msgspec reads the type
from dpip.simple.page import PageResponse  # noqa: TC001 - msgspec reads the type
from koinode.signing import key_id, verifies

if TYPE_CHECKING:
    from koinode.signing import PrivateKey

PATH = "/team/"
MAX_REQUEST = 2**20
"""Bytes of a request. The largest is `ReturnReceipt`, and nginx allows this much by default."""
MAX_COPIES = 200
"""Copies in a `CopiesReport`, so that it fits into a request."""
HOLD = 15.0
"""Seconds for which `AwaitEvents` is held. Proxies and NAT drop idle connections in the end."""
MAX_UNPACKED = 2**28
"""Bytes of an answer after decompression."""
JOB_PREFIX = "CI job on "
"""A CI job puts this before the name of its `machine`."""
_PURPOSE = b"dpip-team\n"


class MemberReport(msgspec.Struct, frozen=True):
    """What a member says about itself: its dpip, and the bytes of this month (`overview.py`)."""

    version: Annotated[str, msgspec.Meta(pattern=r"\A[0-9A-Za-z.+!_-]{0,64}\Z")] = ""
    saved_bytes: Annotated[int, msgspec.Meta(ge=0, le=2**56)] = 0
    upstream_bytes: Annotated[int, msgspec.Meta(ge=0, le=2**56)] = 0


class AskKey(msgspec.Struct, tag=True):
    """Asked without a token, which goes only to a node that has shown its key. Gets `Nothing`."""


class AskRules(msgspec.Struct, tag=True):
    """Gets `RulesAnswer`, or if their serial is `known`, `CopiesWanted` or `Nothing`.

    A member names its `machine`, and its node adds a `report`, for `who-has` and `dpip team`.
    `stored` is the serial of the rules that the member has on disk, even if they are not in force.
    With `offers_receipt`, the answer is `ReceiptWanted` if the node does not know that serial.
    """

    known: int | None = None
    machine: str = ""
    report: MemberReport | None = None
    stored: int | None = None
    offers_receipt: bool = False


class ReturnReceipt(msgspec.Struct, tag=True):
    """The receipt of a member's rules, after `ReceiptWanted`. Gets `Nothing`."""

    receipt: SignedReceipt


class AwaitEvents(msgspec.Struct, tag="AwaitNews"):  # the wire format keeps the earlier name
    """Gets `RulesAnswer` when the rules change; `Nothing` if copies are wanted, or after `HOLD`.

    A node that holds too many queries already sends `CannotAnswer`.
    """

    known: int
    machine: str


class CopiesReport(msgspec.Struct, tag=True):
    """A member's copies of a subject that was `CopiesWanted`. Gets `Nothing`."""

    machine: str
    subject: str
    copies: list[Holding]


class AskPage(msgspec.Struct, tag=True):
    """Gets a `PageAnswer`, or `Nothing` if the node has none.

    With `index`, it is the response of the public index at that URL, with the status 304 if `etag`
    is current. Without, it is the node's own page of one of the team's names.
    """

    name: str
    index: str = ""
    etag: str | None = None


class AskFiles(msgspec.Struct, tag=True):
    """Gets a `FilesAnswer` for a public project, or `Nothing`. It is sent during an outage."""

    name: str


class FilesAnswer(msgspec.Struct, tag=True):
    """The SHA-256 hashes of the files that the node can send without its upstream."""

    hashes: list[str]


class AskTicket(msgspec.Struct, tag=True):
    """Gets a `TicketAnswer`."""


class TicketAnswer(msgspec.Struct, tag=True):
    """What starts a session on the node's web page, once: see `ipc/owner.py`."""

    ticket: str


class Nothing(msgspec.Struct, tag=True):
    """There is nothing, or nothing new."""


class RulesAnswer(msgspec.Struct, tag=True, frozen=True):
    """`TeamRules` as JSON. A higher `serial` is newer. `index` is `index_id` of upstream.

    With `follows_yours`, the node vouches that it knows the rules that the member has named. So
    whatever these lack of those was lifted on purpose.
    """

    serial: int
    rules: bytes
    index: str
    follows_yours: bool = False


class ReceiptWanted(msgspec.Struct, tag=True):
    """The node does not know the member's rules, and may have lost them. See `receipts.py`."""


class CopiesWanted(msgspec.Struct, tag=True):
    """The rules are current, and `who-has` waits for a `CopiesReport` about each of these."""

    subjects: list[str]


class PageAnswer(msgspec.Struct, tag=True):
    """The page of a project. With `has_credentials`, the node keeps its upstream for readers."""

    response: PageResponse


class TokenRefused(msgspec.Struct, tag=True):
    """The token is unknown, revoked or expired."""


class CannotAnswer(msgspec.Struct, tag=True):
    """The node cannot answer this query. With `is_restored`, it waits for its owner."""

    message: str
    is_restored: bool = False


Query = (
    AskKey | AskRules | AwaitEvents | AskPage | AskFiles | CopiesReport | ReturnReceipt | AskTicket
)
Answer = (
    Nothing
    | RulesAnswer
    | ReceiptWanted
    | CopiesWanted
    | PageAnswer
    | FilesAnswer
    | TicketAnswer
    | TokenRefused
    | CannotAnswer
)


class TeamRequest(msgspec.Struct):
    """The body of a request, as JSON."""

    nonce: str
    query: Query = msgspec.field(name="question")  # the wire format keeps the earlier name


class _Signed(msgspec.Struct):
    answer: bytes
    public_key: str
    signature: str


def index_id(url: str) -> str:
    """Return by what a member can compare an index with its own. The URL may have a token."""
    return sha256(url.encode()).hexdigest()


def sign(request: bytes, answer: Answer, key: PrivateKey) -> bytes:
    """Return the body of the response to a request."""
    packed = _packed_rules(answer) if isinstance(answer, RulesAnswer) else _packed(answer)
    signature = key.sign(_message(request, packed))
    return msgspec.msgpack.encode(_Signed(packed, key.public_text, signature))


def verify(request: bytes, response: bytes, key_hash: str) -> Answer | None:
    """Return the answer in a response; None unless this key has signed it for this request."""
    try:
        signed = msgspec.msgpack.decode(response, type=_Signed)
        message = _message(request, signed.answer)
        is_same_key = key_id(signed.public_key) == key_hash
        if not (is_same_key and verifies(signed.public_key, message, signed.signature)):
            return None
    except (msgspec.DecodeError, ValueError, RecursionError):
        return None
    try:
        unpacked = zlib.decompressobj().decompress(signed.answer, MAX_UNPACKED)
        answer: Answer = msgspec.msgpack.decode(unpacked, type=Answer)
    except (msgspec.DecodeError, zlib.error):
        return CannotAnswer("it has another version of dpip")
    return answer


def _packed(answer: Answer) -> bytes:
    return zlib.compress(msgspec.msgpack.encode(answer), 1)


@lru_cache(maxsize=2)
def _packed_rules(answer: RulesAnswer) -> bytes:
    # After a change, all members ask for the same rules at once.
    return _packed(answer)


def _message(request: bytes, answer: bytes) -> bytes:
    return _PURPOSE + sha256(request).digest() + answer
