from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
from tests.features.peers.transfer.local import LocalNetwork, Run


@pytest.fixture
def run(tmp_path: Path) -> Run:

    async def within(scenario: Callable[[LocalNetwork], Awaitable[None]]) -> None:
        async with LocalNetwork(tmp_path) as local:
            await scenario(local)

    return lambda scenario: asyncio.run(within(scenario))
