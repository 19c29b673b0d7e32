"""What `dpip doctor` says about the rules: where they are broken, and where they end."""

from __future__ import annotations

import os
import shlex
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.errors import DpipError
from dpip.cli.additions import DoctorReport
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.upgrades import hint_for_project
from dpip.client.command.uv_caches import (
    caches_behind_links,
    caches_of_command,
    known_caches,
    project_cache,
    remember_caches,
)
from dpip.client.node.link import NodeLink
from dpip.features.guard.copies.copies import Fault, NodeJudge
from dpip.features.guard.copies.environments import remember_environments, used_environments
from dpip.features.guard.copies.installs import copies_in
from dpip.features.guard.copies.uv_cache import UvCache, urls_in
from dpip.features.guard.guarantees import GAPS_HINT, gap_lines, gaps
from dpip.features.guard.policy.in_force import rules_in_force
from dpip.features.guard.rules import short_line

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.settings import Settings


class Breach(NamedTuple):
    """Something that is against the rules. `fails`: the command exits with 1."""

    message: str
    hint: str
    fails: bool = True


def examine_rules(settings: Settings) -> DoctorReport:
    """Fail if a blocked release is installed here, or if a cache of uv has a forbidden one.

    In a home with rules this starts the node, which alone can tell.
    """
    if not rules_in_force(settings).forbids_bypass:
        return DoctorReport({"forbidden": [], "not_guarded": []}, [])
    try:
        breaches = list(dict.fromkeys(_breaches(settings)))
    except DpipError as error:
        breaches = [Breach(f"nothing was checked against the rules: {error.message}", error.hint)]
    lines = []
    for message, hint, fails in breaches:
        lines += [f"{'problem' if fails else 'warning'}: {message}", f"    hint: {hint}"]
    facts = {
        "forbidden": [breach._asdict() for breach in breaches],
        **list_gaps().facts,
    }
    lines.append(f"note:    {GAPS_HINT}")
    return DoctorReport(facts, lines, failed=any(each.fails for each in breaches))


def list_gaps() -> DoctorReport:
    """Return the cases in which a release may be installed in spite of a rule."""
    return DoctorReport({"not_guarded": [cell._asdict() for cell in gaps()]}, list(gap_lines()))


def _breaches(settings: Settings) -> Iterator[Breach]:
    home = settings.home
    judge = NodeJudge(NodeLink(settings).admin)
    environments = remember_environments(home, used_environments((), os.environ))
    plain_uv = ToolCommand((), Path.cwd(), os.environ)
    yield from _unguarded_caches(plain_uv)
    here = caches_of_command(plain_uv)
    caches = [UvCache(folder) for folder in dict.fromkeys((*known_caches(home), *here))]
    for cache in caches:
        folder = cache.folder
        # A cloned repository can choose a part of this path, and the user will paste the hint.
        hint = f"`dpip run -- uv cache dir --cache-dir {shlex.quote(str(folder))}` removes it"
        for judgement in cache.forbidden(judge):
            yield Breach(f"uv can still install from {folder}: {judgement.message}", hint)
    copies = copies_in(sorted(environments))
    judgements = judge.examine(copies, urls_in(caches, copies), are_new=False)
    for copy, fault, message, _, remedy in judgements:
        # Each command reports what cannot be checked. That is nothing to fail for.
        if fault is not Fault.UNCHECKED:
            hint = hint_for_project(plain_uv, copy.project, remedy)
            hint = hint or f"uninstall {copy.project} there"
            # A private package may rightly have come from its git repository.
            yield Breach(f"installed in {copy.place}: {message}", hint, fault is Fault.BLOCKED)
    # From now on, the node keeps them clean.
    remember_caches(home, here)


def _unguarded_caches(plain_uv: ToolCommand) -> Iterator[Breach]:
    """Yield a warning for each cache that uv uses in this folder, but that dpip does not clean."""
    places = [f"{cache}, which is behind a link" for cache in caches_behind_links(plain_uv)]
    if found := project_cache(plain_uv):
        places.append(f"the `cache-dir` of {found.file}")
    for place in places:
        message = short_line(f"plain uv may install forbidden packages from {place}")
        yield Breach(message, "set UV_CACHE_DIR to an absolute path without links", fails=False)
