"""A short run of the fuzzer for the HTTP server."""

from __future__ import annotations

import asyncio
import time

from tests.node.http.fuzz import Fuzzer, finds


def test_fuzzed_requests() -> None:
    async def main() -> None:
        assert [find async for find in finds(Fuzzer(20261217), time.monotonic() + 30, 500)] == []

    asyncio.run(main())
