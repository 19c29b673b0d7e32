"""The random days of `tests/faults/test_bad_days.py`, with the state in PostgreSQL."""

from __future__ import annotations

import copy
import secrets
import shutil
from pathlib import Path

import pytest
from hypothesis import strategies as st
from hypothesis.stateful import initialize, precondition, rule
from tests.faults.bad_days import (
    PRIVATE_NAMES,
    BadDays,
    Promises,
    damage,
    go_through_days,
    numbers,
    pick,
)
from tests.ipfs.s3 import S3Server
from tests.lib.wheels import Archive
from tests.servers.postgres import Postgres, dump, entries_of, restore, restore_entries

from dpip.store.bucket import connect

SERVERS = ("replaced", "restarted", "running")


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
            self.url = self.server.variables["DPIP_DATABASE_URL"]
            self.dumps: dict[Path, Promises] = {}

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

        @initialize()
        def set_up_a_team(self) -> None:
            super().set_up_a_team()
            self.dump_the_database()
            self.upload(PRIVATE_NAMES[1])

        @precondition(lambda self: self.server.promises.blocks)
        @rule(number=numbers)
        def lift_a_block(self, number: int) -> None:
            super().lift_a_block(number)
            for promises in self.dumps.values():
                promises.blocks &= self.server.promises.blocks

        @rule()
        def replace_a_server(self) -> None:
            with self.server.stopped():
                shutil.rmtree(self.server.home)

        @rule()
        def dump_the_database(self) -> None:
            path = dump(self.url, self.folder / f"{next(self.counter)}.dump")
            self.dumps[path] = copy.deepcopy(self.server.promises)

        @rule(tables=st.integers(0, 20), is_replaced=st.booleans())
        def dump_and_restore(self, tables: int, is_replaced: bool) -> None:
            """The server looks at the database, or starts, when only some tables have rows."""
            path = dump(self.url, self.folder / "moving.dump")
            postgres.replace(self.url, postgres.database())
            restore(self.url, path, "--section=pre-data")
            rows = entries_of(self.url, path, "--section=data")
            restore_entries(self.url, path, rows[:tables])
            if is_replaced:
                self.replace_a_server()
            else:
                self._look_at_the_database()
                self._check_rules(self.server)
            for name in self.server.promises.names:
                page = self.server.get(f"/simple/{name}/") or b""
                assert b"-99.0-" not in page, "half a database offers a stranger's package"
            restore_entries(self.url, path, rows[tables:])
            restore(self.url, path, "--section=post-data")
            self._look_at_the_database()

        @precondition(lambda self: self.dumps)
        @rule(number=numbers, server=st.sampled_from(SERVERS))
        def restore_an_earlier_dump(self, number: int, server: str) -> None:
            path = pick(self.dumps, number)
            before, after = self.server.promises, copy.deepcopy(self.dumps[path])
            # Otherwise the member would give the names back, and hide a fault of the server.
            self.member.stop()
            restore(self.url, path, "--clean")
            if server == "restarted":
                self.restart_the_server()
            elif server == "replaced":
                self.replace_a_server()
            self._look_at_the_database()
            after.names |= before.names
            # The bucket has not gone back in time, so a file may have been deleted or damaged.
            intact = before.uploads.keys() - before.destroyed
            unsure = after.uploads.keys() - intact
            after.uploads = {name: after.uploads[name] for name in after.uploads.keys() & intact}
            after.destroyed = set()
            for name in self.ever_revoked:
                after.tokens.pop(name, None)
            self.server.promises = after
            self._check_rules(self.server)
            # A server that has kept its later copy refuses changes until then.
            self.resume()
            for filename in sorted(unsure):
                self.server.run("private", "delete", filename)
            self._check_rules(self.server)
            self.is_nightly_ahead = True

        def _look_at_the_database(self) -> None:
            assert self.server.node is not None
            self.server.node.run_tasks("changes of other servers")

        @rule()
        def crash_the_database(self) -> None:
            with postgres.stopped():
                self._check_rules(self.server)

    return BadDaysWithPostgres


@pytest.mark.full
@pytest.mark.process
@pytest.mark.timeout(600)
def test_nothing_is_lost_on_a_few_bad_days(days: type[BadDays]) -> None:
    go_through_days(examples=3, steps=20, days=days)


@pytest.mark.process
@pytest.mark.long
@pytest.mark.timeout(7200)
def test_nothing_is_lost_on_many_bad_days(days: type[BadDays]) -> None:
    go_through_days(examples=30, steps=50, days=days)


@pytest.mark.process
@pytest.mark.full
@pytest.mark.parametrize(
    ("step", "arguments"),
    [
        ("dump_and_restore", (8, True)),
        *(("restore_an_earlier_dump", (0, server)) for server in SERVERS),
    ],
    ids=["dump_and_restore", *SERVERS],
)
def test_nothing_is_lost_on_the_day_of_a_restore(
    days: type[BadDays], step: str, arguments: tuple[object, ...]
) -> None:
    """A few random days may have none of these steps."""
    day = days()
    try:
        day.set_up_a_team()
        day.block("2.0")
        day.delete(0)
        getattr(day, step)(*arguments)
        day.all_promises_are_kept()
    finally:
        day.teardown()
