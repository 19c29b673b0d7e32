"""Prints findings: the bad releases first, then what could not be checked, then the mere news."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from dpip.base.units import counted, short_list
from dpip.cli.output import print_result
from dpip.cli.text import printable
from dpip.features.watch.answers import GONE_BAD

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.features.watch.answers import PinFinding


def print_findings(findings: Sequence[PinFinding], *, names_files: bool, as_json: bool) -> None:
    """Print one object for each finding, or else paragraphs of lines."""
    bad = [found for found in findings if found["kind"] in GONE_BAD]
    unchecked = [found for found in findings if found["kind"] == "unchecked"]
    news = [found for found in findings if found["kind"] == "released"]
    if as_json:
        for found in (*bad, *unchecked, *news):
            print_result(found, as_json=True)
    else:
        paragraphs = (
            [(found["file"], _describe_bad(found)) for found in bad],
            list(_describe_unchecked(unchecked)),
            [(found["file"], _describe_news(found)) for found in news],
        )
        texts = [
            "\n".join(printable(f"{file}: {line}" if names_files else line) for file, line in lines)
            for lines in paragraphs
            if lines
        ]
        print_result(None, "\n\n".join(texts), as_json=False)
    sys.stdout.flush()


def _describe_bad(found: PinFinding) -> str:
    state = "in quarantine" if found["kind"] == "quarantined" else found["kind"]
    # A block's reason begins with who has made it.
    separator = " " if found["reason"].startswith("by ") else ": "
    reason = separator + found["reason"] if found["reason"] else ""
    return f"{found['name']} {found['version']} is {state}{reason}; {found['hint']}"


def _describe_news(found: PinFinding) -> str:
    return f"{found['name']} {found['version']} is released (locked: {found['locked']})"


def _describe_unchecked(findings: Iterable[PinFinding]) -> Iterator[tuple[str, str]]:
    """Yield a file and a line for each reason, so that an outage takes one line."""
    releases: dict[tuple[str, str], list[str]] = {}
    for found in findings:
        release = f"{found['name']} {found['version']}"
        releases.setdefault((found["file"], found["reason"]), []).append(release)
    for (file, reason), names in releases.items():
        yield file, f"{short_list(names)} could not be checked: {reason}"


def summary(names: set[str], findings: Iterable[PinFinding], files: Sequence[str]) -> str:
    """Return the last line, which says how many of the locked packages were checked."""
    unchecked = {found["name"] for found in findings if found["kind"] == "unchecked"}
    count = counted(len(names), "package")
    if unchecked:
        count = f"{len(names - unchecked):,} of {count}"
    return printable(f"Checked {count} in {short_list(files)}")
