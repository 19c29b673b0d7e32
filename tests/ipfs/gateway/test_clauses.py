"""Tests the clauses in `clauses.py` with our gateway, and with a real Kubo to validate them."""

from __future__ import annotations

import functools
import time
from typing import TYPE_CHECKING

import pytest
from tests.ipfs.gateway import fixtures as made
from tests.ipfs.gateway.asking import Reply, ServedContent, over_http
from tests.ipfs.gateway.checking import check
from tests.ipfs.gateway.clauses import EVERY, OURS

from dpip.ipfs.errors import InvalidRecord
from dpip.ipfs.gateway import ContentSource, serve
from dpip.ipfs.ipns.keys import parse_name

if TYPE_CHECKING:
    from tests.ipfs.gateway.clauses import Clause
    from tests.ipfs.kubo.daemon import Kubo

pytestmark = pytest.mark.process


@pytest.fixture(scope="module")
def fixtures() -> made.Fixtures:
    return made.load()


@pytest.fixture(scope="module")
def ours(fixtures: made.Fixtures) -> ServedContent:
    """Our gateway with the fixtures. Invalid IPNS records are rejected when they are added."""
    world = ServedContent(store=fixtures.store)
    for name, raw in fixtures.records.items():
        world.records.put(parse_name(name), raw, time.time_ns())
    for name, raw in fixtures.refused.items():
        with pytest.raises(InvalidRecord):
            world.records.put(parse_name(name), raw, time.time_ns())
    world.app = functools.partial(serve, ContentSource(world.store, world.records))
    return world


@pytest.mark.parametrize("clause", OURS, ids=str)
def test_own_gateway(fixtures: made.Fixtures, ours: ServedContent, clause: Clause) -> None:
    def ask(method: str, path: str, headers: dict[str, str]) -> Reply:
        return ours.send(path, headers, method)

    check(fixtures, clause, ask)


@pytest.fixture(scope="module")
def theirs(fixtures: made.Fixtures, kubo: Kubo) -> Kubo:
    for data in fixtures.cars:
        kubo.rpc("dag/import", body=data, pin_roots=False)
    for name, raw in fixtures.records.items():
        kubo.rpc("name/put", name, body=raw, allow_offline=True, force=True)
    return kubo


@pytest.mark.full
@pytest.mark.parametrize("clause", EVERY, ids=str)
def test_kubo(fixtures: made.Fixtures, theirs: Kubo, clause: Clause) -> None:
    check(fixtures, clause, functools.partial(over_http, theirs.gateway))
