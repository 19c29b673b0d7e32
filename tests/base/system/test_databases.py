"""Creating and replacing a database."""

from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from threading import Barrier

import pytest
from tests.lib.waiting import PATIENCE

from dpip.base.system import databases
from dpip.base.system.databases import DatabaseFormat, connect

FORMAT = DatabaseFormat(1, lambda: "CREATE TABLE notes (text);", can_shrink=True)


def test_the_log_of_a_deleted_database_is_not_applied_to_the_new_one(tmp_path: Path) -> None:
    with closing(connect(tmp_path / "old", FORMAT)) as database:
        database.execute("INSERT INTO notes VALUES ('of a killed process')")
        (tmp_path / "new-wal").write_bytes((tmp_path / "old-wal").read_bytes())
    with closing(connect(tmp_path / "new", FORMAT)) as database:
        assert database.execute("SELECT * FROM notes").fetchall() == []
        assert database.execute("PRAGMA auto_vacuum").fetchone() == (2,)


def test_a_damaged_database_is_replaced_only_once(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    path, format_ = tmp_path / "notes.db", replace(FORMAT, tables=("notes",))
    with closing(connect(path, format_)) as database:
        database.execute("INSERT INTO notes VALUES ('kept')")
    databases.mark_damaged(path)
    both_have_seen_the_mark, writing = Barrier(2, timeout=PATIENCE), databases.writing

    def lock_together(*arguments, **keywords):
        both_have_seen_the_mark.wait()
        return writing(*arguments, **keywords)

    def read(_: int) -> list[tuple[str]]:
        with closing(databases.connect_or_replace(path, format_)[0]) as database:
            return database.execute("SELECT * FROM notes").fetchall()

    monkeypatch.setattr(databases, "writing", lock_together)
    with ThreadPoolExecutor(2) as pool:
        assert list(pool.map(read, range(2))) == [[("kept",)]] * 2
    assert {each.name for each in tmp_path.glob("*.db")} == {"notes.db", "notes.damaged-1.db"}
