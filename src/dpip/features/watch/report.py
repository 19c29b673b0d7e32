"""Prints findings: the bad releases first, then what could not be checked, then newer releases.

A *finding* is one thing that has happened to a pinned or an installed release (`answers.py`).
"""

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
"""How many indirect dependencies with newer releases are named in their common line."""
_STATES = {"quarantined": "in quarantine", "missing": "not on the index"}
"""The words for "lamp 1.0 is …", by the kind of finding. Other kinds use their own name."""


class FindingsPrinter(NamedTuple):
    """Prints findings. With `lists_all`, each indirect dependency has its own line too."""

    as_json: bool
    lists_all: bool

    def print_findings(self, findings: Sequence[PinFinding], *, names_files: bool) -> None:
        """Print one object for each finding, or else paragraphs. Direct dependencies come first.

        With `names_files`, each line begins with the file that pins the release.
        """
        findings = sorted(findings, key=lambda finding: (finding["installed"], finding["indirect"]))
        bad = [finding for finding in findings if finding["kind"] in GONE_BAD]
        unchecked = [finding for finding in findings if finding["kind"] == "unchecked"]
        news = [finding for finding in findings if finding["kind"] == "released"]
        if self.as_json:
            for finding in (*bad, *unchecked, *news):
                print_result(finding, as_json=True)
        else:
            paragraphs = (
                [_describe_bad(finding, names_files=names_files) for finding in bad],
                list(_describe_unchecked(unchecked, names_files=names_files)),
                list(self._describe_news(news, names_files=names_files)),
            )
            texts = ["\n".join(map(printable, lines)) for lines in paragraphs if lines]
            print_result(None, "\n\n".join(texts), as_json=False)
        sys.stdout.flush()

    def _describe_news(self, news: Sequence[PinFinding], *, names_files: bool) -> Iterator[str]:
        """Yield a line for each newer release, and one for all indirect dependencies."""
        indirect_names = set()
        for finding in news:
            if finding["indirect"] and not self.lists_all:
                indirect_names.add(finding["name"])
            else:
                release = f"{finding['name']} {finding['version']}"
                place = _place(finding, names_files=names_files)
                yield f"{place}{release} is released (locked: {finding['locked']})"
        if indirect_names:
            names = short_list(sorted(indirect_names), MAX_INDIRECT)
            yield f"Indirect dependencies with newer releases: {names} (-v lists them)"


def _place(finding: PinFinding, *, names_files: bool) -> str:
    """Return the start of a finding's line. It is empty for a pin in the only file."""
    if finding["installed"]:
        return f"installed in {finding['file']}: "
    return f"{finding['file']}: " if names_files else ""


def _describe_bad(finding: PinFinding, *, names_files: bool) -> str:
    """Return the line about a release that has gone bad, with the reason and the way out."""
    place, reason = _place(finding, names_files=names_files), finding["reason"]
    if finding["installed"]:
        # The reason for an installed package is a whole sentence, which names the release.
        return f"{place}{reason}; {finding['hint']}"
    state = _STATES.get(finding["kind"], finding["kind"])
    if finding["kind"] == "blocked" and "blocked_file" not in finding:
        # If a whole release is blocked, the reason begins with "by": "is blocked by ISSUER: WHY".
        state += f" {reason}"
    elif reason:
        state += f": {reason}"
    return f"{place}{finding['name']} {finding['version']} is {state}; {finding['hint']}"


def _describe_unchecked(findings: Iterable[PinFinding], *, names_files: bool) -> Iterator[str]:
    """Yield a line for each place and reason, so that an outage takes one line."""
    releases: dict[tuple[str, str], list[str]] = {}
    for finding in findings:
        key = _place(finding, names_files=names_files), finding["reason"]
        releases.setdefault(key, []).append(f"{finding['name']} {finding['version']}")
    for (place, reason), names in releases.items():
        yield f"{place}{short_list(names)} could not be checked: {reason}"


def summary(locks: Mapping[Path, WatchedLock], findings: Iterable[PinFinding]) -> str:
    """Return the last line, which says how many of the pinned packages were checked."""
    names = {release.name for lock in locks.values() for release in lock.releases}
    about_pins = (finding for finding in findings if not finding["installed"])
    unchecked = {finding["name"] for finding in about_pins if finding["kind"] == "unchecked"}
    count = counted(len(names), "package")
    if unchecked:
        count = f"{len(names - unchecked):,} of {count}"
    # A file of which nothing could be read is not named as checked, unless there is no other.
    readable = [path for path, lock in locks.items() if lock.releases or not lock.has_unread_lines]
    paths = readable or list(locks)
    files = ["standard input" if path == STANDARD_INPUT else str(path) for path in paths]
    return printable(f"Checked {count} in {short_list(files)}")
