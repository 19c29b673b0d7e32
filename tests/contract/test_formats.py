"""Databases of a home have versions; one of a newer release is refused by name, and left alone."""

from __future__ import annotations

import re
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from tests.contract.make_home import OLDEST_BACKUP, WHOLE, fetch
from tests.lib.nodes import dpip, node
from tests.lib.programs import ROOT
from tests.lib.waiting import until

from dpip.base.system.databases import DatabaseFormat, connect
from dpip.features.published.own_index import TREE_VERSION
from dpip.store.backup import restore

pytestmark = pytest.mark.process

NEEDED = ("cache.db", "state.db", "blocks/index.sqlite", "koi/ledger.sqlite3")


@pytest.fixture
def home(tmp_path: Path) -> Path:
    restore(OLDEST_BACKUP, tmp_path / "home")
    return tmp_path / "home"


def version(path: Path, new: int | None = None) -> int:
    """Return the version of a database, after changing it."""
    with closing(sqlite3.connect(path)) as database:
        if new is not None:
            database.execute(f"PRAGMA user_version={new}")
        return int(database.execute("PRAGMA user_version").fetchone()[0])


def test_every_database_has_a_version(home: Path) -> None:
    with node(home, "--offline") as running:
        until(lambda: fetch(running.url, "warm") == WHOLE.content)
    assert dpip("index", "publish", DPIP_HOME=str(home)).returncode == 0
    databases = [*home.glob("*.db"), *home.rglob("*.sqlite"), *home.rglob("*.sqlite3")]
    assert len(databases) == 8, "with the copy from before the migration"
    assert all(version(path) > 0 for path in databases)


def test_the_reference_has_the_version_of_each_database(home: Path) -> None:
    with node(home, "--offline") as running:
        until(lambda: fetch(running.url, "warm") == WHOLE.content)
    assert dpip("index", "publish", DPIP_HOME=str(home)).returncode == 0
    page = (ROOT / "docs/reference/storage.md").read_text("utf-8")
    rows = re.findall(r"(?m)^\| [^|]+ \| `(\S+\.(?:db|sqlite3?))`[^|]* \| (\d+) \|$", page)
    listed = {path: int(number) for pattern, number in rows for path in home.glob(pattern)}
    databases = [home / "state.db", home / "cache.db", *home.rglob("*.sqlite")]
    assert listed == {path: version(path) for path in (*databases, *home.rglob("*.sqlite3"))}
    assert f"| below its CID | {TREE_VERSION} |" in page


@pytest.mark.parametrize("name", NEEDED)
def test_a_newer_database_is_refused(home: Path, name: str) -> None:
    version(home / name, 9999)
    done = dpip("node", "run", "--home", str(home), "--port", "0")
    assert done.returncode == 3
    assert f"{home / name} has format 9999" in done.stderr
    assert "hint: update dpip" in done.stderr
    assert "Traceback" not in done.stderr
    assert version(home / name) == 9999


def test_a_node_without_its_network_state_serves_and_says_why(home: Path) -> None:
    version(home / "koi" / "koi.sqlite3", 9999)
    with node(home, "--offline") as running:
        assert fetch(running.url, "warm") == WHOLE.content
        log = home / "node.log"
        until(lambda: "koi.sqlite3 was written by a newer version" in log.read_text())
    assert version(home / "koi" / "koi.sqlite3") == 9999


def test_tables_are_created_once_and_whole(tmp_path: Path) -> None:
    schema = "CREATE TABLE a (x); INSERT INTO a VALUES (';');"
    (path := tmp_path / "file").touch()
    with pytest.raises(sqlite3.OperationalError, match="nowhere"):
        connect(path, DatabaseFormat(1, lambda: f"{schema} INSERT INTO nowhere VALUES (1);"))
    assert version(path) == 0
    for _ in range(2):
        with closing(connect(path, DatabaseFormat(1, lambda: schema))) as database:
            assert database.execute("SELECT x FROM a").fetchall() == [(";",)]
