"""What a command installs does not depend on which command has started the node."""

from __future__ import annotations

import json
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import wheel

from dpip import settings
from dpip.home import Home

pytestmark = [pytest.mark.process, pytest.mark.unforked]


@pytest.fixture
def public(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PublicIndex]:
    with PublicIndex(folder=tmp_path) as index:
        index.add("lamp", wheel("lamp", "1.0"))
        for name, value in {**index.variables, "DPIP_PORT": "0", "VIRTUAL_ENV": sys.prefix}.items():
            monkeypatch.setenv(name, value)
        yield index
        dpip("node", "stop")


@pytest.fixture
def stranger() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lamp", wheel("lamp", "9.0"))
        yield index


def download(folder: Path, **variables: str) -> list[str]:
    done = dpip("download", "--no-cache-dir", "--dest", str(folder), "lamp", **variables)
    return [path.name.split("-")[1] for path in folder.glob("*")] if not done.returncode else []


@pytest.mark.promise(name="command-settings")
@pytest.mark.full_except("PIP_INDEX_URL")
@pytest.mark.parametrize("variable", ["PIP_INDEX_URL", "DPIP_INDEX_URL"])
def test_index_of_one_command_is_not_used_for_the_next(
    public: PublicIndex, stranger: FixtureIndex, tmp_path: Path, variable: str
) -> None:
    assert download(tmp_path / "first", **{variable: stranger.url}) == ["9.0"]
    assert dpip("resolve", "--no-annotate", "lamp").stdout == "lamp==1.0\n"
    assert download(tmp_path / "second") == ["1.0"]
    resolved = dpip("resolve", "--no-annotate", "lamp", **{variable: stranger.url})
    assert resolved.stdout == "lamp==9.0\n"


@pytest.mark.promise(name="command-settings")
def test_trusted_host_of_one_command_is_not_trusted_for_the_next(
    public: PublicIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("SSL_CERT_FILE")
    monkeypatch.delenv("REQUESTS_CA_BUNDLE")
    monkeypatch.setenv("PIP_RETRIES", "0")
    assert download(tmp_path / "first", PIP_TRUSTED_HOST=" ".join(public.hosts)) == ["1.0"]
    assert download(tmp_path / "second") == []


@pytest.mark.promise(name="command-settings")
@pytest.mark.full
def test_cooldown_of_one_command_ends_with_it(public: PublicIndex, tmp_path: Path) -> None:
    assert dpip("config", "set", "cooldown", "5000 weeks").returncode == 0
    assert download(tmp_path / "first", DPIP_COOLDOWN="0") == ["1.0"]
    assert download(tmp_path / "second") == []


def test_node_in_use_is_not_restarted_with_other_settings(public: PublicIndex) -> None:
    waiting = [sys.executable, "-c", "print(flush=True); input()"]
    with subprocess.Popen(
        [sys.executable, "-m", "dpip", "run", "--", *waiting],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        env={**os.environ, "DPIP_COOLDOWN": "1 day"},
    ) as first:
        assert first.stdout is not None
        first.stdout.readline()
        second = dpip("run", "--", sys.executable, "-c", "pass")
        first.communicate(b"\n")
    assert second.returncode == 5
    assert "another command is using the node with another DPIP_COOLDOWN" in second.stderr


def test_node_in_use_does_not_lend_its_certificates(
    public: PublicIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    waiting = [sys.executable, "-c", "print(flush=True); input()"]
    command = [sys.executable, "-m", "dpip", "run", "--", *waiting]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as first:
        assert first.stdout is not None
        first.stdout.readline()
        monkeypatch.delenv("SSL_CERT_FILE")
        monkeypatch.delenv("REQUESTS_CA_BUNDLE")
        second = download(tmp_path / "second", PIP_RETRIES="0")
        first.communicate(b"\n")
    assert second == []


def test_configuration_file_of_one_command_is_not_used_for_the_next(
    public: PublicIndex, stranger: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PIP_CONFIG_FILE", raising=False)
    monkeypatch.delenv("DPIP_INDEX_URL", raising=False)
    for name, index in (("first", stranger), ("second", public)):
        (tmp_path / name / "pip").mkdir(parents=True)
        (tmp_path / name / "pip" / "pip.conf").write_text(f"[global]\nindex-url = {index.url}\n")
    found = [
        dpip("resolve", "--no-annotate", "lamp", XDG_CONFIG_HOME=str(tmp_path / name)).stdout
        for name in ("first", "second")
        if download(tmp_path / f"{name}-files", XDG_CONFIG_HOME=str(tmp_path / name))
    ]
    assert found == ["lamp==9.0\n", "lamp==1.0\n"]


def test_node_that_the_user_started_refuses_other_settings(public: PublicIndex) -> None:
    assert dpip("node", "start", DPIP_COOLDOWN="1 day").returncode == 0
    run = ("run", "--", sys.executable, "-c", "pass")
    assert dpip(*run).returncode == dpip(*run, DPIP_COOLDOWN="1 day").returncode == 0
    refused = dpip(*run, DPIP_COOLDOWN="1 week")
    assert refused.returncode == 5
    assert "DPIP_COOLDOWN would change it for everybody" in refused.stderr


def test_start_replaces_a_node_that_has_started_by_itself(public: PublicIndex) -> None:
    assert dpip("run", "--", sys.executable, "-c", "pass").returncode == 0
    start = ("node", "start", "--port", "0", "--name", "chosen")
    while_in_use = dpip("run", "--", sys.executable, "-m", "dpip", *start)
    assert while_in_use.returncode == 5, while_in_use.stderr
    assert dpip(*start).returncode == 0
    assert '"chosen"' in dpip("status", "--json").stdout
    assert dpip(*start).returncode == 5


@pytest.mark.parametrize("line", ["hot_size = 5", "lan = 'perhaps'", "no TOML"])
def test_invalid_settings_do_not_keep_a_node_from_being_stopped(
    public: PublicIndex, line: str
) -> None:
    assert dpip("node", "start").returncode == 0
    config = Home(settings.find_home()).config
    config.write_text(line)
    stopped = dpip("node", "stop")
    config.unlink()
    assert stopped.stdout.startswith("Stopped "), stopped.stderr


@pytest.mark.full
def test_one_command_changes_nothing_for_a_node_that_begins_to_serve(
    public: PublicIndex, tmp_path: Path
) -> None:
    assert dpip("config", "set", "cooldown", "1 day").returncode == 0
    assert download(tmp_path / "first", DPIP_COOLDOWN="0") == ["1.0"]
    assert dpip("private", "token", "add", "ci", "--read-only").returncode == 0
    assert dpip("node", "restart").returncode == 0
    assert json.loads(dpip("status", "--json").stdout)["cooldown"] == 86400


@pytest.mark.promise(name="command-settings")
def test_one_command_changes_nothing_for_the_members_of_a_team(
    public: PublicIndex, tmp_path: Path
) -> None:
    def cooldown() -> float:
        return float(json.loads(dpip("status", "--json").stdout)["cooldown"])

    assert dpip("config", "set", "cooldown", "1 day").returncode == 0
    assert download(tmp_path / "first", DPIP_COOLDOWN="0") == ["1.0"]
    assert dpip("invite", "alice").returncode == 0
    assert cooldown() == 86400
    for _ in ("while the node runs", "and when the command would start it"):
        refused = dpip("download", "lamp", DPIP_COOLDOWN="0")
        assert refused.returncode == 5
        assert "DPIP_COOLDOWN would change it for everybody" in refused.stderr
        dpip("node", "stop")
