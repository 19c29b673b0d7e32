"""The code in the guides for teams."""

from __future__ import annotations

from tests.lib.lan import TEAM_HOST
from tests.lib.programs import ROOT

TEAM = f"https://{TEAM_HOST}/python"


def code_in(guide: str, section: str, language: str, number: int = 0) -> str:
    """Return a block in a language below a heading of a guide; by default the first."""
    text = (ROOT / "docs" / "manual" / guide).read_text("utf-8").partition(f"## {section}\n")[2]
    return text.split(f"```{language}\n")[1 + number].partition("```")[0]
