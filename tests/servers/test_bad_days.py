"""The random days of `tests/faults/test_bad_days.py`, with the state in PostgreSQL."""

from __future__ import annotations

import secrets
import shutil
from pathlib import Path

import pytest
from hypothesis.stateful import rule
from tests.faults.test_bad_days import BadDays, damage, go_through_days
from tests.ipfs.s3 import S3Server
from tests.servers.postgres import Postgres
from tests.simple.fixture_index import Archive

from dpip.store.bucket import connect


@pytest.fixture
def days(postgres: Postgres, s3: S3Server) -> type[BadDays]:
    class BadDaysWithPostgres(BadDays):
        def __init__(self) -> None:
            super().__init__()
            self._use_new_services()
            self.server.run("node", "migrate")

        def _use_new_services(self) -> None:
            self.server.variables["DPIP_DATABASE_URL"] = postgres.database()
            self.server.variables["DPIP_ARCHIVE_URL"] = s3.bucket(f"days-{secrets.token_hex(4)}")

        def _lose_the_state(self, how: str) -> None:
            super()._lose_the_state(how)
            self._use_new_services()

        def _damage_file_of(self, upload: Archive, how: str) -> None:
            bucket = connect(self.server.variables["DPIP_ARCHIVE_URL"])
            key, copy = f"uploads/{upload.sha256}/archive", Path(self.folder, "damaged")
            copy.write_bytes(upload.content)
            damage(copy, how)
            bucket.delete(key)
            if copy.exists():
                bucket.put(key, copy)

        @rule()
        def lose_the_home(self) -> None:
            with self.server.stopped():
                shutil.rmtree(self.server.home)

        @rule()
        def crash_the_database(self) -> None:
            with postgres.stopped():
                self._check_rules(self.server)

    return BadDaysWithPostgres


@pytest.mark.process
@pytest.mark.timeout(600)
def test_nothing_is_lost_on_a_few_bad_days(days: type[BadDays]) -> None:
    go_through_days(examples=3, steps=20, days=days)


@pytest.mark.process
@pytest.mark.long
@pytest.mark.timeout(7200)
def test_nothing_is_lost_on_many_bad_days(days: type[BadDays]) -> None:
    go_through_days(examples=30, steps=50, days=days)
