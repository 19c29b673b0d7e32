"""Receipts, with which members give a restored server back what it has lost. Pure.

Each version of a team's rules carries a *receipt*: the owner's decisions up to then, signed with
the team's key. Members store it with the rules. The server remembers the serial of each version
whose decisions it has. If a member names another serial, the server asks for the receipt. A valid
one proves that the server has gone back in time, however that happened, and holds what it has lost.

The server merges the receipt into its state before it sends that member any rules. So a member can
simply replace its rules: whatever the new ones lack, the owner has lifted on purpose.

Receipts may arrive late and in any order, even from a former member who has kept old ones. So they
also say what was lifted, and of two decisions about one subject the later one counts. There is one
exception: no receipt makes a private name public.

For example, the backup is from Monday. The owner blocks `lamp` on Tuesday, lifts the block on
Wednesday, and restores the backup on Thursday. A receipt of Tuesday brings the block back, and one
of Wednesday lifts it again. If Wednesday's arrives first, Tuesday's changes nothing.
"""

from __future__ import annotations

import zlib
from typing import TYPE_CHECKING

import msgspec

from dpip.features.guard.rules import Action, RuleEntry
from dpip.features.guard.team_rules import SignedReceipt
from dpip.features.team import denied
from dpip.store.quarantine import Quarantine  # noqa: TC001 - msgspec needs it to decode
from dpip.store.state.lost_names import lost_names
from koinode.signing import verifies

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.features.guard.team_rules import TeamRules
    from koinode.signing import PrivateKey

_PURPOSE = b"dpip-team-receipt\n"
_MAX_PACKED = 700_000
"""Bytes that leave room in `protocol.MAX_REQUEST` for the rest of a request."""
_MAX_UNPACKED = 2**26


class Receipt(msgspec.Struct, frozen=True):
    """What the owner had decided when a version of the rules was issued.

    Times are seconds since the epoch, by the server's clock. The records of malware feeds are left
    out: they are large, and can be fetched again.
    """

    serial: int = 0
    issued_at: float = 0.0
    routes: dict[str, str] = {}
    """As in `TeamRules`."""
    made_public: dict[str, float] = {}
    """When the owner last made each name or `prefix*` public."""
    # Receipts are signed and stored with the field's earlier name.
    rule_entries: list[RuleEntry] = msgspec.field(default_factory=list, name="rulings")
    """The latest of each issuer about each subject, including those that lift a block."""
    revoked: dict[str, float] = {}
    """When each token, trust rule or person was removed, by the ID in the owner's log."""
    cooldown: float = 0.0
    feed_count: int = 0
    quarantines: list[Quarantine] = []
    """Upstream may have deleted these projects since, and would not report them again."""
    lists: dict[str, tuple[str, ...]] = {}
    """The settings that are lists and bear on the rules, by name."""


def sign(receipt: Receipt, key: PrivateKey) -> SignedReceipt:
    """Return a receipt in the form in which members store it.

    A large mirror knows of more quarantines than fit into a request. Then only the newest are kept,
    so that members can still return the private names and blocks.
    """
    quarantines = sorted(receipt.quarantines, key=lambda each: each.since, reverse=True)
    packed = zlib.compress(msgspec.json.encode(receipt))
    while len(packed) > _MAX_PACKED and quarantines:
        quarantines = quarantines[: len(quarantines) // 2]
        shorter = msgspec.structs.replace(receipt, quarantines=quarantines)
        packed = zlib.compress(msgspec.json.encode(shorter))
    return SignedReceipt(packed, key.sign(_PURPOSE + packed))


def verify(signed: SignedReceipt, public_key: str) -> Receipt | None:
    """Return a receipt if this key has signed it. Nothing is unpacked before that is known."""
    is_genuine = verifies(public_key, _PURPOSE + signed.packed, signed.signature)
    return _unpack(signed) if is_genuine else None


def _unpack(signed: SignedReceipt) -> Receipt | None:
    try:
        text = zlib.decompressobj().decompress(signed.packed, _MAX_UNPACKED)
        return msgspec.json.decode(text, type=Receipt)
    except (msgspec.DecodeError, zlib.error):
        return None


def newer_rule_entries(returned: Iterable[RuleEntry], own: Iterable[RuleEntry]) -> list[RuleEntry]:
    """Return the `returned` entries that are later than all `own` ones about the same subject."""
    latest = {_topic(entry): entry.at for entry in sorted(own, key=lambda entry: entry.at)}
    return [entry for entry in returned if entry.at > latest.get(_topic(entry), 0.0)]


def _topic(entry: RuleEntry) -> tuple[str, bool, str]:
    return entry.issuer, entry.action is Action.ALLOW, entry.subject.key


def dropped(stored: TeamRules, serial: int, new: TeamRules) -> list[str]:
    """Return the private names and blocks of a member that new rules lack, and do not lift.

    A member checks this if the server does not vouch for the stored rules, which have the `serial`.
    That happens if their receipt could not be returned, if one of the two versions is from a dpip
    that made no receipts, and if the new rules come from the primary of a shared home.
    """
    if stored.receipt is None and new.receipt is None:
        return []  # such a server cannot say what it has lifted
    later = (new.receipt and _unpack(new.receipt)) or Receipt(routes=new.routes)
    # The stored rules may have no receipt, but their serial is at least their time in milliseconds.
    names = lost_names(Receipt(issued_at=serial / 1000, routes=stored.routes), later).names
    blocked = {entry.subject.key for entry in new.rule_entries if entry.action is Action.BLOCK}
    blocks = [
        f"the block of {entry.subject}"
        for entry in newer_rule_entries(stored.rule_entries, later.rule_entries)
        if entry.action is Action.BLOCK
        and entry.subject.key not in blocked
        # The end of a mirror's `deny` leaves no record.
        and entry.by != denied.AUTHOR
    ]
    return [*(f"the private name {name}" for name in names), *blocks]
