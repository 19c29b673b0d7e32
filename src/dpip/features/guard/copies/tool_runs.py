"""What the guard does before and after a package tool runs through the node.

The node cannot withhold what a tool never asks it for, and tools have caches of their own. So with
rules, uv's are swept beforehand, and all that the tool has installed is judged afterwards
(`checked_run.py`). pip's is set aside if it may have a blocked file (`pip_cache.py`).

This is imported before each install, so what only a home with rules needs is imported later.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.client import control
from dpip.client.command.locked_hashes import hashes_in_files
from dpip.client.command.uv_caches import caches_of_command, caches_outside_project, remember_caches
from dpip.features.guard.copies import environments
from dpip.ipc.admin import Admin, AdminCommand, AdminQuery
from dpip.store.state.rules_in_force import RulesInForce

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Sequence

    from dpip.client.run.tool_additions import ToolRun
    from dpip.features.guard.answers import InstallWarnings, NoticeJson
    from dpip.settings import Settings

WARNINGS: AdminQuery[InstallWarnings] = AdminQuery("warnings")
SET_LOCKED_HASHES: AdminCommand[None] = AdminCommand("set_locked_hashes")


@contextlib.contextmanager
def guarded_run(run: ToolRun) -> Iterator[None]:
    """Apply the rules around the run of a tool. Raises UvCacheNotCleaned and PackageBlocked."""
    if run.direct_indexes:
        _warn_unguarded(run.settings, sorted(run.direct_indexes))
    command, home, since = run.command.argv, run.settings.home, time.time()
    caches = caches_of_command(run.command)
    checked = None
    with contextlib.ExitStack() as stack:
        if run.has_rules:
            from dpip.features.guard.copies import checked_run, pip_cache  # noqa: PLC0415 - rarely needed

            checked_run.refuse_caches(caches_outside_project(run.command))
            admin = Admin(home, run.link.node)
            checked = checked_run.CheckedRun(run.command, caches, admin)
            stack.enter_context(pip_cache.empty_cache_if_blocked(run, admin))
        stack.enter_context(_with_locked_files(run))
        yield
    # Also without rules: the first block may come tomorrow, and be followed by plain uv.
    remember_caches(home, [each for each in caches if os.path.isdir(each)])  # noqa: PTH112
    used = environments.used_environments(command, os.environ)
    folders = environments.remember_environments(home, used)
    try:
        # The node may have been restarted.
        admin = control.admin(home)
        warned = _print_warnings(admin, since)
        sent = run.report.archives
        blocked = checked and checked.judge_result(admin, home, sorted(folders), warned, sent)
    except DpipError as error:
        if checked:
            sys.stderr.write(
                f"dpip: warning: the result was not checked against your rules: {error.message}\n"
            )
        return
    if blocked:
        raise blocked


def _warn_unguarded(loaded: Settings, urls: Sequence[str]) -> None:
    """Warn that tools reach these indexes directly, if the home has a cooldown or blocks."""
    from dpip.features.guard.policy.in_force import rules_in_force  # noqa: PLC0415 - rarely needed

    if RulesInForce.WITHHELD_RELEASES in rules_in_force(loaded):
        sys.stderr.write(
            f"dpip: warning: cooldown and blocks do not apply to {', '.join(urls)}:"
            " cache_extra_indexes is off\n"
        )


def _print_warnings(admin: Admin, since: float) -> set[str]:
    """Print the node's warnings about the files that it has served; return their projects."""
    answer = admin.get(WARNINGS, since=since)
    sys.stderr.writelines(f"dpip: warning: {line}\n" for line in _described(answer["warnings"]))
    # A node of an older release sends none of these.
    for line in answer.get("feeds", ()):
        sys.stderr.write(f"dpip: warning: {line}\n")
    for alarm in answer.get("alarms", ()):
        sys.stderr.write(f"dpip: alarm: {alarm['message']}; {alarm['hint']}\n")
    return {each["project"] for each in answer["warnings"]}


def _described(warnings: Sequence[NoticeJson]) -> Iterator[str]:
    """Yield the lines for the node's warnings about the files that it has served."""
    unknown = [each for each in warnings if each["kind"] == "age-unknown"]
    gone = [each for each in warnings if each["kind"] == "vanished"]
    others = (each for each in warnings if each not in unknown and each not in gone)
    for message in dict.fromkeys(each["message"] for each in others):
        yield f"a locked file was served, but {message}"
    if names := ", ".join(dict.fromkeys(each["filename"] for each in gone)):
        yield (
            f"the index has deleted or replaced {names}, so a kept copy was served;"
            " files are sometimes deleted because they are malware"
        )
    if names := ", ".join(dict.fromkeys(each["project"] for each in unknown)):
        yield f"age unknown, so the cooldown did not apply: {names}; the index has no upload times"


@contextlib.contextmanager
def _with_locked_files(run: ToolRun) -> Iterator[None]:
    """Let a command have its locked files in spite of a cooldown."""
    home, pid = run.settings.home, os.getpid()

    def allow(locked: Iterable[str]) -> None:
        control.admin(home).post(SET_LOCKED_HASHES, pid=pid, hashes=list(locked))

    may_have_cooldown = run.settings.cooldown or run.settings.team or run.settings.database_url
    if hashes := may_have_cooldown and hashes_in_files(run.command):
        run.link.on_restart = partial(allow, hashes)
        allow(hashes)
    try:
        yield
    finally:
        if hashes:
            with contextlib.suppress(DpipError):
                allow(())
