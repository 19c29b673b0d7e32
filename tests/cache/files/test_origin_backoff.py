"""Failures with made-up hashes do not count against the right one."""

from __future__ import annotations

import asyncio

import pytest

from dpip.cache.files.origin_backoff import OriginBackoff
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.url_contents import record_at

RIGHT, MADE_UP = "a" * 64, "0" * 64


@pytest.mark.parametrize("sent", [(RIGHT, RIGHT), (RIGHT, ""), ("", "")])
def test_only_the_made_up_hash_is_refused(sent: tuple[str, str]) -> None:
    """A download has no hash if it has failed early, which a peer can bring about."""
    right, made_up = (
        record_at("https://host.example/lamp-1.0.tar.gz", "lamp", "lamp-1.0.tar.gz", sha256)
        for sha256 in (RIGHT, MADE_UP)
    )
    backoff = OriginBackoff(lambda: 1.0)
    for sha256 in sent:
        backoff.note_invalid(made_up, UpstreamInvalid("hash mismatch"), sha256)

    async def story() -> None:
        async with backoff.turn(made_up) as refusal:
            assert refusal is not None
            async with backoff.turn(right) as second:
                assert second is None

    asyncio.run(story())
