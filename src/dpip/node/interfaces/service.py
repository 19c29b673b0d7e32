"""The part of a feature that runs in a node: its tasks, what it reports, and its end."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from prometheus_client import Metric

    from dpip.ipc.answers import ServiceHealth


class Service:
    """Does nothing. A feature overrides what it needs."""

    def prepare(self, url: str) -> None:
        """Do what needs the node's address, before it says that it is ready. An error stops it."""

    def start(self, url: str) -> None:
        """Start the background tasks, once the node answers at `url`."""

    async def reload(self) -> None:
        """Apply what a command has changed in the home while no node seemed to run."""

    def health(self, *, for_owner: bool) -> ServiceHealth:
        """Return more keys for `/healthz`."""
        return {}

    async def metrics(self) -> list[Metric]:
        """Return more metrics. They must have no project names, because everybody can read them."""
        return []

    async def aclose(self) -> None:
        """Close connections and files. The tasks, requests and downloads have ended before."""
