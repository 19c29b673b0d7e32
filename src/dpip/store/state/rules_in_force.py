"""The one answer to "has this home rules?": which kinds are in force, and what follows from them.

A command reads them from the home (`features/guard/policy/in_force.py`), and a running node knows
its own (`Index.rules_in_force`). What follows from them is a property of the result.

A new shell has to know the answer even after dpip was uninstalled, so `mark_for_shells` keeps it in
a file, which `client/setup/shell_check.py` reads (docs/design.md#new-shells).
"""

from __future__ import annotations

import contextlib
import enum
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from dpip.home import Home


class RulesInForce(enum.Flag):
    """The kinds of rules that a home has. Only its node applies them."""

    NONE = 0
    ROUTES = enum.auto()
    """Names with another source than upstream: private packages, and routes to other indexes."""
    WITHHELD_RELEASES = enum.auto()
    """A cooldown, blocks, quarantines, or something that may bring them: a feed or a team."""
    MIRROR = enum.auto()
    """The rules in `mirror.toml`."""
    CLOSED_INDEX = enum.auto()
    """A followed index that is the only source of its projects."""
    OPEN_INDEX = enum.auto()
    """A followed index or a snapshot that adds files to those of upstream."""

    @property
    def forbids_bypass(self) -> bool:
        """Whether a tool that misses the node could install something that it must not.

        An open index forbids nothing, and a release of dpip may follow one by default.
        """
        return bool(self & ~RulesInForce.OPEN_INDEX)

    @property
    def changes_pages(self) -> bool:
        """Whether a tool may get other pages from the node than from its index."""
        return bool(self)

    @property
    def changes_public_pages(self) -> bool:
        """Whether that is so even for projects without a route."""
        return bool(self & ~RulesInForce.ROUTES)


def mark_for_shells(home: Home, rules: RulesInForce | None, *, may_create: bool = False) -> None:
    """Record whether uv may bypass the node once dpip has been uninstalled. Blocks.

    With None for `rules`, the mark is removed: they cannot be read, no shell is set up, or tools
    need the node for another reason. Only a
    command may create it, because a running node may be about to get a rule from a command, or have
    other settings than the home.
    """
    with contextlib.suppress(OSError):
        if rules is None or rules.forbids_bypass:
            home.no_rules_mark.unlink(missing_ok=True)
        elif may_create:
            home.no_rules_mark.touch(0o600)
