"""One request of the command to the node, and what the node needs before it can answer in full.

Only the command has the logins for a project's own indexes. So the node answers with the pages that
it lacks, the command requests those, and asks again.

An index *denies* a name if it answers that it has no such project. Without a login, it may only be
hiding the project. A *doubt* is the message that says why such a denial is not believed.
"""

from __future__ import annotations

from dataclasses import dataclass, field


class Unchecked(Exception):
    """It is not known what has happened to a release. The message says why."""


@dataclass(frozen=True, slots=True)
class CheckRound:
    """What the command has done so far, and what the node asks it to do next."""

    started_at: float
    """When the command began its check, in seconds since the epoch."""
    confirms: bool
    """Whether a page counts only if its index has confirmed it since `started_at`."""
    requested: dict[str, str]
    """By the URL of each page that the command has requested: what to report if none is stored."""
    doubts: dict[str, str]
    """By the URL of an index that the command has judged: its doubt, or "" if it is believed."""

    # The node fills these three, and sends them back as the fields of `LockCheck`.
    due: list[list[str]] = field(default_factory=list)
    denied: dict[str, list[str]] = field(default_factory=dict)
    open_pages: dict[str, str] = field(default_factory=dict)

    def doubt_about(self, root: str, name: str) -> str | None:
        """Return why an index that denies a name without a login is not believed; None if it is.

        If the command has not yet judged that index, this asks it to, and raises Unchecked.
        """
        if root not in self.doubts:
            self.denied.setdefault(root, []).append(name)
            raise Unchecked(f"{root} does not show the project without a login")
        return self.doubts[root] or None
