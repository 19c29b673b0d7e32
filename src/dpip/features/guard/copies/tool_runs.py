"""Enforces the user's rules, such as blocks and the cooldown, around one run of pip or uv.

The node withholds forbidden releases, but a tool that finds a package in its own cache never asks
the node. So if the user has rules, `guarded_run` does three more things:

- Before the run, it deletes forbidden packages from the user's own caches of uv, and keeps uv
  out of a project's cache (`checked_run.py`).
- It gives pip an empty cache if pip's own may have a blocked file (`pip_cache.py`).
- After the run, it has the node check all that the tool has installed (`checked_run.py`).

A home may get its first rule while the tool runs. The last step is then taken all the same.

This module is imported before each install, so it imports those two only if there are rules.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from functools import partial
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.client.command.locked_hashes import hashes_in_files
from dpip.client.command.uv_caches import caches_of_command, remember_caches
from dpip.client.run.without_node import refuse_unchecked_result
from dpip.features.guard.copies import environments
from dpip.ipc.admin import AdminCommand, AdminQuery, RepeatableCommand
from dpip.store.state.rules_in_force import RulesInForce

if TYPE_CHECKING:
    from collections.abc import Callable, Collection, Iterable, Iterator, Sequence

    from dpip.client.node.link import NodeLink
    from dpip.client.run.tool_additions import ToolRun
    from dpip.features.guard.answers import InstallWarnings, NoticeJson
    from dpip.settings import Settings

# Operations of the admin API, by which dpip's commands talk to the node.
WARNINGS: AdminQuery[InstallWarnings] = AdminQuery("warnings")
NOTE_INSTALLS: AdminCommand[None] = RepeatableCommand("note_installs")
SET_LOCKED_HASHES: AdminCommand[None] = RepeatableCommand("set_locked_hashes")


@contextlib.contextmanager
def guarded_run(run: ToolRun) -> Iterator[None]:
    """Apply the rules around the run of a tool. Raises UvCacheNotCleaned and PackageBlocked."""
    if run.direct_indexes:
        _warn_unguarded(run.settings, sorted(run.direct_indexes))
    command, home, started_at = run.command.argv, run.settings.home, time.time()
    caches = caches_of_command(run.command)
    admin, checked = run.link.admin, None
    with contextlib.ExitStack() as stack:
        if run.has_rules:
            from dpip.features.guard.copies import checked_run, pip_cache  # noqa: PLC0415 - rarely needed

            checked_run.keep_uv_in_own_caches(run)
            checked = checked_run.CheckedRun(run.command, caches)
            checked.prepare(admin)
            stack.enter_context(pip_cache.empty_cache_if_blocked(run, admin))
        read_hashes = partial(hashes_in_files, run.command)
        stack.enter_context(allowing_locked_files(run.link, run.settings, read_hashes))
        yield
    # Caches and environments are recorded even without rules. If the user adds a block later, the
    # node can then clean the caches before uv runs again, perhaps without dpip.
    remember_caches(home, [cache for cache in caches if os.path.isdir(cache)])  # noqa: PTH112
    used = environments.used_environments(command, os.environ)
    folders = environments.remember_environments(home, used)
    if run.report.archives:
        # Without this, `dpip rules who-has` counts the downloads until somebody dismisses them.
        installs = environments.installs_of(run.report.archives, folders, started_at)
        with contextlib.suppress(DpipError):
            command_id = str(os.getpid())
            admin.post(NOTE_INSTALLS, command=command_id, started_at=started_at, installs=installs)
    try:
        answer = admin.get(WARNINGS, since=started_at)
        warned = _print_warnings(answer)
        if answer["has_rules"] and not checked:
            from dpip.features.guard.copies.checked_run import CheckedRun  # noqa: PLC0415 - rarely needed

            checked = CheckedRun(run.command, caches)
        sent = run.report.archives
        block_error = None
        if checked:
            block_error = checked.judge_result(admin, home, sorted(folders), warned, sent)
    except DpipError as error:
        if run.has_rules:
            # The node has applied them to all that it sent, so the command need not fail.
            sys.stderr.write(
                f"dpip: warning: the result was not checked against your rules: {error.message}\n"
            )
        else:
            refuse_unchecked_result(_rules_of_home(run.settings))
        return
    if block_error:
        raise block_error


def _rules_of_home(settings: Settings) -> RulesInForce:
    from dpip.features.guard.policy.in_force import rules_in_force  # noqa: PLC0415 - rarely needed

    return rules_in_force(settings)


def _warn_unguarded(settings: Settings, urls: Sequence[str]) -> None:
    """Warn that the cooldown and blocks, if any, miss the indexes that a tool reaches directly."""
    if RulesInForce.WITHHELD_RELEASES in _rules_of_home(settings):
        sys.stderr.write(
            f"dpip: warning: cooldown and blocks do not apply to {', '.join(urls)}:"
            " cache_extra_indexes is off\n"
        )


def _print_warnings(answer: InstallWarnings) -> set[str]:
    """Print the node's warnings about the files that it has served; return their projects."""
    sys.stderr.writelines(f"dpip: warning: {line}\n" for line in _warning_lines(answer["warnings"]))
    for line in answer["feeds"]:
        sys.stderr.write(f"dpip: warning: {line}\n")
    for alarm in answer["alarms"]:
        sys.stderr.write(f"dpip: alarm: {alarm['message']}; {alarm['hint']}\n")
    return {warning["project"] for warning in answer["warnings"]}


def _warning_lines(warnings: Sequence[NoticeJson]) -> Iterator[str]:
    """Yield the lines for the node's warnings about the files that it has served."""
    of_unknown_age = [notice for notice in warnings if notice["kind"] == "age-unknown"]
    vanished = [notice for notice in warnings if notice["kind"] == "vanished"]
    # Any other warning is about a file that was served in spite of a rule, as a locked file is.
    others = [notice for notice in warnings if notice["kind"] not in {"age-unknown", "vanished"}]
    for message in dict.fromkeys(notice["message"] for notice in others):
        yield f"a locked file was served, but {message}"
    if names := ", ".join(dict.fromkeys(notice["filename"] for notice in vanished)):
        yield (
            f"the index has deleted or replaced {names}, so a kept copy was served;"
            " files are sometimes deleted because they are malware"
        )
    if names := ", ".join(dict.fromkeys(notice["project"] for notice in of_unknown_age)):
        yield f"age unknown, so the cooldown did not apply: {names}; the index has no upload times"


def may_have_cooldown(settings: Settings) -> bool:
    """Return whether a node has a cooldown, or a team's server or database may have set one."""
    return bool(settings.cooldown or settings.team or settings.database_url)


@contextlib.contextmanager
def allowing_locked_files(
    link: NodeLink, settings: Settings, read_hashes: Callable[[], Collection[str]]
) -> Iterator[None]:
    """Exempt the files whose hashes a command has locked from the cooldown, while it runs."""

    def allow(locked: Iterable[str]) -> None:
        link.admin.post(SET_LOCKED_HASHES, pid=os.getpid(), hashes=list(locked))

    hashes = read_hashes() if may_have_cooldown(settings) else None
    if hashes:
        # A node that is restarted during the run has forgotten the hashes, and is told again.
        link.on_restart = partial(allow, hashes)
        allow(hashes)
    try:
        yield
    finally:
        if hashes:
            # An empty list ends the exemption.
            link.on_restart = lambda: None
            with contextlib.suppress(DpipError):
                allow(())
