"""What the guard does before and after a package tool runs through the node.

The node cannot withhold what a tool never asks it for, and tools have caches of their own. So uv's
is cleaned beforehand, and the environment is searched for blocked releases afterwards.

This is imported before each install, so what only a home with rules needs is imported later.
"""

from __future__ import annotations

import contextlib
import os
import sys
import time
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import DpipError
from dpip.base.system.programs import find_program
from dpip.client import control
from dpip.client.command_files import hashes_in_locks, option_values
from dpip.client.ipc.admin import Admin
from dpip.client.tool_settings import may_start_uv
from dpip.features.guard import environments

if TYPE_CHECKING:
    from collections.abc import Iterable, Iterator, Mapping, Sequence

    from dpip.cli.additions import ToolRun
    from dpip.client.node_link import NodeLink
    from dpip.settings import Settings


@contextlib.contextmanager
def guarded_run(run: ToolRun) -> Iterator[None]:
    """Apply the rules around the run of a tool. Raises UvCacheNotCleaned and PackageBlocked."""
    if run.direct_indexes:
        _warn_unguarded(run.settings, sorted(run.direct_indexes))
    if run.has_rules:
        _clean_uv_cache(run.command, run.settings.home, run.link, has_routes=run.has_routes)
    with _watched(run.command, run.settings, run.link):
        yield


def _warn_unguarded(loaded: Settings, urls: Sequence[str]) -> None:
    """Warn that tools reach these indexes directly, if the home has a cooldown or blocks."""
    from dpip.features.guard.in_force import is_guarded  # noqa: PLC0415 - rarely needed

    if is_guarded(loaded):
        sys.stderr.write(
            f"dpip: warning: cooldown and blocks do not apply to {', '.join(urls)}:"
            " cache_extra_indexes is off\n"
        )


def _clean_uv_cache(
    command: Sequence[str], home: Path, link: NodeLink, *, has_routes: bool
) -> None:
    """Remove blocked releases, and public pages of private names, if the command may start uv."""
    from dpip.features.guard.uv_cache import UvCache  # noqa: PLC0415 - rarely needed
    from dpip.simple.routing import DEFAULT_SOURCE  # noqa: PLC0415 - rarely needed
    from dpip.store.routing_table import routes_at  # noqa: PLC0415 - rarely needed

    program = Path(command[0])
    uv = find_program(program.with_stem("uv") if program.stem in {"uv", "uvx"} else "uv")
    if uv is None or not may_start_uv(command):
        return
    admin, names = Admin(home, link.node), set[str]()
    with contextlib.suppress(OSError):
        has_blocks = admin.get("has_blocks")
        if not has_routes and not has_blocks:
            return
        cache = UvCache(
            uv, [f"--cache-dir={each}" for each in option_values(command, "--cache-dir")][:1]
        )
        if has_routes:
            routes = routes_at(home)
            names |= cache.public_pages(lambda name: routes.source_of(name) != DEFAULT_SOURCE)
        if has_blocks:
            names.update(admin.post("blocked_among", releases=sorted(cache.releases())))
        cache.remove(names)


def _described(warnings: Sequence[Mapping[str, str]]) -> Iterator[str]:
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
def _watched(command: Sequence[str], loaded: Settings, link: NodeLink) -> Iterator[None]:
    """Let a command have its locked files in spite of a cooldown, and print the node's warnings.

    Raises PackageBlocked if the command has installed a blocked release without the node.
    """

    home = loaded.home
    since, blocked, pid = time.time(), None, os.getpid()

    def allow(locked: Iterable[str]) -> None:
        control.admin(home).post("set_locked_hashes", pid=pid, hashes=list(locked))

    may_have_cooldown = loaded.cooldown or loaded.team
    if hashes := may_have_cooldown and hashes_in_locks(command, Path.cwd(), os.environ):
        link.on_restart = partial(allow, hashes)
        allow(hashes)
    try:
        yield
    finally:
        if hashes:
            with contextlib.suppress(DpipError):
                allow(())
    used = environments.used_environments(command, os.environ)
    folders = environments.remember_environments(home, used)
    with contextlib.suppress(DpipError):
        # The node may have been restarted.
        admin = control.admin(home)
        found = admin.get("warnings", since=since)
        sys.stderr.writelines(f"dpip: warning: {line}\n" for line in _described(found["warnings"]))
        # A node of an older release sends none.
        for alarm in found.get("alarms", ()):
            sys.stderr.write(f"dpip: alarm: {alarm['message']}; {alarm['hint']}\n")
        # Tools also install from their own caches, without asking the node.
        for folder in sorted(folders) if found["has_rules"] else ():
            for notice in admin.get("blocked_in", folder=folder):
                sys.stderr.write(f"dpip: warning: installed in {folder}: {notice['message']}\n")
                is_new = notice["project"] in environments.installed_since(folder, since)
                if is_new and not notice["filename"]:
                    blocked = notice["project"]
    if blocked:
        from dpip.features.guard.rules import PackageBlocked  # noqa: PLC0415 - rarely needed

        raise PackageBlocked(
            f"a blocked release of {blocked} was installed, probably from the tool's own cache",
            hint=f"uninstall it and clear that cache, as with `uv cache clean {blocked}`",
        )
