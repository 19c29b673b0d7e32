"""The index holds a long command at one of its steps, while another command runs to its end."""

import contextlib
import sys
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
from tests.at_once.commands import DISTURBING, LARGE, LONG, SMALL, Command
from tests.features.snapshots.exporting import export
from tests.lib.nodes import dpip
from tests.lib.waiting import until

from dpip.__main__ import main
from dpip.features.published import publish
from dpip.features.snapshots.importing import store_index
from dpip.features.snapshots.showing import verified_file
from dpip.features.snapshots.updates import pin_of_file
from dpip.home import Home
from dpip.ipfs.disk.leaves import ArchiveBlockstore
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]

STEPS = {
    "page": "/simple/desk/",
    "metadata": f"/packages/{LARGE.filename}.metadata",
    "file": f"/packages/{LARGE.filename}",
}
HELD = [(name, step) for name in LONG for step in STEPS if (name, step) != ("resolve", "file")]
"""`dpip resolve` downloads no file, and a skipped row must not count for a pair of values."""
BLOCK = Command("block lamp --why malware")


@contextlib.contextmanager
def held(index, path, command):
    """Run a command until it asks for a path, or has ended. Yield its future."""
    reached, released = threading.Event(), threading.Event()

    def hold(seen):
        if seen.path == path:
            reached.set()
            released.wait()

    index.script = hold
    with ThreadPoolExecutor() as threads:
        running = threads.submit(command)
        try:
            until(lambda: reached.is_set() or running.done())
            yield running
        finally:
            released.set()


def wait_until_small_file_is_stored(user, running):
    until(lambda: running.done() or any(Home(user.data).whole_archives.rglob(SMALL.filename)))


@pytest.mark.full_except(
    "install-file-block",
    "uv-file-restart",
    "prefetch-file-stop",
    "snapshot-file-gc",
    "wheelhouse-file-again",
)
@pytest.mark.pairwise
@pytest.mark.parametrize("other", ["block", "gc", "stop", "restart", "again"])
@pytest.mark.parametrize(("name", "step"), HELD)
def test_the_result_is_that_of_one_of_the_two_orders(user, index, name, step, other):
    command, out = LONG[name], user.project / "out"
    with (
        ThreadPoolExecutor() as threads,
        held(index, STEPS[step], lambda: command.run(user, out)) as running,
    ):
        if running.done():
            assert running.result().returncode == 0, running.result().stderr
            pytest.skip("the command has no such step")
        if step == "file" and name in {"prefetch", "snapshot", "wheelhouse"}:
            wait_until_small_file_is_stored(user, running)
        second = threads.submit((DISTURBING | {"block": BLOCK}).get(other, command).run, user, out)
        # The same command waits for the same answer.
        if other != "again":
            second.result()
    first, second = running.result(), second.result()

    assert second.returncode == 0, second.stderr
    assert "Traceback" not in first.stderr
    # A tool that the node has refused a file keeps its own exit code, as if the block came first.
    failure = 2 if name == "uv" and "Failed to download" in first.stderr else 1
    if other == "block" and first.returncode:
        assert first.returncode == failure, first.stderr
        assert "lamp" in first.stdout + first.stderr
        assert "blocked" in first.stdout + first.stderr
    else:
        assert first.returncode == 0, first.stdout + first.stderr + user.log()
        assert command.is_right(out, first), first.stdout + first.stderr
    if command.check and other != "block":
        checked = Command(command.check).run(user, out)
        assert checked.returncode == 0, checked.stdout + checked.stderr
    if other == "block" and command.installs:
        assert first.returncode == failure, "the block was made before the install had ended"
    assert not user.json("store", "verify")["findings"]


def test_the_size_limit_spares_what_a_running_snapshot_has_downloaded(user, index):
    user.dpip("config", "set", "store_size", "1kB")
    out = user.project / "out"
    with held(index, STEPS["file"], lambda: LONG["snapshot"].run(user, out)) as running:
        wait_until_small_file_is_stored(user, running)
        # The limit removes only files that have a CID, which the node gives them when it is idle.
        user.dpip("store", "pin", SMALL.filename)
        user.dpip("store", "unpin", SMALL.filename)
        assert SMALL.filename not in user.json("store", "gc", "--grace", "0")["over_limit"]
    assert running.result().returncode == 0, running.result().stderr
    assert (
        index.count(f"/packages/{SMALL.filename}")
        - index.count(f"/packages/{SMALL.filename}.metadata")
        == 1
    )


@pytest.mark.full_except("install")
@pytest.mark.parametrize("name", ["install", "pip", "uv", "download"])
def test_a_further_block_is_not_missed_either(user, index, name):
    user.dpip("block", "sofa", "--why", "malware")
    out = user.project / "out"
    with held(index, STEPS["file"], lambda: LONG[name].run(user, out)) as running:
        user.dpip(*BLOCK.arguments.split())
    done = running.result()
    assert (done.returncode, "lamp" in done.stderr, "blocked" in done.stderr) == (1, True, True)


@pytest.mark.full_except("stop")
@pytest.mark.parametrize("other", DISTURBING)
def test_the_sync_of_a_mirror_goes_on(user, index, other):
    user.dpip("mirror", "init", "--yes", "--allow", "lamp", "--allow", "desk")
    user.dpip("install", "lamp")
    with held(index, STEPS["file"], lambda: user.dpip("mirror", "sync")) as running:
        assert DISTURBING[other].run(user, user.project).returncode == 0
    running.result()
    assert user.json("mirror", "status")["complete"]


def test_a_block_is_not_missed_if_the_node_cannot_come_back(user, index):
    user.dpip("node", "start", "--index-url", index.url)
    script = "import os, sys; os.system(' && '.join(sys.argv[1:]))"
    dpip = f"{sys.executable} -m dpip"
    steps = [f"{dpip} {BLOCK.arguments}", f"{dpip} node stop"]
    done = user.dpip("run", "--", sys.executable, "-c", script, *steps, code=1)
    assert "blocked while the command was running" in done.stderr


def test_an_import_keeps_the_files_that_it_has_stored_so_far(user, tmp_path):
    car = tmp_path / "shop.car"
    export(car, [SMALL, LARGE])
    with opened(user.data) as archives, Databases(user.data) as databases:
        with verified_file(car, archives, databases, quiet=True) as snapshot:
            store_index(
                archives,
                databases.catalog,
                snapshot,
                pin_of_file(car),
                lambda *_: DISTURBING["gc"].run(user, car),
            )
        assert all(archives.named(file.filename) for file in (SMALL, LARGE))


def test_a_publication_keeps_the_files_that_it_has_listed(user, monkeypatch):
    user.dpip("download", "-d", "wheels", "-r", "requirements.txt")
    user.stop_node()
    write_project = publish.write_project

    def write_after_gc(blocks, project, files):
        if project.name == "desk":
            assert DISTURBING["gc"].run(user, user.project).returncode == 0
        return write_project(blocks, project, files)

    monkeypatch.setattr(publish, "write_project", write_after_gc)
    done = dpip("index", "publish", DPIP_HOME=str(user.data))
    assert done.returncode == 0, done.stderr
    assert DISTURBING["gc"].run(user, user.project).returncode == 0
    with opened(user.data) as archives:
        assert archives.has(LARGE.sha256)
    assert not user.json("store", "verify")["findings"]


@pytest.mark.full
@pytest.mark.parametrize("command", ["cat NAME", "cat CID", "car export CID -o OUT"])
def test_a_reader_of_ipfs_content_keeps_the_archive(user, monkeypatch, tmp_path, command):
    user.dpip("download", "-d", "wheels", "desk")
    user.stop_node()
    with opened(user.data) as archives:
        cid = archives.standard_cid(archives.add(LARGE.sha256, split=False))
    get, collections = ArchiveBlockstore.get, []

    def get_before_gc(store, wanted):
        block = get(store, wanted)
        if len(block) > 2**16 and not collections:
            collections.append(DISTURBING["gc"].run(user, user.project).returncode)
        return block

    monkeypatch.setattr(ArchiveBlockstore, "get", get_before_gc)
    words = {"NAME": LARGE.filename, "CID": str(cid), "OUT": str(tmp_path / "out.car")}
    argv = [words.get(word, word) for word in command.split()]
    monkeypatch.setenv("DPIP_HOME", str(user.data))
    with (tmp_path / "stdout").open("w") as stdout, contextlib.redirect_stdout(stdout):
        assert main(["ipfs", *argv]) == 0
    assert collections == [0]
    result = tmp_path / ("out.car" if "OUT" in command else "stdout")
    assert result.stat().st_size >= len(LARGE.content)
