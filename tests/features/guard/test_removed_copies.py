"""What `who-has` and the alarms say once a bad release has left an environment."""

from __future__ import annotations

import json
import shutil
import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.programs import require
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.features.guard.policy.store import (
    _HISTORY,
    _INSTALLS,
    _LATEST_TIMES,
    GuardHistory,
    SentFile,
)
from dpip.home import Home, prepare

pytestmark = pytest.mark.process
BAD = wheel("lamp", "2.0")


@pytest.fixture
def user(machine: Machine, index: FixtureIndex) -> Machine:
    """A user with rules, who has installed lamp 2.0."""
    index.add("lamp", wheel("lamp", "1.0"), BAD)
    machine.dpip("block", "other", "--why", "drill")
    machine.dpip("install", "lamp")
    return machine


def state(machine: Machine, subject: str = "lamp==2.0") -> str:
    [node] = machine.json("rules", "who-has", subject)["nodes"]
    return str(node["state"])


def alarms(machine: Machine) -> list[str]:
    return [alarm["kind"] for alarm in machine.json("status")["alarms"]]


@pytest.mark.parametrize("subject", ["lamp==2.0", BAD.sha256], ids=["release", "hash"])
def test_an_alarm_ends_with_the_last_copy(user: Machine, subject: str) -> None:
    shutil.copytree(user.project / ".venv", second := user.project / "second", symlinks=True)
    user.dpip("rules", "who-has", "lamp", VIRTUAL_ENV=str(second))
    user.dpip("block", subject, "--why", "steals")
    user.dpip("install", "lamp==1.0")
    assert (state(user, subject), alarms(user)) == ("installed", ["blocked-served"])
    shutil.rmtree(second)
    assert (state(user, subject), alarms(user)) == ("gone", [])
    assert f"gone from {second.resolve()}" in user.dpip("rules", "who-has", subject).stdout


def test_whoever_has_moved_on_before_the_block_gets_no_alarm(user: Machine) -> None:
    user.dpip("install", "lamp==1.0")
    user.dpip("block", "lamp==2.0", "--why", "steals")
    assert (state(user), alarms(user)) == ("gone", [])


def test_an_earlier_removal_says_nothing_about_a_later_download(user: Machine) -> None:
    user.dpip("install", "lamp==1.0")
    user.dpip("download", "lamp==2.0", "-d", "elsewhere")
    user.dpip("block", "lamp==2.0", "--why", "steals")
    assert (state(user), alarms(user)) == ("downloaded", ["blocked-served"])


def test_a_project_that_has_moved_is_not_taken_for_repaired(user: Machine) -> None:
    user.dpip("install", "lamp==1.0", "--target", "shop/site")
    user.dpip("block", "lamp==1.0", "--why", "steals")
    assert state(user, "lamp==1.0") == "installed"
    (user.project / "shop").rename(user.home / "shop-old")
    assert (state(user, "lamp==1.0"), alarms(user)) == ("downloaded", ["blocked-served"])
    assert str(user.project.resolve() / "shop") in user.dpip("rules", "dismiss", "lamp==1.0").stdout
    assert (state(user, "lamp==1.0"), alarms(user)) == ("dismissed", [])


@pytest.mark.parametrize(
    "install",
    [("install",), ("install", "--use-pip"), ("run", "--", "uv", "pip", "install")],
    ids=["fast path", "pip", "uv"],
)
def test_the_download_of_a_recorded_install_is_not_listed_even_without_rules(
    machine: Machine, index: FixtureIndex, install: tuple[str, ...]
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), BAD)
    install = tuple(str(require("uv")) if word == "uv" else word for word in install)
    machine.dpip(*install, "lamp", UV_DEFAULT_INDEX=index.url)
    machine.dpip(*install, "lamp==1.0", UV_DEFAULT_INDEX=index.url)
    copies = machine.json("rules", "who-has", "lamp==2.0")["copies"]
    assert sorted(copy["kind"] for copy in copies) == ["removed", "stored"]


@pytest.mark.parametrize("is_first", [True, False], ids=["before", "beside"])
def test_an_install_does_not_explain_another_download(
    machine: Machine, index: FixtureIndex, is_first: bool
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), BAD)
    commands = [("install", "lamp"), ("download", "lamp", "-d", "elsewhere")]
    for command in reversed(commands) if is_first else commands:
        machine.dpip(*command)
    machine.dpip("install", "lamp==1.0")
    assert state(machine) == "downloaded"


def test_a_dismissal_hides_neither_an_install_nor_a_later_download(user: Machine) -> None:
    user.dpip("download", "lamp==2.0", "-d", "first")
    user.dpip("rules", "dismiss", "lamp==2.0")
    assert state(user) == "installed"
    user.dpip("install", "lamp==1.0")
    assert state(user) == "dismissed"
    user.dpip("rules", "dismiss", "lamp==2.0", code=2)
    user.dpip("download", "lamp==2.0", "-d", "second")
    assert state(user) == "downloaded"


@pytest.mark.parametrize("argument", ["lamp", "--all"])
def test_ending_an_alarm_dismisses_only_its_release(user: Machine, argument: str) -> None:
    user.dpip("download", "lamp==1.0", "-d", "elsewhere")
    user.dpip("download", "lamp==2.0", "-d", "elsewhere")
    user.dpip("block", "lamp==1.0", "--why", "steals")
    user.dpip("rules", "dismiss", argument)
    copies = user.json("rules", "who-has", "lamp")["copies"]
    kinds = {(copy["release"], copy["kind"]) for copy in copies}
    assert {("lamp==1.0", "dismissed"), ("lamp==2.0", "downloaded")} <= kinds


def test_the_alarm_returns_with_its_environment(user: Machine) -> None:
    user.dpip("block", "lamp==2.0", "--why", "steals")
    away = (user.project / ".venv").rename(user.project / "away")
    assert alarms(user) == []
    away.rename(user.project / ".venv")
    assert (state(user), alarms(user)) == ("installed", ["blocked-served"])


def test_an_environment_that_cannot_be_read_counts_as_unchanged(user: Machine) -> None:
    user.dpip("block", "lamp==2.0", "--why", "steals")
    shutil.rmtree(environment := user.project / ".venv")
    environment.touch()
    assert (state(user), alarms(user)) == ("installed", ["blocked-served"])


def test_the_alarm_about_malware_outlives_the_copy(user: Machine, tmp_path: Path) -> None:
    affected = {"package": {"ecosystem": "PyPI", "name": "lamp"}, "versions": ["2.0"]}
    (feed := tmp_path / "feed.json").write_text(json.dumps({"id": "MAL-1", "affected": [affected]}))
    user.dpip("config", "set", "osv_feeds", feed)
    user.dpip("node", "restart")
    until(lambda: alarms(user) == ["malware-served"])
    user.dpip("install", "lamp==1.0")
    assert (state(user), alarms(user)) == ("gone", ["malware-served"])
    user.dpip("rules", "dismiss", "lamp==2.0")
    assert alarms(user) == []


@pytest.mark.parametrize("variable", ["XDG_CACHE_HOME", "POETRY_CACHE_DIR"])
def test_the_folder_of_poetry_is_searched_although_dpip_was_never_used_there(
    machine: Machine, index: FixtureIndex, variable: str
) -> None:
    index.add("lamp", BAD)
    del machine.environ["VIRTUAL_ENV"]
    shutil.rmtree(machine.project / ".venv")
    machine.environ[variable] = str(machine.home / "poetry")
    source = f"source = [{{ name = 'a', url = '{index.url}' }}]"
    needs = "dependencies = { python = '*', lamp = '*' }"
    machine.write({"pyproject.toml": f"[tool.poetry]\npackage-mode = false\n{needs}\n{source}"})
    machine.call(require("poetry"), "install", "-n")
    (machine.project / "poetry.lock").unlink()
    assert state(machine) == "installed"


@pytest.mark.parametrize("version", [1, 2, 3])
def test_a_history_of_an_earlier_format_keeps_all(tmp_path: Path, version: int) -> None:
    rows = "INSERT INTO requests VALUES ('lamp', 0); INSERT INTO downloads VALUES ('key', 'al', 1);"
    install = "INSERT INTO installs VALUES ('lamp', '2.0', '/shop', 1);"
    steps = [_HISTORY + rows, _INSTALLS + install, _LATEST_TIMES]
    prepare(tmp_path)
    Home(tmp_path).download_history.parent.mkdir(exist_ok=True)
    with closing(sqlite3.connect(Home(tmp_path).download_history)) as database:
        database.executescript(f"{''.join(steps[:version])} PRAGMA user_version={version}")
    with closing(GuardHistory(tmp_path)) as history:
        assert history.downloads(["key"]) == [("key", "al", "", 1.0, False)]
        history.add([], {SentFile("key", "al"): 2.0})
        history.dismiss_copies([SentFile("key", "al")], [])
        assert history.downloads(["key"]) == [("key", "al", "", 1.0, True)]
        assert history.installs("lamp") == ([("2.0", "/shop", 1.0, False)] if version > 1 else [])
        assert history.requested_among(["lamp", "desk"]) == {"lamp"}
