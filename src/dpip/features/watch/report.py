"""Prints findings: the bad releases first, then what could not be checked, then the mere news."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.units import counted, short_list
from dpip.cli.output import print_result
from dpip.cli.text import printable
from dpip.features.watch.answers import GONE_BAD
from dpip.features.watch.files import STANDARD_INPUT

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence
    from pathlib import Path

    from dpip.features.watch.answers import PinFinding
    from dpip.features.watch.locks import WatchedLock

MAX_INDIRECT = 3
"""Number of indirect dependencies that the line about their news names."""
_STATES = {"quarantined": "in quarantine", "missing": "not on the index"}
"""The words for the kinds of findings that are no plain word themselves."""


class FindingsPrinter(NamedTuple):
    """Prints findings. With `lists_all`, each indirect dependency has its own line too."""

    as_json: bool
    lists_all: bool

    def print_findings(self, findings: Sequence[PinFinding], *, names_files: bool) -> None:
        """Print one object for each finding, or else paragraphs. Direct dependencies come first."""
        findings = sorted(findings, key=lambda found: (found["installed"], found["indirect"]))
        bad = [found for found in findings if found["kind"] in GONE_BAD]
        unchecked = [found for found in findings if found["kind"] == "unchecked"]
        news = [found for found in findings if found["kind"] == "released"]
        if self.as_json:
            for found in (*bad, *unchecked, *news):
                print_result(found, as_json=True)
        else:
            paragraphs = (
                [_place(found, names_files=names_files) + _describe_bad(found) for found in bad],
                list(_describe_unchecked(unchecked, names_files=names_files)),
                list(self._describe_news(news, names_files=names_files)),
            )
            texts = ["\n".join(map(printable, lines)) for lines in paragraphs if lines]
            print_result(None, "\n\n".join(texts), as_json=False)
        sys.stdout.flush()

    def _describe_news(self, news: Sequence[PinFinding], *, names_files: bool) -> Iterator[str]:
        others = set()
        for found in news:
            if found["indirect"] and not self.lists_all:
                others.add(found["name"])
            else:
                release = f"{found['name']} {found['version']}"
                place = _place(found, names_files=names_files)
                yield f"{place}{release} is released (locked: {found['locked']})"
        if others:
            names = short_list(sorted(others), MAX_INDIRECT)
            yield f"Indirect dependencies with newer releases: {names} (-v lists them)"


def _place(found: PinFinding, *, names_files: bool) -> str:
    """Return the start of a finding's line. It is empty for a pin in the only file."""
    if found["installed"]:
        return f"installed in {found['file']}: "
    return f"{found['file']}: " if names_files else ""


def _describe_bad(found: PinFinding) -> str:
    if found["installed"]:
        # The node's judgement is a whole sentence.
        return f"{found['reason']}; {found['hint']}"
    state = _STATES.get(found["kind"], found["kind"])
    # A block's reason begins with who has made it.
    separator = " " if found["reason"].startswith("by ") else ": "
    reason = separator + found["reason"] if found["reason"] else ""
    return f"{found['name']} {found['version']} is {state}{reason}; {found['hint']}"


def _describe_unchecked(findings: Iterable[PinFinding], *, names_files: bool) -> Iterator[str]:
    """Yield a line for each place and reason, so that an outage takes one line."""
    releases: dict[tuple[str, str], list[str]] = {}
    for found in findings:
        key = _place(found, names_files=names_files), found["reason"]
        releases.setdefault(key, []).append(f"{found['name']} {found['version']}")
    for (place, reason), names in releases.items():
        yield f"{place}{short_list(names)} could not be checked: {reason}"


def summary(locks: Mapping[Path, WatchedLock], findings: Iterable[PinFinding]) -> str:
    """Return the last line, which says how many of the pinned packages were checked."""
    names = {release.name for lock in locks.values() for release in lock.releases}
    of_files = (found for found in findings if not found["installed"])
    unchecked = {found["name"] for found in of_files if found["kind"] == "unchecked"}
    count = counted(len(names), "package")
    if unchecked:
        count = f"{len(names - unchecked):,} of {count}"
    read = [path for path, lock in locks.items() if lock.releases or not lock.has_unread_lines]
    files = ["standard input" if path == STANDARD_INPUT else str(path) for path in read or locks]
    return printable(f"Checked {count} in {short_list(files)}")
