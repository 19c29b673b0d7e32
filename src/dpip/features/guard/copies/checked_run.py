"""Checks one run of pip, uv or another tool against the user's rules, such as blocks and cooldown.

A tool can install from its own cache or from a local file, and then never asks the node, which
enforces the rules. So `tool_runs.py` wraps the run in a `CheckedRun`:

1. Before the run, a blocked archive that the command names is refused, forbidden packages are
   deleted from uv's caches, and what is installed is noted.
2. After the run, each package that is new (a *copy*, see `copies.py`) is sent to the node to be
   judged. A blocked one makes the command fail; other faults are printed as warnings.
"""

from __future__ import annotations

import os
import sys
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.pip.config import settings_on, settings_without_python
from dpip.base.units import short_list
from dpip.client.command.upgrades import hint_for_project
from dpip.client.command.uv_caches import CACHE_DIR_VARIABLE, caches_behind_links, project_cache
from dpip.features.guard.copies import built_copies
from dpip.features.guard.copies.copies import COOLDOWN, Fault, NodeJudge, archive_copy
from dpip.features.guard.copies.environments import remember_environments, used_environments
from dpip.features.guard.copies.installs import (
    PIP_PATH_OPTIONS,
    PackageInventory,
    archives_to_run,
    copies_in,
    named_environments,
    reused_environments,
)
from dpip.features.guard.copies.local_archives import refuse_named
from dpip.features.guard.copies.uv_cache import UvCache, UvCacheNotCleaned, urls_in
from dpip.features.guard.rules import PackageBlocked, short_line
from dpip.tools.calls import UV_PROGRAMS, calls_of
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Collection, Iterator, Sequence

    from dpip.client.command.command_files import ToolCommand
    from dpip.client.run.tool_additions import ToolRun
    from dpip.features.guard.copies.copies import Copy, Judge, Judgement
    from dpip.ipc.admin import Admin

MAX_NAMED = 20
"""How many releases one warning lists."""
_UNLESS_BUILT = "unless it was built from the source archive, this is a blocked file: "


class CheckedRun:
    """The checks around one command. `caches` are the folders of uv's caches.

    Without a call of `prepare`, all that is installed after the run counts as new.
    """

    def __init__(self, tool: ToolCommand, caches: Sequence[Path]) -> None:
        self._tool = tool
        self._command = tool.argv
        self._caches = caches
        self._pip_settings = settings_without_python(os.environ)
        self._before: PackageInventory | None = None

    def prepare(self, admin: Admin) -> None:
        """Clean uv's caches and note what is installed, before the run.

        Raises UvCacheNotCleaned, PackageBlocked for an archive that the command names, and the
        errors of the node.
        """
        command = self._command
        refuse_named(admin, self._tool)
        uv_caches = list(map(UvCache, self._caches))
        for cache in uv_caches:
            cache.remove(cache.forbidden(NodeJudge(admin)))
        # A project page in uv's cache may list a release that is in cooldown. pip has a variable
        # that makes it ask for each page again, but uv has none, so its pages are deleted.
        if uv_caches and not _is_offline(command):
            cooldown = admin.get(COOLDOWN)
            if cooldown:
                for cache in uv_caches:
                    cache.remove_recent_pages(cooldown)
        # Only before the run: this may start the environment's Python, and afterwards that would
        # run the code of the very packages that are to be judged.
        self._pip_settings = settings_on((*PIP_PATH_OPTIONS, "cache-dir"), os.environ)
        self._before = PackageInventory(command, os.environ, uv_caches, self._pip_settings)

    def judge_result(
        self,
        admin: Admin,
        home: Path,
        environments: Collection[Path],
        warned_projects: Collection[str],
        served_filenames: Collection[str],
    ) -> PackageBlocked | None:
        """Warn of each package that breaks the rules or cannot be checked, after the command's run.

        Returns the error for the command if it has installed a blocked package. Packages that its
        `environments` had before cause only warnings. `home` is dpip's data directory.
        `warned_projects` are the projects about which the user already has a warning.
        `served_filenames` are the names of the files that the node has sent to the command.
        """
        judge = NodeJudge(admin)
        # A `UvCache` shows the folder as it was when it was read, so the caches are read again.
        caches = [UvCache(cache) for cache in self._caches]

        after = PackageInventory(self._command, os.environ, caches, self._pip_settings)
        if self._before:
            # The node remembers what it examines, so it will know that these are gone.
            judge.examine(self._before.since(after), seen_at={}, are_new=False)
        new_copies = self._new_copies(home, caches, after)
        new_judgements = judge.examine(new_copies, urls_in(caches, new_copies), are_new=True)
        new_judgements = self._drop_false_wheel_blocks(new_judgements, judge, served_filenames)
        # What the node has sent to this command says nothing about an earlier install.
        old_judgements = self._drop_false_wheel_blocks(
            self._judge_old(judge, environments, new_copies), judge, served_filenames=()
        )

        judgements = [
            self._with_advice(x, environments) for x in (*new_judgements, *old_judgements)
        ]
        for line in dict.fromkeys(_warning_lines(judgements, warned_projects)):
            sys.stderr.write(f"dpip: warning: {line}\n")
        for judgement in new_judgements:
            # The user's own project may be a fork that fixes the blocked release.
            if judgement.fault is Fault.BLOCKED and not judgement.copy.may_be_own_build:
                return self._error_for(judgement)
        return None

    def _with_advice(self, judgement: Judgement, environments: Collection[Path]) -> Judgement:
        """Add the project's command for an upgrade, unless the copy is in another environment."""
        copy = judgement.copy
        if Path(copy.place) not in environments:
            return judgement
        return judgement._replace(hint=hint_for_project(self._tool, copy.project, judgement.hint))

    def _new_copies(
        self, home: Path, caches: Sequence[UvCache], after: PackageInventory
    ) -> list[Copy]:
        """Return the packages that the command has installed, or has run without installing."""
        new_copies = after.since(self._before)
        # The environments are recorded, so that a later block can find their packages. Those in
        # uv's cache need no record, because the node searches the whole cache (`uv_sweeper.py`).
        in_caches = {folder for cache in caches for folder in cache.environments}
        remember_environments(home, {Path(copy.place) for copy in new_copies} - in_caches)

        # A command such as `uvx` may run an environment that uv has kept, and so install nothing.
        reused = copies_in(reused_environments(self._command, os.environ, caches))
        new_copies += [copy for copy in reused if copy not in new_copies]

        # After `uvx --from FILE`, the environment may be gone. The archive is then judged instead.
        projects = {copy.project for copy in new_copies}
        for copy in archives_to_run(self._command, os.environ):
            if copy.project not in projects:
                new_copies.append(copy)
        return new_copies

    def _judge_old(
        self, judge: NodeJudge, environments: Collection[Path], new_copies: Collection[Copy]
    ) -> list[Judgement]:
        """Judge the packages that the command's environments contained before it ran.

        Environments that the command has used get the full check, which also reports packages that
        cannot be checked. For other environments that report would be noise, so they are only
        searched for forbidden releases.
        """
        for_full_check, for_short_check = [], []
        own_environment = _own_environment()
        for copy in copies_in(environments):
            if copy in new_copies:
                continue
            # dpip's own environment is listed when its pip installs into another environment. The
            # command has not used its other packages, so they get only the short check.
            if copy.place == own_environment:
                for_short_check.append(copy)
            else:
                for_full_check.append(copy)
        # The command line names these environments, but the command may not have used them.
        mentioned = set(named_environments(self._command, os.environ)).difference(environments)
        for_short_check += [copy for copy in copies_in(sorted(mentioned)) if copy not in new_copies]
        # No URLs from uv's cache are passed: reading them for each installed package is too slow.
        return [
            *judge.examine(for_full_check, seen_at={}, are_new=False),
            *judge.forbidden(for_short_check),
            *self._judge_old_archives(judge),
        ]

    def _judge_old_archives(self, judge: NodeJudge) -> list[Judgement]:
        """Find the blocked files that `pip download` has not saved because they were there."""
        if not (archives := self._before.archives() if self._before else None):
            return []
        # Hashing all of them would take too long.
        suspects = judge.suspects(set(archives.values()))
        copies = [
            archive_copy(path)
            for path, project in archives.items()
            if project in suspects.names or suspects.hashes
        ]
        return [each for each in judge.forbidden(copies) if each.fault is Fault.BLOCKED]

    def _drop_false_wheel_blocks(
        self, judgements: Sequence[Judgement], judge: Judge, served_filenames: Collection[str]
    ) -> list[Judgement]:
        """Drop the judgements that mistake a package built from an sdist for its blocked wheel.

        The package counts as built if its sdist is among `served_filenames`, or if pip's cache has
        the wheel of that build. Without such evidence, the judgement is kept and marked as
        uncertain.
        """
        kept = []
        for judgement in judgements:
            copy = judgement.copy
            if judgement.fault is not Fault.BLOCKED or not built_copies.may_be_built(copy, judge):
                kept.append(judgement)
                continue
            if built_copies.is_among_sources(copy, served_filenames):
                continue
            if built_copies.was_built_by_pip(copy, self._tool, self._pip_settings.get("cache-dir")):
                continue
            message = _UNLESS_BUILT + judgement.message
            kept.append(judgement._replace(message=message, is_certain=False))
        return kept

    def _error_for(self, blocked: Judgement) -> PackageBlocked:
        name = short_line(blocked.copy.project)
        message = f"the command has got a blocked release of {name}"
        if not blocked.is_certain:
            message = f"dpip cannot tell whether the command has got a blocked file of {name}"
        clear_command = f"`uv cache clean {name}` or `pip cache purge`"
        if tools_command := self._tool.tool.clear_cache_command:
            clear_command = f"`{tools_command}`"
        hint = f"remove it; if a tool had it in its cache, clear that, as with {clear_command}"
        return PackageBlocked(message, hint=hint)


def _is_offline(command: Sequence[str]) -> bool:
    """Return whether uv is told to use only its cache, so that it could not get a page again."""
    calls = calls_of(command, UV_PROGRAMS)
    # One command of a script says nothing about the others.
    if any(call.is_certain and call.is_alone and call.has("offline") for call in calls):
        return True
    if any(call.has("no-offline") for call in calls):
        return False
    return settings_of_uv(command, Path.cwd(), os.environ).value("offline") is True


def _own_environment() -> str:
    """Return the environment of dpip itself; "" if that is also the active one or the project's."""
    own = os.path.realpath(sys.prefix)
    used_by_default = used_environments(command=(), environ=os.environ)
    return "" if own in map(os.path.realpath, used_by_default) else own


def _warning_lines(
    judgements: Sequence[Judgement], warned_projects: Collection[str]
) -> Iterator[str]:
    """Yield a line for each judgement, but one for all copies that a rule could not check.

    A project in `warned_projects` gets no further warning of the kinds COOLDOWN and UNCHECKED.
    """
    unchecked_by_rule: dict[str, list[str]] = {}
    for copy, fault, message, _, hint in judgements:
        if fault in {Fault.COOLDOWN, Fault.UNCHECKED} and copy.project in warned_projects:
            continue
        if fault is Fault.UNCHECKED:
            # The message of such a judgement is the name of the rule, such as "the cooldown".
            unchecked_by_rule.setdefault(message, []).append(
                short_line(f"{copy.project}=={copy.version}")
            )
        else:
            line = f"installed in {short_line(copy.place)}: {message}"
            yield f"{line}; {hint}" if hint else line
    for rule, releases in unchecked_by_rule.items():
        listed = short_list(sorted(releases), MAX_NAMED)
        yield f"not checked against {rule}, as the node does not know the files: {listed}"


def keep_uv_in_own_caches(run: ToolRun) -> None:
    """Make sure that uv uses only caches that dpip may clean (`client/command/uv_caches.py`).

    Raises UvCacheNotCleaned if one of the user's caches is behind a link that is not theirs.
    """
    if linked := caches_behind_links(run.command):
        raise UvCacheNotCleaned(
            short_line(
                f"uv's cache {linked[0]} is behind a link that a project or another user may have"
                " placed, so dpip cannot remove forbidden packages from it"
            ),
            hint="set UV_CACHE_DIR to an absolute path without links",
        )
    if found := project_cache(run.command):
        # The variable takes precedence over all files.
        run.variables[CACHE_DIR_VARIABLE] = found.replacement
        sys.stderr.write(
            f"dpip: ignoring `cache-dir` in {short_line(str(found.file))}, because dpip removes"
            " forbidden packages only from your own caches; to choose one, set UV_CACHE_DIR\n"
        )
