"""What the feature adds to a node. Without `database_url`, that is little, and needs no psycopg."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.features.servers.forgotten_database import ForgottenDatabase
from dpip.features.servers.shared_members import SharedMembers
from dpip.features.servers.team_downloads import TeamDownloads
from dpip.ipc.admin import SERVERS
from dpip.store.team_config import change_followed_indexes, set_team_setting

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.base.handlers.responses import Handler
    from dpip.features.servers import driver
    from dpip.features.servers.bucket_pages import BucketPages
    from dpip.node.core import NodeCore
    from dpip.node.foundation import Foundation
    from dpip.node.index.index import Index
    from dpip.node.interfaces.service import Service
    from dpip.store.archives.content_store import UploadsDriver
    from dpip.store.state.shared_database import Driver

    # The store imports the driver by its name, so only here can mypy check it.
    _CHECKED: tuple[Driver, UploadsDriver] = driver, driver


def open_bucket_pages(foundation: Foundation, index: Index) -> BucketPages | None:
    """Return the page entries in the team's bucket; None unless this is one of several servers."""
    if foundation.stored.state.database is None:
        return None
    from dpip.features.servers.bucket_pages import BucketPages  # noqa: PLC0415 - obstore is optional

    return BucketPages(foundation.settings, foundation.stored, index)


class ServersFeature:
    """The parts that `compose.py` gives to the node and to other features. Raises WrongDatabase.

    `bucket_pages` is the result of `open_bucket_pages`.
    """

    def __init__(self, core: NodeCore, bucket_pages: BucketPages | None) -> None:
        # Any node with a bucket may be a server that was started without the team's database.
        forgotten = ForgottenDatabase(core.settings)
        core.problems.include(forgotten.problem)
        core.problems.add_bucket_check(forgotten.check)
        self.before_packages = [forgotten.refuse_packages]
        self.admin_handlers = [
            SERVERS.handled_by(lambda: asyncio.to_thread(core.stored.state.listed_servers)),
            core.changes.operation(set_team_setting),
            core.changes.operation(change_followed_indexes),
        ]
        self.services: list[Service] = []
        self.middleware: list[Callable[[Handler], Handler]] = []
        self.members: SharedMembers | None = None
        self.downloads: TeamDownloads | None = None
        if bucket_pages is not None:
            from dpip.features.servers.server import ServerInTeam  # noqa: PLC0415 - psycopg is optional

            server = ServerInTeam(core, bucket_pages)
            self.services.append(server)
            self.middleware.append(server.follower.around)
            self.members = SharedMembers(core.stored, core.stop)
            self.downloads = TeamDownloads(core.stored)
