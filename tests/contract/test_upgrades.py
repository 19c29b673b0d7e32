"""A home and a backup of each format of `state.db` work with this release.

Each folder `format-N` was written by `make_home.py`, with the code that had that format.
"""

from __future__ import annotations

import hashlib
import json
import re
import shutil
import sqlite3
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
from tests.contract.make_home import HERE, MALWARE, OLDEST_BACKUP, OTHER_INDEX, WHOLE, fetch, upload
from tests.contract.old_homes import old_home
from tests.faults.asking import answer
from tests.features.peers.processes import page, rid
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.features.guard.policy.store import RuleLog
from dpip.features.peers.blocked_nodes import BlockedNodes
from dpip.features.private.packages import PrivatePackages
from dpip.home import OLDEST_STATE_FORMAT
from dpip.simple.upload import token_digest
from dpip.store.backup import backup, restore
from dpip.store.databases import Databases
from dpip.store.state.schema import FORMAT, MIGRATIONS
from dpip.store.state.state import State
from koinode import KoiNetNode

FORMATS = range(OLDEST_STATE_FORMAT, FORMAT.version + 1)


def old_backup(number: int, home: Path) -> None:
    restore(HERE / f"format-{number}" / "backup.tar.gz", home)


def new_backup_of_old_home(number: int, home: Path) -> None:
    backup(old_home(number, home.with_name("old")), home.with_name("backup.tar"))
    restore(home.with_name("backup.tar"), home)


def check_state(home: Path, facts: dict[str, str]) -> None:
    with Databases(home) as databases:
        assert databases.state.routing_table() == {
            "acme-tool": "private",
            "secret-*": "private",
            "their-tool": "private",
            "torch": OTHER_INDEX,
        }
        assert KoiNetNode("peer", facts["blocked_node"]) in BlockedNodes(databases.state)
        assert [str(one.subject) for one in RuleLog(databases.state).entries()] == ["evil==1.0"]
        assert PrivatePackages(databases.state).permissions(token_digest(facts["token"]))
        assert facts["private"] in databases.state.listed_upload_hashes()
        assert databases.catalog.archive(facts["whole"])


def dump(path: Path) -> list[str]:
    with closing(sqlite3.connect(path)) as database:
        return [str(database.execute("PRAGMA user_version").fetchone()), *database.iterdump()]


@pytest.mark.process
def test_the_oldest_supported_home_opens(tmp_path: Path) -> None:
    restore(OLDEST_BACKUP, home := tmp_path / "home")
    facts = json.loads((OLDEST_BACKUP.with_name("facts.json")).read_text())
    with node(home, "--offline") as running:
        for name, fact in {"cold": "recipe", "warm": "whole", "acme-tool": "newer_private"}.items():
            assert hashlib.sha256(fetch(running.url, name)).hexdigest() == facts[fact], name
        upload(running.url, facts["token"], wheel("acme-tool", "3.0"))
        assert page(running.url, "secret-thing") is None
        assert rid(running.url) == facts["rid"]
    assert json.loads((home / "koi" / "identity.json").read_text())["rid"] == facts["rid"]
    check_state(home, facts)
    known = {"DPIP_HOME": str(home)}
    assert facts["ipns"] in dpip("index", "list", **known).stdout
    assert dpip("index", "publish", **known).returncode == 0
    assert dpip("config", "get", "page_max_age", **known).stdout.strip() == "10m"
    assert dpip("store", "verify", **known).stdout.endswith(": no errors\n")


@pytest.mark.process
@pytest.mark.parametrize("make", [old_home, old_backup, new_backup_of_old_home])
@pytest.mark.parametrize("number", FORMATS)
def test_nothing_is_lost(tmp_path: Path, number: int, make: Callable[[int, Path], object]) -> None:
    home = tmp_path / "home"
    make(number, home)
    facts = json.loads((HERE / f"format-{number}" / "facts.json").read_text())
    check_state(home, facts)
    assert dpip("store", "gc", "--cache", "--grace", "0", "--home", str(home)).returncode == 0
    with node(home, "--offline") as running:
        running.run_tasks("check of the home")
        assert rid(running.url) == facts["rid"]
    for folder in ("archives", "blocks"):
        shutil.rmtree(home / folder)
    (home / "cache.db").unlink()
    with node(home, "--offline") as running:
        assert hashlib.sha256(fetch(running.url, "acme-tool")).hexdigest() == facts["newer_private"]
        upload(running.url, facts["token"], wheel("acme-tool", "3.0"))
    # Only the pinned file has gone with the cache.
    findings = json.loads(dpip("store", "verify", "--json", "--home", str(home)).stdout)["findings"]
    assert [finding["name"] for finding in findings] == [WHOLE.filename]


@pytest.mark.process
@pytest.mark.parametrize("number", FORMATS)
def test_pins_and_quarantines_of_a_backup_of_packages_outlast_its_cache(
    tmp_path: Path, number: int
) -> None:
    home = tmp_path / "home"
    restore(HERE / f"format-{number}" / "packages.tar.gz", home)
    (home / "cache.db").unlink()
    with node(home, "--offline") as running:
        assert fetch(running.url, "warm") == WHOLE.content
        assert b"quarantine" in answer(running, MALWARE)[1]


@pytest.mark.parametrize("number", FORMATS)
def test_an_upgraded_home_has_the_tables_of_a_new_one(tmp_path: Path, number: int) -> None:
    """This also fails if a table changes without a new format."""
    schemas = []
    for home in (old_home(number, tmp_path / "old"), tmp_path / "new"):
        with closing(State(home)) as state:
            rows = state.read("SELECT sql FROM sqlite_master WHERE sql NOT NULL ORDER BY name")
        # Without the white space, which ALTER TABLE places in its own way.
        schemas.append([re.findall(r"\w+|\S", sql) for (sql,) in rows])
    assert schemas[0] == schemas[1]


@pytest.mark.parametrize("number", FORMATS[:-1])
def test_commands_at_the_same_time_migrate_once_and_keep_a_copy(
    tmp_path: Path, number: int
) -> None:
    before = dump(old_home(number, tmp_path) / "state.db")
    with ThreadPoolExecutor(4) as threads:
        for state in threads.map(State, [tmp_path] * 4):
            state.close()
    assert dump(tmp_path / f"state.format-{number}.db") == before != dump(tmp_path / "state.db")


def test_an_interrupted_migration_changes_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupt(*_: object) -> None:
        raise KeyboardInterrupt

    before = dump(old_home(FORMATS[0], tmp_path) / "state.db")
    last = MIGRATIONS[FORMAT.version]
    with monkeypatch.context() as patched:
        patched.setitem(MIGRATIONS, FORMAT.version, replace(last, then=(*last.then, interrupt)))
        with pytest.raises(KeyboardInterrupt):
            State(tmp_path)
    assert dump(tmp_path / "state.db") == before
    State(tmp_path).close()
