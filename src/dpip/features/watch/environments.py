"""Checks what is installed in the project's environments against the node's rules, such as blocks.

A *copy* is one installed package. No index is asked about it, so yanks and deletions are not found.
"""

from __future__ import annotations

__lazy_modules__ = ["dpip.features.prefetch.reading.pythons"]

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.system.venv_file import venv_in
from dpip.features.guard.copies.copies import Fault, Judgement, NodeJudge
from dpip.features.guard.copies.environments import remember_environments, used_environments
from dpip.features.guard.copies.installs import copies_in
from dpip.features.prefetch.reading.pythons import shown_path

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from dpip.features.guard.copies.copies import Copy
    from dpip.features.watch.answers import Kind, PinFinding
    from dpip.ipc.admin import Admin


def installed_copies(home: Path, files: Iterable[Path]) -> list[Copy]:
    """Return what is installed for the current folder, and beside some files that pin releases.

    This also records the environments, so that `dpip rules who-has` searches them.
    """
    beside_files = [Path(venv_in(file.parent)) for file in files]
    environments = remember_environments(home, [*used_environments((), os.environ), *beside_files])
    return copies_in(sorted(environments))


def judge_copies(
    admin: Admin, copies: Sequence[Copy], file_findings: Sequence[PinFinding]
) -> list[PinFinding]:
    """Return a finding for each copy that breaks a rule, or that the node cannot judge.

    Releases that `file_findings` already report as blocked or quarantined are left out.
    """
    try:
        judgements = NodeJudge(admin).examine(copies, seen_at={}, are_new=False)
    except DpipError as error:
        return [_about_copy("unchecked", copy, error.message) for copy in copies]
    reported = {
        (finding["name"], finding["version"])
        for finding in file_findings
        if finding["kind"] in {"blocked", "quarantined"}
    }
    findings = [
        _finding_for(judgement)
        for judgement in judgements
        if (judgement.copy.project, judgement.copy.version) not in reported
    ]
    return sorted(findings, key=lambda finding: finding["name"])


def _finding_for(judgement: Judgement) -> PinFinding:
    """Return the finding for a copy that the node has judged to break a rule, or cannot judge."""
    copy, message = judgement.copy, judgement.message
    if judgement.fault is Fault.UNCHECKED:
        return _about_copy(
            "unchecked", copy, f"its file is unknown, so it may be subject to {message}"
        )
    if judgement.fault is Fault.FOREIGN:
        return _about_copy("foreign", copy, message, "uninstall it, and install it through dpip")
    other_release = shlex.quote(f"{copy.project}!={copy.version}")
    hint = f"uninstall it, or replace it, as with `dpip install {other_release}`"
    return _about_copy("blocked", copy, message, hint)


def _about_copy(kind: Kind, copy: Copy, reason: str, hint: str | None = None) -> PinFinding:
    return {
        "kind": kind,
        "name": copy.project,
        "version": copy.version,
        "locked": "",
        "reason": reason,
        "hint": hint or "",
        "file": str(shown_path(Path(copy.place))),
        "installed": True,
        "indirect": False,
    }
