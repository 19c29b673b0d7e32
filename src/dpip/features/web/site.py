"""The parts of the node that the web page shows."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable

    from starlette.requests import Request

    from dpip.cache.files.traffic import Traffic
    from dpip.features.guard.service import GuardService
    from dpip.features.peers.service import PeersService
    from dpip.features.team.service import TeamService
    from dpip.features.web.visitors import Visitor
    from dpip.node.index import Index
    from dpip.node.maintenance.schedule import StoreMaintenance
    from dpip.node.readiness import Readiness
    from dpip.node.relay.default_indexes import DefaultIndexes
    from dpip.settings import Settings
    from dpip.store.stores import Stores


@dataclass(slots=True)
class WebSite:
    """The data sources of the web page."""

    settings: Settings
    stored: Stores
    index: Index
    readiness: Readiness
    guard: GuardService
    traffic: Traffic
    peers: PeersService
    team: TeamService
    identify: Callable[[Request], Visitor]
    maintenance: StoreMaintenance
    defaults: DefaultIndexes
