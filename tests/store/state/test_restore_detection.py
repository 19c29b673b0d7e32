"""How a marker shows that a database has gone back. SQLite stands in for PostgreSQL."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest
from tests.features.guard.guarded_home import OLD, GuardedHome, entry
from tests.features.private.test_packages import upload

from dpip.base.errors import DpipError
from dpip.features.private.packages import PrivatePackages
from dpip.features.team import recovery
from dpip.store.state import owner_log
from dpip.store.state.owner_log import Step
from dpip.store.state.postgres import restore_detection
from dpip.store.state.postgres.markers import Marker
from dpip.store.state.postgres.restore_detection import RestoreDetector, summarize


def marker(number: int, **fields: Any) -> Mock:
    usual = {
        "change_number": number,
        "change_id": f"change {number}",
        "database_id": "ours",
        "created": 5,
        "rows": 10,
    }
    return Mock(Marker, **usual | fields)


class Server(GuardedHome):
    def __init__(self, home: Path) -> None:
        super().__init__(home)
        self.bucket = Mock()
        self.state.write(
            "CREATE TABLE dpip_changes AS SELECT 2 AS change_number, 'change 2' AS change_id"
        )
        self.state.write(
            "CREATE TABLE dpip_copied_from AS SELECT 'former' AS database_id, 7 AS change_number"
        )

    def compare_with(
        self, found: Mock, summary: bytes = b'{"issued_at": 9, "routes": {}, "made_public": {}}'
    ) -> recovery.Recovery | None:
        @contextlib.contextmanager
        def snapshot() -> Iterator[Any]:
            with self.state.transaction() as database:
                yield database, marker(2)

        self.bucket.configure_mock(find=Mock(side_effect=[[found]] * 2), read=lambda _: summary)
        assert RestoreDetector(self.bucket, snapshot, self.state.transaction).update()
        return recovery.pending(self.state)


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    monkeypatch.setattr(Marker, "of", lambda position, _: position)
    monkeypatch.setattr(restore_detection, "count_rows", lambda _: 10)
    with Server(tmp_path / "restored") as server:
        yield server


@pytest.mark.parametrize(
    ("found", "is_loss"),
    [
        pytest.param(marker(2), False, id="the same change"),
        pytest.param(marker(3, rows=11), True, id="a later change"),
        pytest.param(marker(2, change_id="other"), True, id="another history"),
        pytest.param(marker(7, database_id="former"), False, id="copied"),
        pytest.param(marker(8, database_id="former"), True, id="after the copy"),
        pytest.param(marker(1, database_id="unknown"), True, id="an earlier database"),
        pytest.param(marker(8, database_id="drill", created=6), False, id="a later database"),
    ],
)
def test_which_markers_prove_a_loss(server: Server, found: Mock, is_loss: bool) -> None:
    pending = server.compare_with(found)
    assert bool(pending and pending.is_waiting) == is_loss
    assert server.bucket.write.called
    assert server.bucket.delete.called == (found.database_id != "drill")


def test_a_database_that_lacks_rows_is_refused(server: Server) -> None:
    with pytest.raises(DpipError, match="fewer rows"):
        server.compare_with(marker(2, rows=11))


@pytest.mark.parametrize(
    "summary", [b"{", b'{"issued_at": 9, "routes": {}, "made_public": {"?": 1}}']
)
def test_a_damaged_marker_still_stops_the_server(server: Server, summary: bytes) -> None:
    pending = server.compare_with(marker(3), summary)
    assert pending
    assert "is damaged" in pending.to_repeat[0]


@pytest.mark.parametrize("found", [marker(3), marker(3, database_id="drill", created=6)])
def test_lost_names_and_quarantines_come_back_and_the_rest_is_listed(
    server: Server, tmp_path: Path, found: Mock
) -> None:
    token, _ = PrivatePackages(server.state).add_token("leaked", None, "")
    with GuardedHome(tmp_path / "lost") as lost:
        PrivatePackages(lost.state).add_file(upload(), "")
        PrivatePackages(lost.state).delete([upload().distribution.filename], "me")
        lost.state.set_route("wick", "https://secret@index.example/")
        lost.quarantine(OLD)
        lost.policy.add(entry("oil"))
        with lost.state.transaction() as database:
            owner_log.add(database, Step.REVOKE, token.id, "me")
            summary = msgspec.json.encode(summarize(database, 9))
    assert b"secret" not in summary
    pending = server.compare_with(found, summary)
    assert pending
    assert pending.taken_back == [
        "the private name tool",
        "the private name wick",
        "the quarantine of lamp",
    ]
    assert "the rule about oil" in str(pending.to_repeat)
    assert "revoking the token leaked" in str(pending.to_repeat)


def test_each_further_restore_is_noticed(server: Server) -> None:
    for number in (3, 4):
        server.compare_with(marker(number))
    assert [each.subject for each in server.state.logged(Step.RESTORE)] == ["change 3", "change 4"]
