"""The routing table of a running node."""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import closing
from pathlib import Path

import pytest

from dpip.simple.routing import Routes
from dpip.store.state.routing_table import RoutesUnreadable, RoutingTable
from dpip.store.state.state import State


def test_without_routes_no_name_is_public(tmp_path: Path) -> None:
    broken = False

    def use(rows: Mapping[str, str]) -> Routes:
        if broken:
            raise OSError("too many open files")
        return Routes.from_patterns(rows)

    with closing(State(tmp_path)) as state:
        table = RoutingTable(state, use)
        assert table().source_of("tool") == "upstream"
        state.set_route("tool", "private")
        broken = True
        table.reload()
        with pytest.raises(RoutesUnreadable, match="too many open files"):
            table()
        broken = False
        assert table().source_of("tool") == "private"
