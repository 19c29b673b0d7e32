"""The key `deny` of a mirror on a team's server, as blocks for its members.

The other keys of `mirror.toml` choose what the server stores, and members get the rest from the
index. But whoever denies a project wants nobody to have it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.files import toml
from dpip.features.guard.rules import Action, RuleEntry, Subject
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from pathlib import Path

AUTHOR = "mirror.toml"
"""The `by` of these blocks."""


def denied_projects(mirror_config: Path) -> list[RuleEntry]:
    """Return a block for each name or pattern that a mirror denies. Raises UsageError.

    No other key is checked, so that a mistake there keeps no new block from the members.
    """
    try:
        changed_at = mirror_config.stat().st_mtime
        table = toml.parse(mirror_config.read_text("utf-8")).get("mirror", {})
    except FileNotFoundError:
        return []
    except (OSError, ValueError) as error:
        raise UsageError(f"cannot read {mirror_config}: {error}", hint="correct it") from None
    names = table.get("deny", []) if isinstance(table, dict) else None
    if not isinstance(names, list) or not all(isinstance(name, str) for name in names):
        raise UsageError(f"{mirror_config}: deny is not a list of names", hint="correct it")
    return [
        RuleEntry(Action.BLOCK, Subject(name), "its mirror denies it", AUTHOR, changed_at)
        for name in sorted(set(map(normalize, names)))
    ]
