"""The result of a check: one thing that is wrong."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class FileFinding:
    """What is wrong with a file.

    Args:
        kind: A stable identifier, such as "damaged-archive".
        name: The file, as it is shown to the user.
        hashes: The SHA-256 that the file has in each place, such as "index" and "store".
    """

    kind: str
    name: str
    detail: str
    hashes: dict[str, str | None] = field(default_factory=dict)
    repaired: bool = False

    def __str__(self) -> str:
        """Return the finding as one line."""
        notes = [f"{place} {sha256}" for place, sha256 in self.hashes.items() if sha256]
        line = f"{self.kind}: {self.name}: {self.detail}"
        line += f" ({', '.join(notes)})" if notes else ""
        return f"{line} (repaired)" if self.repaired else line
