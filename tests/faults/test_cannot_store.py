"""A node that cannot store pages or files, or cannot start, says so with the real reason."""

from __future__ import annotations

import os
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.timeouts import expiring
from tests.lib.wheels import wheel

from dpip.home import Home
from dpip.ipfs.disk.index import store_errors
from dpip.ipfs.errors import Unwritable

pytestmark = pytest.mark.process
LAMP = wheel("lamp", "1.0")


@pytest.fixture
def home(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> Iterator[Home]:
    """The home of a running node, for a project that needs lamp."""
    monkeypatch.chdir(tmp_path)
    Path("requirements.txt").write_text("lamp\n")
    root = Path(os.environ["DPIP_HOME"])
    with FixtureIndex() as index:
        index.add("lamp", LAMP)
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        with node(root, "--index-url", index.url, **expiring(quiet_tools=3600)):
            yield Home(root)


@contextmanager
def refusing(home: Home, table: str) -> Iterator[str]:
    """Let SQLite refuse new rows of a table; yield the reason."""
    with closing(sqlite3.connect(home.catalog, isolation_level=None)) as database:
        database.execute(
            f"CREATE TRIGGER fault BEFORE INSERT ON {table}"
            " BEGIN SELECT RAISE(FAIL, 'out of ink'); END"
        )
        yield "out of ink"
        database.execute("DROP TRIGGER fault")


@contextmanager
def without_folder(home: Home, name: str) -> Iterator[str]:
    """Put a file in the place of a folder of the store: permissions would not stop root."""
    folder = home.archives / name
    folder.parent.mkdir(parents=True, exist_ok=True)
    folder.touch()
    yield "cannot write"
    folder.unlink()


FAULTS = {
    "pages": (refusing, "pages", "page"),
    "records": (refusing, "archives", "file"),
    "folder": (without_folder, f"whole/{LAMP.sha256[:2]}", "file"),
}


@pytest.mark.full_except("pages")
@pytest.mark.parametrize("fault", FAULTS)
def test_prefetch_and_snapshots_fail_until_it_is_mended(home: Home, fault: str) -> None:
    cause, place, kind = FAULTS[fault]
    with cause(home, place) as reason:
        for command in (("snapshot", "create", "-o", "a.car"), ("prefetch",)):
            done = dpip(*command)
            assert done.returncode == 1, done.stderr
            assert f"storing a {kind} failed" in done.stdout + done.stderr
            assert reason in done.stdout + done.stderr
        assert not Path("a.car").exists()
        examined, status = dpip("doctor"), dpip("status").stdout
        assert examined.returncode == 1
        for said in (examined.stdout, status):
            assert f"cannot store {kind}s" in said
            assert reason in said
        assert "status: degraded" in status
        assert not [advice for advice in ("repair", "restart", "verify") if advice in status]
    assert "lamp-1.0" in dpip("snapshot", "create", "--json").stdout
    assert dpip("doctor").returncode == 0


@pytest.mark.full_except("pages")
@pytest.mark.parametrize("fault", FAULTS)
def test_an_install_works_and_says_what_was_not_stored(home: Home, fault: str) -> None:
    cause, place, kind = FAULTS[fault]
    with cause(home, place) as reason:
        done = dpip("install", "--target", "here", "lamp")
    assert done.returncode == 0, done.stderr
    assert f"dpip: not cached: storing a {kind} failed" in done.stderr
    assert reason in done.stderr


def test_a_statement_that_sqlite_does_not_know_is_no_damage_of_the_store(tmp_path: Path) -> None:
    with (
        closing(sqlite3.connect(":memory:")) as database,
        pytest.raises(Unwritable, match="syntax error"),
        store_errors(tmp_path),
    ):
        database.execute("SELECT 1 RETURNING 2")


@pytest.mark.full
def test_a_node_that_crashes_at_its_start_shows_why(tmp_path: Path) -> None:
    (tmp_path / "sitecustomize.py").write_text(
        "import sys\n"
        "def refuse(event, _):\n"
        "    if event == 'sqlite3.connect' and '--background' in sys.argv:\n"
        "        raise TypeError('a newer Python')\n"
        "sys.addaudithook(refuse)\n"
    )
    broken = {"PYTHONPATH": str(tmp_path), "DPIP_PORT": "0"}
    reason = "the node crashed while starting: TypeError: a newer Python"
    done = dpip("run", "--", "true", **broken)
    assert reason in done.stderr
    assert "hint: see `dpip node logs`" in done.stderr
    assert "Traceback" in dpip("node", "logs").stdout
    examined = dpip("doctor")
    assert examined.returncode == 1
    assert reason in examined.stdout
    with node_process(Path(os.environ["DPIP_HOME"]), "--offline"):
        pass
    assert dpip("doctor").returncode == 0
