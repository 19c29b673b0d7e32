"""The homes of secondaries in a shared home."""

from __future__ import annotations

from pathlib import Path

from dpip.home import Home
from dpip.store.databases import Databases


def secondary_of(primary: Path, name: str) -> Path:
    local = Home(primary.with_name(name))
    local.root.mkdir()
    local.shared_link.symlink_to(primary)
    local.changes.mkdir(exist_ok=True)
    return local.root


def routes(home: Path) -> dict[str, str]:
    with Databases(home) as databases:
        return databases.state.routing_table()
