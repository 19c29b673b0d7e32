"""What a node tells commands about its rules.

Installs do not import this module. So their operations are in `copies/tool_runs.py` and
`copies/copies.py`.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal, TypedDict

from dpip.ipc.admin import AdminCommand, AdminQuery, RepeatableCommand

if TYPE_CHECKING:
    from dpip.features.guard.rules import Notice


class NoticeJson(TypedDict):
    """A `Notice`."""

    kind: str
    project: str
    version: str
    filename: str
    message: str
    hint: str
    until: float | None


def notice_json(notice: Notice) -> NoticeJson:
    """Return the JSON form of a notice."""
    return {
        "kind": notice.kind,
        "project": notice.project,
        "version": notice.version,
        "filename": notice.filename,
        "message": notice.message,
        "hint": notice.hint,
        "until": notice.until,
    }


class GuardStatus(TypedDict):
    """The cooldown in seconds, the numbers of blocks and quarantines, and the alarms."""

    cooldown: float
    blocks: int
    quarantines: int
    alarms: list[NoticeJson]


class InstallWarnings(TypedDict):
    """What a command prints after its tool has ended."""

    warnings: list[NoticeJson]
    alarms: list[NoticeJson]
    feeds: list[str]
    has_rules: bool
    """Whether anything may withhold a release now."""


class FileDecision(TypedDict):
    """Whether a file is served, and why. `step` is the name of a `PageStep`, or empty."""

    decision: str
    step: str
    reason: str
    hint: str


class ExplainedFile(FileDecision):
    """A file with its decision."""

    filename: str
    sha256: str


class ExplainedSource(TypedDict):
    """Where a page is from."""

    source: str
    remark: str


class RulesExplanation(TypedDict):
    """What decides about a subject. `blocked` is the message of its block."""

    subject: str
    blocked: str | None
    files: list[ExplainedFile]
    alarms: list[NoticeJson]
    quarantines: list[str]
    sources: list[ExplainedSource]


class HoldingJson(TypedDict):
    """A `Holding`. `url` names the member that has reported it, and is empty for this node."""

    node: str
    machine: str
    release: str
    kind: str
    where: str
    since: float
    url: str


NodeState = Literal["installed", "downloaded", "dismissed", "gone", "stored"]
"""A release is still installed; went into an environment that dpip cannot read; did so, but a
person has dealt with that; has left all known environments; or is only in the node's store."""


class HolderJson(TypedDict):
    """A node that has, or had, copies of a release. The first three fields are as in those."""

    node: str
    machine: str
    url: str
    state: NodeState


class TeamHoldings(TypedDict):
    """The copies in a team, the number of nodes that have answered, and why others have not."""

    copies: list[HoldingJson]
    nodes: list[HolderJson]
    answered: int
    unanswered: dict[str, str]


class Dismissal(TypedDict):
    """What `dpip rules dismiss` has dismissed."""

    alarms: list[NoticeJson]
    copies: list[HoldingJson]


GUARD_STATUS: AdminQuery[GuardStatus] = AdminQuery("guard_status")
EXPLAIN: AdminQuery[RulesExplanation] = AdminQuery("explain")
PRIVATE_SUBJECTS: AdminCommand[list[str]] = RepeatableCommand("private_subjects")
# `features/team/` answers these two, because it asks the members.
WHO_HAS: AdminQuery[TeamHoldings] = AdminQuery("who_has")
DISMISS: AdminCommand[Dismissal] = AdminCommand("dismiss")
