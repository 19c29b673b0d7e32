"""The oldest home that can be migrated opens with all it has; an older one is left alone.

`home-2.tar.gz` is a backup of the first, and `home-1.tar.gz` has the layout from before `state.db`.
`test_upgrades.py` has the later formats.
"""

from __future__ import annotations

import hashlib
import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from tests.contract.make_home import HERE, OTHER_INDEX, fetch, upload
from tests.features.peers.processes import page, rid
from tests.node.nodes import dpip, node
from tests.simple.fixture_index import wheel

from dpip import command_table
from dpip.cli.arguments import subcommands
from dpip.cli.command_tree import all_parsers
from dpip.features.guard.policy.store import RuleLog
from dpip.features.peers.blocked_nodes import BlockedNodes
from dpip.features.private.packages import PrivatePackages
from dpip.simple.upload import token_digest
from dpip.store.backup import restore
from dpip.store.databases import Databases
from koinode import KoiNetNode

pytestmark = pytest.mark.process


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


def test_the_oldest_supported_home_opens(tmp_path: Path) -> None:
    restore(HERE / "home-2.tar.gz", home := tmp_path / "home")
    facts = json.loads((HERE / "home-2.json").read_text())
    with node(home, "--offline") as running:
        for name, fact in {"cold": "recipe", "warm": "whole", "acme-tool": "private"}.items():
            assert hashlib.sha256(fetch(running.url, name)).hexdigest() == facts[fact], name
        upload(running.url, facts["token"], wheel("acme-tool", "1.1"))
        assert page(running.url, "secret-thing") is None
        assert rid(running.url) == facts["rid"]
    assert json.loads((home / "koi" / "identity.json").read_text())["rid"] == facts["rid"]
    check_state(home, facts)
    known = {"DPIP_HOME": str(home)}
    assert facts["ipns"] in dpip("index", "list", **known).stdout
    assert dpip("index", "publish", **known).returncode == 0
    assert dpip("config", "get", "page_max_age", **known).stdout.strip() == "10m"
    assert dpip("store", "verify", **known).stdout.endswith(": no errors\n")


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


CID = "bafkreihdwdcefgh4dqkjv67uzcmw7ojee6xedzdetojuzjevtenxquvyku"
NAME = "k51qzi5uqu5djh7btpkc5yskccxx96ncpb76tndc0kx86j3yyndbish58a94ag"
REFUSED = [
    "install lamp", "run -- python -V", "resolve lamp", "prefetch .", "pack lamp -m lamp -o x.pyz",
    "setup", "doctor", "node run", "node start", "node restart", "node backup x.tar",
    "node recover", "node migrate", "team remove alice", "team resume", "team forget s1",
    "config set name laptop", "config unset page_max_age",
    "block lamp --why bad", "rules list", "rules allow lamp==1 --why fix", "rules explain lamp",
    "rules dismiss lamp", "team",
    "rules who-has lamp", "rules osv update", "rules route list", "rules route set lamp private",
    "rules route remove torch", "private token add ci2", "private token list",
    "private token remove ci", "private list", "private log acme-tool",
    "private trust add ci --issuer http://127.0.0.1:9 --claim sub=1", "private trust list",
    "private trust remove ci",
    "private import http://127.0.0.1:9",
    "private yank x-1.zip", "private unyank x-1.zip", "private delete x-1.zip",
    "mirror init --allow lamp", "mirror sync", "mirror status",
    "index publish", f"index use {NAME}", f"index remove {NAME}", "index refresh", "index list",
    "private extend lamp", "private give-back acme-tool",
    "snapshot create", "snapshot list",
    *(f"snapshot {each} {CID}" for each in ("show", "use", "remove")),
    "peers list", "peers status", "peers events",
    "store gc", "store verify", f"store pin {CID}", f"store unpin {CID}", "store pins",
    "ipfs add requirements.txt", "ipfs car import requirements.txt",
    *(f"ipfs {each} {CID}" for each in ("cat", "ls", "car export")),
    "ipfs key gen new", "ipfs key list", "ipfs key import new self.pem",
    "ipfs key export self", "ipfs key rm self",
]  # fmt: skip
WITHOUT_DATABASES = [
    "status", "node stop", "node logs", "node open", "node restore requirements.txt",
    "config list", "config get name", "invite alice", "leave", "completion bash",
    "peers add http://127.0.0.1:9", "peers remove x", "team open", "team token",
]  # fmt: skip
"""They read only settings and logs, or ask a running node. So an old node can still be stopped."""
NOT_RUN = ["join", "node service install", "node service uninstall"]
"""They first ask a team server, or the service manager of this machine."""


@pytest.fixture
def older_home(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """Return a home with the old layout, with enough settings that commands get to their work."""
    restore(HERE / "home-1.tar.gz", home := tmp_path / "home")
    (home / "mirror.toml").write_text('[mirror]\nallow = ["lamp"]\n')
    (home / "config.toml").write_text('page_max_age = 600\nosv_feeds = ["feed"]\n')
    (project := tmp_path / "project").mkdir()
    (project / "requirements.txt").write_text("lamp\n")
    shutil.copy(home / "keys" / "self.pem", project)
    monkeypatch.chdir(project)
    return home


def test_every_command_is_tried() -> None:
    tried = [*REFUSED, *WITHOUT_DATABASES, *NOT_RUN]
    names = [name for name, parser in all_parsers(command_table).items() if not subcommands(parser)]
    assert [n for n in names if not any(f"{each} ".startswith(f"{n} ") for each in tried)] == []


@pytest.mark.parametrize("command", REFUSED)
def test_an_older_home_is_refused(older_home: Path, command: str) -> None:
    reason = f"{older_home / 'catalog.sqlite3'} has the format from before cache.db"
    assert_refused(older_home, command, reason)


@pytest.mark.parametrize("command", WITHOUT_DATABASES)
def test_other_commands_leave_an_older_home_alone(older_home: Path, command: str) -> None:
    before = contents(older_home)
    done = dpip(*command.split(), DPIP_HOME=str(older_home))
    assert "usage:" not in done.stderr
    assert contents(older_home) == before


@pytest.mark.parametrize(
    ("pattern", "version"),
    [("state.db", 2), ("cache.db", 9), ("koi/ledger.sqlite3", 1), ("indexes/k*.sqlite3", 1)],
)
def test_one_older_database_is_enough(tmp_path: Path, pattern: str, version: int) -> None:
    restore(HERE / "home-2.tar.gz", home := tmp_path / "home")
    [path] = home.glob(pattern)
    with closing(sqlite3.connect(path)) as database:
        database.execute(f"PRAGMA user_version={version}")
    for command in ("node run", "rules route list", "store gc"):
        assert_refused(home, command, f"{path} has format {version}, but this release reads")


@pytest.mark.parametrize(
    "name", ["catalog.sqlite3", "private.sqlite3", "guard/rulings.sqlite3", "extra-indexes/01/url"]
)
def test_one_file_of_an_older_layout_is_enough(tmp_path: Path, name: str) -> None:
    restore(HERE / "home-2.tar.gz", home := tmp_path / "home")
    (home / name).parent.mkdir(parents=True, exist_ok=True)
    (home / name).touch()
    for command in ("node run", "rules route list"):
        assert_refused(home, command, f"{home / name} has the format ")


def test_the_log_that_a_killed_node_has_left_is_not_merged(tmp_path: Path) -> None:
    restore(HERE / "home-2.tar.gz", running := tmp_path / "running")
    with closing(sqlite3.connect(running / "cache.db")) as database:
        database.executescript(
            "PRAGMA user_version=9; PRAGMA wal_checkpoint; DELETE FROM archives;"
        )
        home = shutil.copytree(running, tmp_path / "home")
    assert (home / "cache.db-wal").stat().st_size
    assert_refused(home, "node run", f"{home / 'cache.db'} has format 9")


def test_a_setting_that_no_longer_exists_is_refused_and_can_be_unset(tmp_path: Path) -> None:
    restore(HERE / "home-2.tar.gz", home := tmp_path / "home")
    (home / "config.toml").write_text('fleet_secret = "s3cret"\n')
    for command in ("node run", "rules route list"):
        assert_refused(home, command, f"{home / 'config.toml'}: unknown setting 'fleet_secret'", 2)
    assert dpip("config", "unset", "fleet_secret", DPIP_HOME=str(home)).returncode == 0
    assert dpip("rules", "route", "list", DPIP_HOME=str(home)).returncode == 0
