"""Where the user wrote a requirement."""

from __future__ import annotations

from typing import NamedTuple


class RequirementPlace(NamedTuple):
    """The file in which the user wrote a requirement. `str` gives it as messages name it."""

    file: str
    line: int | None = None
    """None for the file's dependencies as a whole, such as those of a pylock.toml."""
    group: str | None = None
    """The dependency group (PEP 735) through which the requirement is wanted."""

    def __str__(self) -> str:
        part = "dependencies" if self.line is None else f"line {self.line}"
        group = f", group {self.group}" if self.group else ""
        return f"{self.file}, {part}{group}"


Origin = RequirementPlace | str
"""Where a requirement is from: its place in a file, or words such as "the command line"."""
