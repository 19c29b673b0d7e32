"""A node whose home is gone, and commands that start, stop and restart one at the same time."""

import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.at_once.commands import LONG
from tests.lib.asking import ask
from tests.lib.waiting import until

from dpip.base.system.databases import mark_damaged
from dpip.base.system.locks import try_lock
from dpip.home import Home
from dpip.ipc.admin import AdminCommand, AnswerLost, RepeatableCommand, ask_if_running
from dpip.ipc.process import is_alive, read_record

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]


@pytest.mark.parametrize("loss", ["home", "lock"])
def test_a_node_ends_when_its_lock_is_gone_and_writes_nothing_more(user, loss):
    user.dpip("install", "lamp")
    node, lock = read_record(user.data), Home(user.data).node_lock
    if loss == "home":
        user.data.rename(user.home / "moved")
    else:
        lock.unlink()
        lock.touch()
    with pytest.raises(OSError):  # noqa: PT011 - refused or reset, by who is first
        ask(node.url, "/simple/lamp/")
    until(lambda: not is_alive(node))
    assert loss == "lock" or not user.data.exists()


def test_an_idle_node_ends_too(user):
    user.dpip("node", "start")
    node = read_record(user.data)
    shutil.move(user.data, user.home / "moved")
    until(lambda: not is_alive(node))


def test_restarts_at_once_all_succeed_and_keep_the_options(user):
    user.dpip("node", "start", "--name", "chosen")
    before = read_record(user.data)
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda _: user.dpip("node", "restart"), range(3)))
    assert read_record(user.data).pid != before.pid
    assert "chosen" in user.dpip("status", "--json").stdout


def test_a_suspended_command_does_not_hold_up_an_install(user):
    user.dpip("install", "lamp")
    release = try_lock(Home(user.data).node_users / "users.lock")
    try:
        user.dpip("install", "desk")
    finally:
        release()


def test_no_command_replaces_a_database_under_a_running_node(user):
    user.dpip("install", "lamp")
    catalog = Home(user.data).catalog
    before = catalog.stat().st_ino
    mark_damaged(catalog)
    user.dpip("store", "gc", code=None)
    assert catalog.stat().st_ino == before

    user.dpip("node", "restart")
    assert list(user.data.glob("cache.damaged-*.db"))


@pytest.mark.parametrize("name", ["install", "wheelhouse", "resolve-download"])
def test_three_writers_of_one_new_folder(user, name):
    command, out = LONG[name], user.project / "new" / "out"
    out.parent.mkdir()
    with ThreadPoolExecutor() as threads:
        for done in threads.map(lambda _: command.run(user, out), range(3)):
            assert done.returncode == 0, done.stderr
            assert "Collecting" not in done.stdout, "pip has done the job"
    assert command.is_right(out, done)


def test_a_download_removes_the_part_of_a_file_that_is_complete(user):
    command, out = LONG["resolve-download"], user.project / "out"
    command.run(user, out)
    (out / "lamp-1.0-py3-none-any.whl.part").write_bytes(b"of a killed command")
    assert command.is_right(out, command.run(user, out))


def test_stops_beside_restarts_all_succeed(user):
    user.dpip("node", "start")
    with ThreadPoolExecutor() as threads:
        list(threads.map(lambda action: user.dpip("node", action), ["restart", "stop"] * 2))


def test_maintenance_ends_with_its_node(tmp_path):
    ended = subprocess.Popen([sys.executable, "-c", ""])
    ended.wait()
    worker = [sys.executable, "-m", "dpip.node.maintenance.worker", str(ended.pid)]
    done = subprocess.run([*worker, tmp_path / "home", "0", "0"], check=False)
    assert (done.returncode, list(tmp_path.iterdir())) == (1, [])


@pytest.mark.parametrize("kind", [AdminCommand, RepeatableCommand])
def test_only_a_harmless_change_is_sent_to_the_next_node(user, kind):
    user.dpip("node", "start")
    sent = []

    def question(admin):
        sent.append(admin.node.pid)
        if len(sent) > 1:
            return "answered"
        with admin._request(kind("reload"), "", "{}", None):
            user.dpip("node", "restart")
            raise ConnectionResetError

    if kind is RepeatableCommand:
        assert ask_if_running(user.data, question) == "answered"
    else:
        with pytest.raises(AnswerLost):
            ask_if_running(user.data, question)
    assert len(set(sent)) == (2 if kind is RepeatableCommand else 1)
