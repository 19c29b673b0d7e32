"""A tool's run in a home with rules: uv's caches are swept before, and its result is judged."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.units import short_list
from dpip.features.guard.copies import built_copies
from dpip.features.guard.copies.copies import COOLDOWN, Fault, NodeJudge
from dpip.features.guard.copies.environments import remember_environments, used_environments
from dpip.features.guard.copies.installs import (
    Installs,
    archives_to_run,
    copies_in,
    named_environments,
    reused_environments,
)
from dpip.features.guard.copies.uv_cache import UvCache, UvCacheNotCleaned, urls_in
from dpip.features.guard.rules import PackageBlocked, short_line
from dpip.tools import package_tool

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from dpip.client.command.command_files import ToolCommand
    from dpip.features.guard.copies.copies import Copy, Judge, Judgement
    from dpip.ipc.admin import Admin

MAX_NAMED = 20
_UNLESS_BUILT = "unless it was built from the source archive, this is a blocked file: "


class CheckedRun:
    """Create it before the command starts. Raises UvCacheNotCleaned, and the errors of the node."""

    def __init__(self, tool: ToolCommand, caches: Sequence[Path], admin: Admin) -> None:
        self._tool = tool
        self._command = command = tool.argv
        self._caches = caches
        uv_caches = list(map(UvCache, caches))
        for cache in uv_caches:
            cache.remove(cache.forbidden(NodeJudge(admin)))
        # pip has a variable that makes it ask for each page again, but uv has none.
        if uv_caches and not _is_offline(command) and (seconds := _cooldown(admin)):
            for cache in uv_caches:
                cache.remove_recent_pages(seconds)
        self._before = Installs(command, os.environ, uv_caches)

    def judge_result(
        self,
        admin: Admin,
        home: Path,
        environments: Collection[Path],
        warned: Collection[str],
        sent: Collection[str],
    ) -> PackageBlocked | None:
        """Warn of all that the command has got against the rules, or that cannot be checked.

        What its `environments` had before is searched for forbidden releases too. The user has
        been `warned` of some projects, and the node has `sent` the command some files, by name.
        Returns the command's error if a new copy is blocked.
        """
        judge = NodeJudge(admin)
        caches = [UvCache(cache) for cache in self._caches]

        new = self._new_copies(home, caches)
        of_new = judge.examine(new, urls_in(caches, new), are_new=True)
        of_new = self._without_builds(of_new, judge, sent)
        # What the node has sent to this command says nothing about an earlier install.
        of_old = self._without_builds(self._judge_old(judge, environments, new), judge, sent=())

        for line in dict.fromkeys(_described([*of_new, *of_old], warned)):
            sys.stderr.write(f"dpip: warning: {line}\n")
        for judgement in of_new:
            # The user's own project may be the mended fork of a blocked release.
            if judgement.fault is Fault.BLOCKED and not judgement.copy.is_own_build:
                return self._error_for(judgement)
        return None

    def _new_copies(self, home: Path, caches: Sequence[UvCache]) -> list[Copy]:
        """Return the packages that the command has installed, or has run without installing."""
        new = Installs(self._command, os.environ, caches).since(self._before)
        # Remembered, so that a later block can find them. uv's own are found through its cache.
        in_caches = {place for cache in caches for place in cache.environments}
        remember_environments(home, {Path(copy.place) for copy in new} - in_caches)

        # A command such as `uvx` may run an environment that uv has kept, and so install nothing.
        reused = copies_in(reused_environments(self._command, os.environ, caches))
        new += [copy for copy in reused if copy not in new]

        projects = {copy.project for copy in new}
        for copy in archives_to_run(self._command, os.environ):
            if copy.project not in projects:
                new.append(copy)
        return new

    def _judge_old(
        self, judge: NodeJudge, environments: Collection[Path], new: Collection[Copy]
    ) -> list[Judgement]:
        """Judge the packages that the command's environments contained before it ran.

        Those that it has used are examined, which also notes what cannot be checked. For the others
        such a note would be noise, so they are only searched for forbidden releases.
        """
        used, others = [], []
        own_environment = _own_environment()
        for copy in copies_in(environments):
            if copy in new:
                continue
            # dpip's Python only runs pip for other environments.
            if copy.place == own_environment:
                others.append(copy)
            else:
                used.append(copy)
        # The command line names these environments, but the command may not have used them.
        named = set(named_environments(self._command, os.environ)).difference(environments)
        others += [copy for copy in copies_in(sorted(named)) if copy not in new]
        # Without uv's notes of URLs: for all that is installed, they take too long to read.
        return [*judge.examine(used, {}, are_new=False), *judge.forbidden(others)]

    def _without_builds(
        self, judgements: Sequence[Judgement], judge: Judge, sent: Collection[str]
    ) -> list[Judgement]:
        """Return judgements, but no block of a wheel for what was built from the source archive."""
        kept = []
        for judgement in judgements:
            copy = judgement.copy
            if judgement.fault is not Fault.BLOCKED or not built_copies.may_be_built(copy, judge):
                kept.append(judgement)
                continue
            if built_copies.is_among_sources(copy, sent):
                continue
            if built_copies.was_built_by_pip(copy, self._tool):
                continue
            message = _UNLESS_BUILT + judgement.message
            kept.append(judgement._replace(message=message, is_certain=False))
        return kept

    def _error_for(self, blocked: Judgement) -> PackageBlocked:
        name = short_line(blocked.copy.project)
        message = f"the command has got a blocked release of {name} without the node"
        if not blocked.is_certain:
            message = f"dpip cannot tell whether the command has got a blocked file of {name}"
        clear = f"`uv cache clean {name}` or `pip cache purge`"
        if of_tool := package_tool(self._command).clear_cache_command:
            clear = f"`{of_tool}`"
        hint = f"remove it; if a tool had it in its cache, clear that, as with {clear}"
        return PackageBlocked(message, hint=hint)


def _is_offline(command: Sequence[str]) -> bool:
    """Return whether uv is told to use only its cache, so that it could not get a page again."""
    return "--offline" in command or os.environ.get("UV_OFFLINE", "").lower() in {"1", "true"}


def _cooldown(admin: Admin) -> float:
    """Return the seconds of the longest cooldown that applies; 0 without one."""
    try:
        return admin.get(COOLDOWN)
    except DpipError:
        return 0.0  # The node of an earlier dpip, about which the user has been warned.


def _own_environment() -> str:
    """Return the environment of dpip itself; "" if that is also the active one or the project's."""
    own = os.path.realpath(sys.prefix)
    return "" if own in map(os.path.realpath, used_environments((), os.environ)) else own


def _described(judgements: Sequence[Judgement], warned: Collection[str]) -> Iterator[str]:
    """Yield a line for each judgement, but one for all copies that a rule could not check."""
    unchecked: dict[str, list[str]] = {}
    for copy, fault, message, _ in judgements:
        if fault in {Fault.COOLDOWN, Fault.UNCHECKED} and copy.project in warned:
            continue
        if fault is Fault.UNCHECKED:
            unchecked.setdefault(message, []).append(short_line(f"{copy.project}=={copy.version}"))
        else:
            yield f"installed in {short_line(copy.place)}: {message}"
    for rule, releases in unchecked.items():
        named = short_list(sorted(releases), MAX_NAMED)
        yield f"not checked against {rule}, as the node does not know the files: {named}"


def refuse_caches(caches: Sequence[Path]) -> None:
    """Raise UvCacheNotCleaned if there are caches that dpip must not sweep."""
    if caches:
        raise UvCacheNotCleaned(
            f"the project's `cache-dir` or a link makes {caches[0]} the cache of uv, and dpip"
            " deletes no forbidden packages outside of the project",
            hint="set UV_CACHE_DIR to an absolute path: that one if only uv uses it, else another",
        )
