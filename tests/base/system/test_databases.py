"""Creating a database."""

from contextlib import closing
from pathlib import Path

from dpip.base.system.databases import DatabaseFormat, connect

FORMAT = DatabaseFormat(1, lambda: "CREATE TABLE notes (text);", can_shrink=True)


def test_the_log_of_a_deleted_database_is_not_applied_to_the_new_one(tmp_path: Path) -> None:
    with closing(connect(tmp_path / "old", FORMAT)) as database:
        database.execute("INSERT INTO notes VALUES ('of a killed process')")
        (tmp_path / "new-wal").write_bytes((tmp_path / "old-wal").read_bytes())
    with closing(connect(tmp_path / "new", FORMAT)) as database:
        assert database.execute("SELECT * FROM notes").fetchall() == []
        assert database.execute("PRAGMA auto_vacuum").fetchone() == (2,)
