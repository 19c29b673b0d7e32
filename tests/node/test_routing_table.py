from __future__ import annotations

import sqlite3
import time
from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

import pytest

from dpip.mirror.catalog.catalog import Catalog
from dpip.node import routes
from dpip.node.routes import RoutesUnreadable, RoutingTable
from dpip.simple.routing import Routes


@pytest.fixture(autouse=True)
def _always(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(routes, "LOOK_INTERVAL", 0.0)
    monkeypatch.setattr(routes, "MAX_TIME_SHARE", float("inf"))


def route_elsewhere(path: Path, name: str) -> None:
    """Route a name to private as another process does."""
    with closing(Catalog(path)) as catalog:
        catalog.put_route(name, "private").result()


def test_a_route_from_another_process_applies_at_once(tmp_path: Path) -> None:
    with closing(Catalog(tmp_path / "catalog.sqlite3")) as catalog:
        table = RoutingTable(catalog, Routes.from_patterns)
        assert table().source_of("tool") == "upstream"
        route_elsewhere(catalog.path, "tool")
        assert table().source_of("tool") == "private"
        table.close()


def test_routes_are_only_rebuilt_when_rows_change(tmp_path: Path) -> None:
    used: list[Mapping[str, str]] = []

    def use(rows: Mapping[str, str]) -> Routes:
        used.append(rows)
        return Routes.from_patterns(rows)

    with closing(Catalog(tmp_path / "catalog.sqlite3")) as catalog:
        table = RoutingTable(catalog, use)
        for _ in range(3):
            table()
        catalog.put_metadata("0" * 64, b"something else").result()
        table()
        assert len(used) == 1
        table.changed()
        table()
        assert len(used) == 2
        table.close()


def test_a_catalog_that_was_replaced_under_a_running_node(tmp_path: Path) -> None:
    path = tmp_path / "catalog.sqlite3"
    with closing(Catalog(path)) as catalog:
        table = RoutingTable(catalog, Routes.from_patterns)
        table()
        path.write_bytes(b"no database" * 1000)
        route_elsewhere(path, "tool")
        assert table().source_of("tool") == "private"
        table.close()


def test_without_routes_no_name_is_public(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    broken = False

    def use(rows: Mapping[str, str]) -> Routes:
        if broken:
            raise sqlite3.OperationalError("disk I/O error")
        return Routes.from_patterns(rows)

    with closing(Catalog(tmp_path / "catalog.sqlite3")) as catalog:
        table = RoutingTable(catalog, use)
        table()
        broken = True
        # A row of another process may be missing: the table is good for a moment only.
        route_elsewhere(catalog.path, "tool")
        assert table().source_of("other") == "upstream"
        now = time.monotonic()
        monkeypatch.setattr(time, "monotonic", lambda: now + 2.1)
        with pytest.raises(RoutesUnreadable, match="disk I/O"):
            table()
        broken = False
        assert table().source_of("tool") == "private"
        # This process knows of a name that is missing: not a moment.
        broken = True
        table.changed()
        with pytest.raises(RoutesUnreadable):
            table()
        table.close()
