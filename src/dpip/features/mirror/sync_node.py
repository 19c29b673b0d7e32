"""The node that downloads for `dpip mirror sync`. It must have the index that the command means."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.cache.upstream_index import NodeUpstream, is_of_one_command, is_upstream, lacks_connection
from dpip.client.node import on_demand, users
from dpip.features.team.status import ensure_current
from dpip.ipc.admin import NODE_UPSTREAM, Admin
from dpip.ipc.process import read_record

if TYPE_CHECKING:
    from collections.abc import Iterator

    from dpip.ipc.process import RunningNode
    from dpip.settings import Settings


@contextlib.contextmanager
def node_for_sync(settings: Settings) -> Iterator[Admin]:
    """Yield the node of a home, starting it if necessary.

    A node that is started here is stopped afterwards, unless another command is using it: a mirror
    is often synced by cron, or just before `dpip node run`. Raises UsageError if dpip or the node
    is offline, SettingsDiffer, and the errors of `ensure_current`.
    """
    if settings.offline:
        hint = "run `dpip config unset offline`, or set DPIP_OFFLINE=false for this command"
        raise UsageError("a mirror cannot be synced offline", hint=hint)
    home = settings.home
    was_running = read_record(home) is not None
    with users.unregistering(home) if was_running else on_demand.stopping_if_unused(home):
        link = ensure_current(settings)
        upstream, node = link.admin.get(NODE_UPSTREAM), link.node
        if upstream["offline"]:
            raise UsageError(
                "a mirror cannot be synced while its node is offline",
                hint="run `dpip node stop`, sync, and start the node again",
            )
        if not _has_same_index(settings, node, upstream):
            if not node.is_automatic:
                # The user has started it, so its settings are not ours to change.
                raise on_demand.SettingsDiffer(
                    f"the node's upstream is {upstream['url']}, but this"
                    " command has another index, credentials or connection",
                    hint="run `dpip node stop`, and sync again",
                )
            # A node that has started by itself ignores variables such as PIP_INDEX_URL.
            with on_demand.node_with_full_environ(settings) as node:
                yield Admin(home, node)
        else:
            yield link.admin


def _has_same_index(settings: Settings, node: RunningNode, upstream: NodeUpstream) -> bool:
    """Return whether a node would mirror the index that this command means."""
    if settings.index_url:
        if upstream["index_url"] != settings.index_url:
            return False
        # PIP_PROXY, for example, does not reach a node that has started by itself.
        return not node.is_automatic or not lacks_connection(upstream, upstream["url"])
    if not node.is_automatic and not is_of_one_command(settings.url):
        # The user has started the node with its upstream, and this command names no other.
        return True
    is_same = is_upstream(settings, node.url, upstream)
    return is_same and not lacks_connection(upstream, upstream["url"])
