"""The alarms: facts about releases that the owner should know of. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.features.guard.rules import Notice, NoticeKind, short_line
from dpip.simple.names import version_in
from dpip.store.catalog.tombstones import YOUNG_DAYS

if TYPE_CHECKING:
    from collections.abc import Sequence


SERVED = (NoticeKind.MALWARE_SERVED, NoticeKind.BLOCKED_SERVED)
"""The alarms about copies outside the store."""
ALARMS = (*SERVED, NoticeKind.AGE_UNKNOWN, NoticeKind.VANISHED)
MAX_HOLDERS = 5


def age_unknown(name: str, filename: str = "") -> Notice:
    """Return the alarm about a file, or a project, that the cooldown cannot judge."""
    message = f"age unknown: the index of {name} gives no upload time, so the cooldown lets it pass"
    return Notice(NoticeKind.AGE_UNKNOWN, name, version_in(filename, name), filename, message)


def already_served(kind: NoticeKind, block: Notice, holders: Sequence[str]) -> Notice:
    """Return the alarm about a release that was served before it was forbidden."""
    more = f" and {len(holders) - MAX_HOLDERS} more" if len(holders) > MAX_HOLDERS else ""
    named = short_line(", ".join(holders[:MAX_HOLDERS]))
    message = f"{block.message}; but it was already {named}{more}"
    hint = (
        f"find all copies with `dpip rules who-has {block.project}=={block.version}`,"
        " and run `dpip outdated` in their projects"
    )
    return Notice(kind, block.project, block.version, "", message, hint)


def vanished(name: str, filename: str, *, is_stored: bool = True, is_kept: bool = False) -> Notice:
    """Return the alarm for a file that upstream deleted or replaced.

    `is_kept`: it was deleted and is stored, so that a pin would put it back on its page.
    """
    message = f"{filename} has vanished from upstream; "
    message += "lock files still get the stored copy" if is_stored else "no copy is stored here"
    if is_kept:
        message += f", and exact versions do after `dpip store pin {filename}`"
    version = version_in(filename, name)
    hint = f"if it is malicious: `dpip block {name}=={version} --why TEXT`"
    return Notice(NoticeKind.VANISHED, name, version, filename, short_line(message), hint)


def vanished_upload(name: str, filename: str, *, is_stored: bool) -> Notice:
    """Return the refusal of a recent upload that the team's server, or this node, has no more."""
    message = f"the server no longer lists {filename}: it was deleted there, or lost in a restore"
    hint = "if it was lost, upload it again"
    if is_stored:
        save = f"dpip store pin {filename} && dpip ipfs cat {filename} > {filename}"
        hint += f"; to get this machine's copy, run `{save}`"
    version = version_in(filename, name)
    return Notice(NoticeKind.BLOCKED, name, version, filename, short_line(message), hint)


def vanished_young(name: str, filename: str, *, is_stored: bool) -> Notice:
    """Return the refusal of a file that its index has deleted soon after its upload."""
    message = (
        f"{filename} has left its index within {YOUNG_DAYS} days of its upload,"
        " which its owner may have done, or the index because of malware"
    )
    hint = "the node has no copy to pin, so require another version, and update your lock file"
    if is_stored:
        hint = f"find out why it is gone; only `dpip store pin {filename}` brings it back"
    version = version_in(filename, name)
    return Notice(NoticeKind.BLOCKED, name, version, filename, short_line(message), hint)
