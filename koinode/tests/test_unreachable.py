"""A node that cannot be reached is named in the log and listed, and forgotten after a long time."""

from __future__ import annotations

import logging
from typing import TYPE_CHECKING

from koinode import RID, Bundle, RIDType
from koinode.network.delivery import MAX_ABSENCE
from koinode.testing import Ring

if TYPE_CHECKING:
    from pathlib import Path

    import pytest

NOTE = RIDType.from_string("orn:test.note")


def write(ring: Ring, number: int) -> None:
    note = Bundle.generate(RID.from_string(f"orn:test.note:{number}"), {}, now=ring.clock())
    ring[0].processor.handle(bundle=note)
    ring.step()
    ring.advance(0)


def test_unreachable_node_is_logged_once(tmp_path: Path, caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level(logging.INFO)
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        away = str(ring[1].identity.rid)
        ring.kill(1)
        since = ring.clock().replace(microsecond=0)
        for number in range(3):
            write(ring, number)
            ring.advance(100.0)
        lines = [one for one in caplog.messages if "cannot deliver" in one and away in one]
        assert len(lines) == 1
        assert ring[0].network.unreachable == {away: (since, 3)}
        ring.restart(1)
        ring.advance(100.0)
        ring.settle()
        assert ring[0].network.unreachable == {}
        assert f"{away} can be reached again" in caplog.messages
        assert ring[1].cache.exists(RID.from_string("orn:test.note:2"))


def test_node_is_forgotten_after_a_long_absence(tmp_path: Path) -> None:
    with Ring(2, tmp_path, rid_types=[NOTE]) as ring:
        away = ring[1].identity.rid
        ring.kill(1)
        write(ring, 1)
        ring.advance(1.0)
        ring.advance(MAX_ABSENCE.total_seconds() / 2)
        ring.kill(0)
        ring.restart(0)  # the time before a restart counts
        ring.step()
        assert ring[0].network.unreachable
        ring.advance(MAX_ABSENCE.total_seconds())
        ring.step()
        assert ring[0].network.unreachable == {}
        left = ring[0].network.outbox.batch(away)
        assert left is None or b'"rid":"orn:test.note' not in b"".join(left.events)
        assert not ring[0].cache.exists(away)
