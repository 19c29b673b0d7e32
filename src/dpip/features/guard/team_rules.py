"""The rules of a team: all that its node withholds or owns, as one value. Pure."""

import msgspec

from dpip.features.guard.feeds.osv import Advisory
from dpip.features.guard.rules import RuleEntry
from dpip.store.quarantine import Quarantine


class SignedReceipt(msgspec.Struct, frozen=True):
    """What a member returns to a server that has lost rules. See `features/team/receipts.py`."""

    packed: bytes
    signature: str


class TeamRules(msgspec.Struct, frozen=True):
    """`routes` has the sources TEAM and DEFAULT_SOURCE only: the URLs of indexes may be secret.

    `cooldown` is in seconds. `malicious` has the OSV records about malware, by project.
    `public_hosts` is the setting of that name, which `State.team_hosts` reads. `quarantines` are
    those of the node's upstream; a member adds them to its own.
    """

    name: str = ""
    routes: dict[str, str] = {}
    # The rules are sent and stored with the field's earlier name.
    rule_entries: list[RuleEntry] = msgspec.field(default_factory=list, name="rulings")
    cooldown: float = 0.0
    cooldown_exceptions: tuple[str, ...] = ()
    malicious: dict[str, list[Advisory]] = {}
    public_hosts: tuple[str, ...] = ()
    receipt: SignedReceipt | None = None
    quarantines: list[Quarantine] = []
    snapshots: tuple[str, ...] = ()
    """The CIDs of the snapshots of a node in a closed network. Members use them too."""
    are_snapshots_restricted: bool = False
    """Whether that node serves them to readers only. A member then does the same."""
    unloaded_feeds: int = 0
    """The number of the node's malware feeds that it has never loaded, and that block nothing."""


encode_rules = msgspec.json.Encoder(order="deterministic").encode
decode_rules = msgspec.json.Decoder(TeamRules).decode
