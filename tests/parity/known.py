"""Where dpip still breaks the law. Whoever fixes a kind deletes its entry.

The table is strict: a difference that no entry covers fails the run, and so does a case that an
entry names if it shows no such difference.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from tests.parity.cases import Case


@dataclass(frozen=True)
class Known:
    cause: str
    when: Callable[[Case], bool] = lambda _: False
    """The combinations that show it."""
    scenarios: str = ""
    """The scenarios that show it, separated by spaces."""
    kind: str = "result"
    """The kind of difference. A wrong result brings other differences with it, or hides them."""
    sometimes: Callable[[Case], bool] = lambda _: False
    """Further combinations, in which a race inside dpip decides. They may show it or not."""

    def names(self, case: Case) -> bool:
        return case.scenario in self.scenarios.split() if case.scenario else self.when(case)


KNOWN: list[Known] = [
    Known(
        "a stored page of --find-links has no metadata files, so pip reads the wheels, and adds"
        " their hashes to its report",
        lambda case: case.has(
            tool="pip", role="find-links", hash="none", metadata="yes", state="outage offline"
        ),
        scenarios="link-page-without-hashes-in-an-outage",
        kind="lock",
    ),
]


def verdict(case: Case, kinds: set[str], table: list[Known]) -> tuple[str, list[str]]:
    """Return "same", "known", "DIFFERENT" or "FIXED" for the kinds of difference that a case shows.

    The list has the causes of the entries that this is about.
    """
    entries = [
        entry
        for entry in table
        if entry.names(case)
        or (entry.kind in kinds and not case.scenario and entry.sometimes(case))
    ]
    expected = {entry.kind for entry in entries}
    if "result" in expected & kinds:
        return "known", [f"known: {entry.cause}" for entry in entries]
    if kinds - expected:
        return "DIFFERENT", [f"known: {entry.cause}" for entry in entries if entry.kind in kinds]
    if gone := [entry for entry in entries if entry.kind not in kinds]:
        return "FIXED", [f"delete or narrow in known.py: {entry.cause}" for entry in gone]
    return "known" if kinds else "same", [f"known: {entry.cause}" for entry in entries]
