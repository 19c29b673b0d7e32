"""`dpip private extend`: list uploads beside the files of a public project, or undo that."""

from __future__ import annotations

import asyncio
import sys
from contextlib import aclosing
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.cache.configured import ConfiguredIndex
from dpip.cli.streams import print_summary
from dpip.client.node import changes
from dpip.client.node.on_demand import restart_if_outdated
from dpip.features.private.answers import UPSTREAM_HAS
from dpip.features.private.changes import extend_project, own_name, undo_extension
from dpip.features.private.public_names import has_project
from dpip.ipc.admin import Admin
from dpip.simple.routing import PRIVATE
from dpip.store.databases import Databases

if TYPE_CHECKING:
    import argparse

    from dpip.settings import Settings


def run(config: Settings, args: argparse.Namespace) -> int:
    """Run the command; returns the exit code. Raises UsageError."""
    with Databases(config.home) as databases:
        routes = databases.routes()
    name = own_name(routes, args.project)
    user = changes.user_name()
    if args.undo:
        page = changes.change(config.home, undo_extension, project=name, user=user)
        result = "is private" if page == name else "comes from upstream alone"
        print_summary(f"Undid the extension of {name}: it {result} again")
        return 0
    # A repeated command needs no upstream.
    if is_new := not routes.extends(name):
        require_at_upstream(config, name)
    if not changes.change(config.home, extend_project, project=name, user=user, is_checked=is_new):
        sys.stderr.write(f"Nothing has changed: {name} is already extended\n")
        return 0
    print_summary(f"Extended {name}: it comes from upstream, and readers also get its uploads")
    if routes.source_of(name) == PRIVATE:
        sys.stderr.write(
            f"warning: {name} is no longer private, and upstream's files win over yours\n"
            f"hint: if that is a stranger's project, run `dpip private extend --undo {name}`\n"
        )
    return 0


def require_at_upstream(config: Settings, name: str) -> None:
    """Raise UsageError unless upstream is known to have a project of a normalized name."""
    restart_if_outdated(config.home)
    if (admin := Admin.find(config.home)) is not None:
        # The node may have been started with another upstream than that of the settings.
        reports = list(admin.stream(UPSTREAM_HAS, name=name))
        exists = reports[0]["exists"] if reports else None
    else:
        exists = asyncio.run(_ask_upstream(config, name))
    if exists is None:
        raise UsageError(
            f"cannot check that upstream has {name}: its list of projects is not available",
            hint="try again when upstream can be reached; if it has no such list, first make the"
            " name public with `dpip private give-back`",
        )
    if not exists:
        raise UsageError(
            f"upstream has no project {name}, so anybody could register the name and replace your"
            " files",
            hint="only a public project can be extended; upload your own without this step",
        )


async def _ask_upstream(config: Settings, name: str) -> bool | None:
    with Databases(config.home) as databases:
        async with aclosing(ConfiguredIndex(config, offline=config.offline)) as upstream:
            return await has_project(upstream, databases, name)
