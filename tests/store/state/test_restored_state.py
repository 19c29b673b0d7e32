"""What keeps names private while the state is older than the rest of a home, or is missing."""

from __future__ import annotations

import asyncio
import io
from contextlib import closing
from pathlib import Path

import pytest
from tests.features.guard.guarded_home import EXTRA, GuardedHome
from tests.lib.stand_ins import returning
from tests.lib.wheels import wheel
from tests.store.homes import ACME, add_uploads

from dpip.archives import StoredArchive
from dpip.features.private.recovery import recover, reserve_unlisted_names
from dpip.features.servers.forgotten_database import ForgottenDatabase
from dpip.features.servers.postgres import watermarks
from dpip.features.servers.team_bucket import TeamBucket
from dpip.home import Home
from dpip.settings import Settings
from dpip.simple.routing import DEFAULT_SOURCE, PRIVATE
from dpip.store.archives.content_store import open_uploads
from dpip.store.archives.uploads import UploadStore
from dpip.store.state.notes import Note, Notes
from dpip.store.state.routing_table import routes_at
from dpip.store.state.shared_database import WrongDatabase
from dpip.store.state.state import State, StateLost


@pytest.mark.parametrize(
    ("route", "is_upload_later", "source"),
    [
        (DEFAULT_SOURCE, True, PRIVATE),
        (DEFAULT_SOURCE, False, DEFAULT_SOURCE),
        (EXTRA, True, EXTRA),
    ],
)
def test_an_unlisted_upload_reserves_its_name_unless_the_owner_has_decided_since(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, route: str, is_upload_later: bool, source: str
) -> None:
    files = [
        StoredArchive(
            ACME.sha256, name, 1, modified=2**40 if is_upload_later else 1, open=io.BytesIO
        )
        for name in (ACME.filename, "notes")
    ]
    monkeypatch.setattr(UploadStore, "unlisted", returning(files))
    with closing(State(tmp_path)) as state:
        state.set_route("acme", route)
        assert reserve_unlisted_names(state, open_uploads(tmp_path)) == (source == PRIVATE)
        assert state.routes() == {"acme": source}


def test_a_recovery_finds_names_in_files_and_in_pages(tmp_path: Path) -> None:
    with GuardedHome(add_uploads(tmp_path, ACME)) as home:
        for name, source in (("wick", EXTRA), ("oil", PRIVATE)):
            home.state.set_route(name, source)
            home.put_page(wheel(name, "1.0"))
    Home(tmp_path).state.write_bytes(b"rubbish" * 1000)
    recovered = recover(tmp_path, "me")
    assert recovered is not None
    assert (recovered.uploads, len(recovered.lost_uploads)) == (2, 1)
    assert routes_at(tmp_path).names == {"acme": PRIVATE, "oil": PRIVATE, "wick": EXTRA}
    assert list(tmp_path.glob("*damaged*"))


@pytest.mark.parametrize(
    ("mark", "error"), [(Home.restore_lock, StateLost), (Home.cache_mark, WrongDatabase)]
)
def test_half_a_restore_or_a_copy_of_a_database_is_not_recovered(
    tmp_path: Path, mark: Path, error: type[Exception]
) -> None:
    State(tmp_path).close()
    (tmp_path / mark).touch()
    with pytest.raises(error):
        recover(tmp_path, "me")


def test_a_node_with_the_bucket_of_a_team_needs_its_database(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(TeamBucket, "team_id", lambda _: None)
    settings = Settings(home=tmp_path, archive_url="s3://bucket")
    running = ForgottenDatabase(settings)
    monkeypatch.setattr(TeamBucket, "team_id", lambda _: "team")
    running.check()
    with pytest.raises(WrongDatabase):
        asyncio.run(running.refuse_packages())
    with pytest.raises(WrongDatabase):
        ForgottenDatabase(settings)
    ForgottenDatabase(settings._replace(database_url="postgresql://database"))
    ForgottenDatabase(settings._replace(team="invitation"))


def test_a_watermark_is_removed_only_as_it_was_read(tmp_path: Path) -> None:
    with closing(State(tmp_path)) as state:
        others = Notes(state, "other")
        others.write([Note("a", 1, "1"), Note("z", 1, "1")])
        with state.transaction() as database:
            for server, number in (("a", 1), ("b", 1), ("c", 2)):
                watermarks.write(database, server, number)
            watermarks.remove(database, "a", 1)
            watermarks.remove(database, "c", 1)
            assert (watermarks.server_ids(database), watermarks.below(database, 2)) == (
                {"b", "c"},
                {"b": 1},
            )
            watermarks.remove_all(database)
            assert not watermarks.server_ids(database)
        assert len(others.read()) == 2
