"""What dpip tells the user after a command: where it differed, or could not help."""

from __future__ import annotations

import re
from dataclasses import dataclass, field

MAX_NAMED = 5
"""Hosts or releases in one line."""


@dataclass
class ProxyReport:
    """What the proxy of a command has noted. Hosts are names, without a port."""

    stale: set[str] = field(default_factory=set)
    """Hosts in whose place the node has sent stored pages."""
    passed_through: set[str] = field(default_factory=set)
    """Hosts of indexes that have sent something that the node does not keep."""
    unseen: set[str] = field(default_factory=set)
    """Hosts that were reached without the node, and so without its rules."""
    archives: set[str] = field(default_factory=set)
    """Names of the wheels and source archives that the node has sent."""
    withheld: set[str] = field(default_factory=set)
    """Releases that rules have removed from pages, such as "flask 3.1 (cooldown)"."""
    has_rules: bool = False

    def lines(self, failure: str = "") -> list[str]:
        """Return a line for each kind of note. `failure` is why the command failed, if known."""
        found = []
        if self.stale:
            found.append(
                f"warning: {_named(self.stale)} not reached; stored pages were used, which may lack"
                " newer releases"
            )
        if hosts := self.passed_through | self.unseen:
            found.append(f"not cached: responses from {_named(hosts)}")
            if self.has_rules and self.unseen:
                found[-1] += f"; your rules do not apply to {_named(self.unseen)}"
        if failure:
            # If a rule is the reason, it says more about that.
            found.append(failure)
        elif self.withheld:
            found.append(
                f"hidden from the resolver: {_named(self.withheld)}; see `dpip explain NAME`"
            )
        return found


def _named(names: set[str]) -> str:
    shown = ", ".join(re.sub("[^ -~]", "?", name) for name in sorted(names)[:MAX_NAMED])
    return f"{shown} and {len(names) - MAX_NAMED} more" if len(names) > MAX_NAMED else shown
