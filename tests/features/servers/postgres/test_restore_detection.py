"""How a marker shows that a database has gone back. SQLite stands in for PostgreSQL."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import msgspec
import pytest
from tests.features.guard.guarded_home import EXTRA, OLD, GuardedHome, entry
from tests.features.private.uploads import upload
from tests.lib.stand_ins import raising, recorded_calls

from dpip.archives import RemoteStoreError
from dpip.base.errors import DpipError
from dpip.features.private.packages import PrivatePackages
from dpip.features.servers.postgres import restore_detection
from dpip.features.servers.postgres.markers import Marker, Markers
from dpip.features.servers.postgres.model import Position
from dpip.features.servers.postgres.restore_detection import (
    RestoreDetector,
    is_waiting_since,
    summarize,
)
from dpip.features.team import recovery
from dpip.simple.routing import DEFAULT_SOURCE
from dpip.store.state import owner_log
from dpip.store.state.owner_log import Step


def marker(number: int, **fields: Any) -> Marker:
    return Marker(5000, "ours", number, f"change {number}", rows=10)._replace(**fields)


def position(number: int) -> Position:
    return Position("ours", created=5, change_number=number, change_id=f"change {number}")


class Bucket(Markers):
    def __init__(self) -> None:
        self.contents: dict[Marker, bytes] = {}

    def find(self) -> list[Marker]:
        return list(self.contents)

    def read(self, marker: Marker) -> bytes | None:
        return self.contents.get(marker)

    def write(self, marker: Marker, content: bytes) -> None:
        self.contents[marker] = content

    def delete(self, marker: Marker) -> None:
        del self.contents[marker]


class Server(GuardedHome):
    def __init__(self, home: Path) -> None:
        super().__init__(home)
        self.bucket, self.position = Bucket(), position(2)
        self.detector = RestoreDetector(self.bucket, self.snapshot, self.state.transaction)
        self.state.write(
            "CREATE TABLE dpip_changes AS SELECT 2 AS change_number, 'change 2' AS change_id"
        )
        self.state.write(
            "CREATE TABLE dpip_copied_from AS SELECT 'former' AS database_id, 7 AS change_number"
        )

    @contextlib.contextmanager
    def snapshot(self) -> Iterator[Any]:
        with self.state.transaction() as database:
            yield database, self.position

    def compare_with(
        self, found: Marker, summary: bytes = b'{"issued_at": 9, "routes": {}, "made_public": {}}'
    ) -> recovery.Recovery | None:
        self.bucket.contents = {found: summary}
        assert self.detector.update()
        return recovery.pending(self.state)


@pytest.fixture
def server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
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
        pytest.param(marker(8, database_id="drill", created=6000), False, id="a later database"),
    ],
)
def test_which_markers_prove_a_loss(server: Server, found: Marker, is_loss: bool) -> None:
    pending = server.compare_with(found)
    assert bool(pending and pending.is_waiting) == is_loss
    assert set(server.bucket.find()) == {
        marker(2),
        found if found.database_id == "drill" else marker(2),
    }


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


@pytest.mark.parametrize("found", [marker(3), marker(3, database_id="drill", created=6000)])
def test_lost_names_and_quarantines_come_back_and_the_rest_is_listed(
    server: Server, tmp_path: Path, found: Marker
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
    [(body,)] = server.state.read("SELECT body FROM quarantines")
    assert OLD.sha256 in body
    assert "the rule about oil" in str(pending.to_repeat)
    assert "revoking the token leaked" in str(pending.to_repeat)


def test_each_further_restore_is_noticed(server: Server) -> None:
    for number in (3, 4):
        server.compare_with(marker(number))
    assert [each.subject for each in server.state.logged(Step.RESTORE)] == ["change 3", "change 4"]


def test_the_current_marker_stays_until_the_next_change(server: Server) -> None:
    server.compare_with(marker(2), b"as it was")
    assert server.bucket.contents == {marker(2): b"as it was"}
    server.position = position(3)
    server.compare_with(marker(2))
    assert server.bucket.find() == [marker(3)]


def test_a_thorough_check_counts_the_rows_again(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    server.compare_with(marker(2))
    monkeypatch.setattr(restore_detection, "count_rows", lambda _: 9)
    assert server.detector.update()
    with pytest.raises(DpipError, match="fewer rows"):
        server.detector.update(is_thorough=True)


def test_one_marker_of_several_shows_that_rows_are_missing(server: Server) -> None:
    server.bucket.contents = {marker(1): b"", marker(2, rows=11): b""}
    assert server.detector.knows_of_more_rows(marker(2))


def test_a_bucket_that_is_down_delays_one_change_and_condemns_no_copy(
    server: Server, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(server.bucket, "find", raising(RemoteStoreError("down")))
    with recorded_calls(server.bucket, "find") as searches:
        server.detector.update_unless_down()
        server.detector.update_unless_down()
    assert len(searches) == 1
    assert not server.detector.update()
    assert not server.detector.knows_of_more_rows(marker(2))


def test_a_loss_is_recorded_once_and_only_in_the_database_that_was_compared(server: Server) -> None:
    for compared, lost in ((2, 3), (2, 3), (1, 4)):
        assert server.detector.merge(position(compared), marker(lost), None, is_loss=True)
    assert [each.subject for each in server.state.logged(Step.RESTORE)] == ["change 3"]


def test_only_what_the_database_lacks_is_to_be_repeated(server: Server) -> None:
    server.policy.add(entry("oil", at=1))
    server.state.write("INSERT INTO team_pins VALUES ('kept', 'a', 1, 0, NULL)")
    server.state.write("INSERT INTO team_settings VALUES ('other', '[\"ipfs://a\"]')")
    with server.state.transaction() as database:
        own = summarize(database, 9)
    later = msgspec.structs.replace(
        own, pins=own.pins | {"new (b)": 2}, followed=["ipfs://a"], revoked=["made later too"]
    )
    pending = server.compare_with(marker(3), msgspec.json.encode(later))
    assert pending
    pin, uploads, index = sorted(pending.to_repeat)
    assert "the pin new" in pin
    assert "new uploads" in uploads
    assert "ipfs://a" in index


def test_a_summary_makes_nothing_private_or_quarantined_that_was_not(server: Server) -> None:
    server.state.set_route("wick", DEFAULT_SOURCE)
    server.quarantine(OLD, index=EXTRA)
    server.quarantine(OLD, ended_at=2)
    with server.state.transaction() as database:
        summary = summarize(database, 9)
    assert summary.routes["wick"] == DEFAULT_SOURCE
    [ended] = summary.quarantines
    assert [file.sha256 for file in ended.files] == [OLD.sha256]


def test_the_team_waits_only_for_a_loss_since_it_was_last_resumed(server: Server) -> None:
    server.state.write("UPDATE team_recovery SET resumed_at=5")
    with server.state.transaction() as database:
        assert not is_waiting_since(database, 9)
    server.compare_with(marker(3))
    with server.state.transaction() as database:
        assert is_waiting_since(database, 9)
        assert not is_waiting_since(database, 4)
