"""Permissions of a home: only its owner can read it."""

from __future__ import annotations

import stat
import subprocess
from pathlib import Path

import pytest
from tests.lib.nodes import dpip, node

from dpip.home import ENTRIES, prepare
from dpip.store.backup import restore
from dpip.store.state.routing_table import routes_at

pytestmark = pytest.mark.process


def mode(path: Path) -> int:
    return stat.S_IMODE(path.stat().st_mode)


COMMANDS = [
    ("config", "set", "name", "x"),
    ("private", "list"),
    ("private", "token", "add", "ci"),
    ("rules", "route", "set", "acme-*", "private"),
    ("ipfs", "key", "gen", "mine"),
    ("mirror", "init", "--allow", "x"),
    ("store", "gc"),
    ("store", "verify"),
    ("store", "pins"),
]


@pytest.mark.parametrize("argv", COMMANDS, ids=" ".join)
def test_a_home_is_for_its_owner_whichever_command_makes_it(
    tmp_path: Path, argv: tuple[str, ...]
) -> None:
    home = tmp_path / "new" / "home"
    dpip(*argv, DPIP_HOME=str(home))
    assert mode(home) == 0o700
    # One that an earlier version made.
    home.chmod(0o755)
    dpip(*argv, DPIP_HOME=str(home))
    assert mode(home) == 0o700


def test_a_node_closes_an_old_home(tmp_path: Path) -> None:
    home = tmp_path / "home"
    with node(home, "--offline"):
        assert mode(home) == 0o700
    assert dpip("config", "set", "name", "x", DPIP_HOME=str(home)).returncode == 0
    for path in (home, *home.rglob("*")):
        path.chmod(0o755 if path.is_dir() else 0o644)
    with node(home, "--offline") as running:
        running.run_tasks()
        assert mode(home) == 0o700
        assert mode(home / "state.db") == 0o600
        unknown = {path.name.partition(".")[0] or path.name for path in home.iterdir()} - ENTRIES
        assert not unknown, "dpip.home has to know them, or it leaves an old home open"


def test_secrets_are_for_their_owner_also_in_a_directory_of_others(tmp_path: Path) -> None:
    project = tmp_path / "project"
    project.mkdir(mode=0o755)
    (project / "README").write_text("")
    (project / "config.toml").write_text("")
    for argv in (("config", "set", "index_url", "https://a:b@c.invalid"), ("private", "list")):
        for _ in range(2):
            assert dpip(*argv, DPIP_HOME=str(project)).returncode == 0
            assert mode(project) == 0o755
    assert mode(project / "config.toml") == mode(project / "state.db") == 0o600
    assert not (project / ".gitignore").exists()


@pytest.mark.promise(name="credentials")
def test_git_ignores_a_home_inside_a_repository(tmp_path: Path) -> None:
    subprocess.run(["git", "init", "-q", tmp_path], check=True)
    assert dpip("ipfs", "key", "gen", "mine", DPIP_HOME=str(tmp_path / ".dpip")).returncode == 0
    assert (tmp_path / ".dpip" / "keys" / "mine.pem").exists()
    assert not subprocess.check_output(["git", "-C", tmp_path, "status", "--porcelain"])


@pytest.mark.parametrize("before", [0o1777, 0o755])
def test_a_directory_that_everybody_shares_stays_open(tmp_path: Path, before: int) -> None:
    shared = tmp_path / "shared"
    shared.mkdir()
    shared.chmod(before)
    prepare(shared)
    assert mode(shared) == (before if before & stat.S_ISVTX else 0o700)


def test_a_restored_home_is_for_its_owner(tmp_path: Path) -> None:
    first, second = (str(tmp_path / name) for name in ("first", "second"))
    assert dpip("private", "list", DPIP_HOME=first).returncode == 0
    backup = str(tmp_path / "backup.tar")
    assert dpip("node", "backup", backup, DPIP_HOME=first).returncode == 0
    assert dpip("node", "restore", backup, DPIP_HOME=second).returncode == 0
    assert mode(tmp_path / "second") == 0o700
    assert mode(tmp_path / "second" / "state.db") == 0o600


@pytest.mark.promise(name="credentials")
def test_a_backup_of_packages_has_no_secret(tmp_path: Path) -> None:
    home, backup = tmp_path / "home", tmp_path / "backup.tar"
    with node(home, "--offline"):
        assert (
            dpip("config", "set", "cluster_secret", "x" * 32, DPIP_HOME=str(home)).returncode == 0
        )
        for change in (
            ("private", "token", "add", "name-of-a-token"),
            ("rules", "route", "set", "acme-*", "private"),
        ):
            assert dpip(*change, DPIP_HOME=str(home)).returncode == 0
    argv = ("node", "backup", str(backup))
    secrets = [b"PRIVATE KEY", b"x" * 32, (home / "owner.key").read_bytes(), b"name-of-a-token"]
    assert dpip(*argv, DPIP_HOME=str(home)).returncode == 0
    assert all(secret in backup.read_bytes() for secret in secrets)
    backup.unlink()
    assert dpip(*argv, "--packages-only", DPIP_HOME=str(home)).returncode == 0
    assert b"cache.db" in backup.read_bytes()
    assert not any(secret in backup.read_bytes() for secret in secrets)
    restore(backup, tmp_path / "restored")
    assert routes_at(tmp_path / "restored").source_of("acme-app") == "private"


def test_the_cache_of_answers_is_for_its_owner(tmp_path: Path) -> None:
    """It holds pages of private indexes."""
    argv = ("resolve", "x", "--no-index", "--find-links", str(tmp_path))
    dpip(*argv, DPIP_CACHE_DIR=str(tmp_path / "new" / "cache"))
    assert mode(tmp_path / "new" / "cache") == 0o700
