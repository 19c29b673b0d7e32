"""A home or a backup from before the first release is refused, and stays as it is."""

from __future__ import annotations

import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from tests.contract.make_home import OLDEST_BACKUP
from tests.lib.nodes import dpip
from tests.store.backup.packing import pack_with_manifest

from dpip.base.errors import HomeTooOld
from dpip.store.backup import restore

pytestmark = pytest.mark.process


def contents(home: Path) -> dict[Path, tuple[int, int, bytes]]:
    """Return mode, time and bytes of all in a home. Short-lived files change a folder's time."""
    found = {}
    for path in (home, *home.rglob("*")):
        status, data = path.stat(), b"" if path.is_dir() else path.read_bytes()
        found[path] = status.st_mode, status.st_mtime_ns, data
    return found


def assert_refused(home: Path, command: str, reason: str, code: int = 3) -> None:
    before = contents(home)
    done = dpip(*command.split(), DPIP_HOME=str(home), DPIP_PORT="0")
    assert contents(home) == before, command
    assert (done.returncode, done.stdout) == (code, ""), (command, done.stderr)
    assert reason in done.stderr, command
    assert "\nhint: " in done.stderr, command


def home_with_format(home: Path, database: str, version: int) -> Path:
    restore(OLDEST_BACKUP, home)
    with closing(sqlite3.connect(home / database)) as connection:
        connection.execute(f"PRAGMA user_version={version}")
    return home


@pytest.mark.parametrize(("database", "version"), [("state.db", 6), ("cache.db", 10)])
def test_an_older_home_is_refused(tmp_path: Path, database: str, version: int) -> None:
    home = home_with_format(tmp_path / "home", database, version)
    for command in ("node run", "install lamp", "resolve lamp", "rules route list", "store gc"):
        assert_refused(home, command, f"{home / database} has a format that is too old")
    assert_refused(home, "doctor", "move it away")


@pytest.mark.parametrize("name", ["catalog.sqlite3", "private.sqlite3", "guard/rulings.sqlite3"])
def test_a_home_from_before_state_db_is_not_taken_for_empty(tmp_path: Path, name: str) -> None:
    home = tmp_path / "home"
    (home / name).parent.mkdir(parents=True)
    (home / name).touch()
    assert_refused(home, "rules route list", f"{home / name} has a format that is too old")


def test_an_older_backup_is_not_restored(tmp_path: Path) -> None:
    state = home_with_format(tmp_path / "old", "state.db", 6) / "state.db"
    pack_with_manifest(tmp_path / "backup.tar", {"state.db": state.read_bytes()})
    with pytest.raises(HomeTooOld, match="before the first release"):
        restore(tmp_path / "backup.tar", tmp_path / "new")
    assert not (tmp_path / "new").exists()


def test_the_log_that_a_killed_node_has_left_is_not_merged(tmp_path: Path) -> None:
    restore(OLDEST_BACKUP, running := tmp_path / "running")
    with closing(sqlite3.connect(running / "cache.db")) as database:
        database.executescript(
            "PRAGMA user_version=9; PRAGMA wal_checkpoint; DELETE FROM archives;"
        )
        home = shutil.copytree(running, tmp_path / "home")
    assert (home / "cache.db-wal").stat().st_size
    assert_refused(home, "node run", f"{home / 'cache.db'} has a format that is too old")


def test_a_setting_that_no_longer_exists_is_refused_and_can_be_unset(tmp_path: Path) -> None:
    restore(OLDEST_BACKUP, home := tmp_path / "home")
    (home / "config.toml").write_text('fleet_secret = "s3cret"\n')
    for command in ("node run", "rules route list"):
        assert_refused(home, command, f"{home / 'config.toml'}: unknown setting 'fleet_secret'", 2)
    assert dpip("config", "unset", "fleet_secret", DPIP_HOME=str(home)).returncode == 0
    assert dpip("rules", "route", "list", DPIP_HOME=str(home)).returncode == 0
