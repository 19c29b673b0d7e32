"""A publishes, B installs, A is switched off, and C installs from B."""

from __future__ import annotations

import contextlib
import re
import sys
import urllib.error
from typing import TYPE_CHECKING, Any

import pytest
from tests.features.published.following.commands import ask, get, run, sync
from tests.features.published.with_kubo import install, mounted
from tests.ipfs import swarms
from tests.ipfs.kubo.kubo_client import KuboClient
from tests.ipfs.trees import has_all
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node, node_process
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.home import Home
from dpip.ipc.process import read_record
from dpip.ipfs import ipns
from dpip.ipfs.cid import CID
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.ipns.record_stores import DiskRecords

if TYPE_CHECKING:
    import subprocess
    from pathlib import Path

    from tests.ipfs.kubo import daemon as scratch

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

DEMO = wheel("demo", "1.0", requires=["needed"], size=1_500_000)
NEEDED, UNUSED = wheel("needed", "1.0"), wheel("unused", "1.0")
NO_UPSTREAM = "--index-url", "http://127.0.0.1:9/"
NOBODY_HAS = str(CID.parse("f01701220" + "0" * 64))


def publish(home: Path, upstream: FixtureIndex | None = None) -> Any:
    """Publish three projects; unless it is given, their upstream is gone afterwards."""
    with contextlib.nullcontext(upstream) if upstream else FixtureIndex() as index:
        index.switches.serial = None
        for name, file in {"demo": DEMO, "needed": NEEDED, "unused": UNUSED}.items():
            index.add(name, file)
        run(home, "mirror", "init", "--index-url", index.url, "--publish", "self")
        done = ask(home, "mirror", "sync") if read_record(home) else sync(home)
        return done["published"]


def serves(url: str) -> bool:
    """Return whether a gateway has all that pip needs of the index at a URL."""
    try:
        for name, file in {"demo": DEMO, "needed": NEEDED}.items():
            get(f"{url}/{name}/{file.filename}.metadata")
            assert get(f"{url}/{name}/{file.filename}") == file.content
    except urllib.error.HTTPError as error:
        error.close()
        return False
    return True


def installs(index_url: str, into: Path) -> bool:
    install(index_url, into)
    return sorted(path.name for path in into.glob("*-info")) == [
        "demo-1.0.dist-info",
        "needed-1.0.dist-info",
    ]


@pytest.mark.full
def test_with_the_built_in_engine(tmp_path: Path) -> None:
    a, b, c = (tmp_path / name for name in "abc")
    name = publish(a)["name"]
    with node_process(a, "--offline") as publisher:
        run(b, "index", "use", f"{name}@{publisher.url}")
        with node_process(b, *NO_UPSTREAM) as follower:
            assert installs(follower.simple, tmp_path / "at-b")
            publisher.kill()
            until(lambda: serves(f"{follower.url}/ipns/{name}"))
    run(b, "store", "gc", "--grace", "0")
    with node_process(b, *NO_UPSTREAM) as follower:
        assert installs(f"{follower.url}/ipns/{name}/", tmp_path / "plain")
        run(c, "index", "use", "--only", f"{name}@{publisher.url}+{follower.url}")
        with node_process(c, *NO_UPSTREAM) as newcomer:
            assert installs(newcomer.simple, tmp_path / "at-c")
            with pytest.raises(urllib.error.HTTPError, match="503") as refused:
                get(f"{newcomer.simple}unused/")
            refused.value.close()
            with pytest.raises(urllib.error.HTTPError, match="503") as refused:
                get(f"{newcomer.url}/readyz")
            with refused.value as answer:
                assert b"followed indexes" in answer.read()
        run(tmp_path / "d", "index", "use", name)
        with node_process(tmp_path / "d", *NO_UPSTREAM, "--first-contact", follower.url) as peer:
            until(lambda: ask(tmp_path / "d", "index", "list")[0]["root"])
            assert DEMO.sha256.encode() in get(f"{peer.simple}demo/")


def test_whole_index_is_kept_and_followed(tmp_path: Path) -> None:
    a, b = tmp_path / "a", tmp_path / "b"
    newer = wheel("unused", "2.0")

    def pins() -> dict[str, str]:
        return {pin["name"]: f"/ipfs/{pin['cid']}" for pin in ask(b, "store", "pins")}

    with FixtureIndex() as upstream, node(a, "--index-url", upstream.url) as publisher:
        head = publish(a, upstream)
        run(b, "index", "use", "--keep", f"{head['name']}@{publisher.url}")
        assert has_all(b, head["root"])
        upstream.add("unused", newer)
        root = ask(a, "mirror", "sync")["published"]["root"]
        assert root != head["root"]
        with node(b, *NO_UPSTREAM) as follower:
            follower.schedule_tasks("index heads", "whole indexes", "used projects of indexes")
            until(lambda: set(pins().values()) == {root})
    run(b, "store", "gc", "--cache", "--grace", "0")
    assert has_all(b, root)
    assert newer.filename in run(b, "ipfs", "ls", f"{root}/unused")
    run(b, "index", "remove", head["name"])
    assert pins() == {}


def test_an_index_that_cannot_be_kept_does_not_hold_up_the_next(tmp_path: Path) -> None:
    a, b = tmp_path / "a", tmp_path / "b"
    with FixtureIndex() as upstream, node(a, "--index-url", upstream.url) as publisher:
        head = publish(a, upstream)
        run(b, "index", "use", "--keep", NOBODY_HAS)
        run(b, "index", "use", "--keep", f"{head['name']}@{publisher.url}")
        upstream.add("unused", wheel("unused", "2.0"))
        root = ask(a, "mirror", "sync")["published"]["root"]
        with node(b, *NO_UPSTREAM) as follower:
            follower.schedule_tasks("index heads", "whole indexes")
            until(lambda: root in [f"/ipfs/{pin['cid']}" for pin in ask(b, "store", "pins")])


def test_the_pin_of_an_index_that_was_never_saved_is_removed() -> None:
    assert dpip("index", "use", "--keep", f"{NOBODY_HAS}@http://127.0.0.1:9").returncode != 0
    assert "followed" in dpip("store", "pins").stdout
    assert dpip("index", "remove", NOBODY_HAS).returncode == 0
    assert "followed" not in dpip("store", "pins").stdout


def test_nothing_is_fetched_if_a_variable_decides_what_is_followed() -> None:
    index = f"{NOBODY_HAS}@http://127.0.0.1:9"
    assert "unset it" in dpip("index", "use", "--keep", index, DPIP_FOLLOWED_INDEXES="").stderr


@pytest.mark.full
def test_lock_file_works_for_a_colleague_who_follows_the_index(tmp_path: Path) -> None:
    name = publish(tmp_path / "a")["name"]
    project = '[project]\nname = "app"\nversion = "1"\ndependencies = ["demo"]\n'
    (tmp_path / "pyproject.toml").write_text(project)
    uv = "run", "--", str(programs.require("uv")), "--no-cache", "--directory", str(tmp_path)

    with node(tmp_path / "a", "--offline") as publisher, FixtureIndex() as upstream:

        def through(home: str, *argv: str) -> subprocess.CompletedProcess[str]:
            environ = {"DPIP_HOME": str(tmp_path / home), "DPIP_INDEX_URL": upstream.url}
            with node(tmp_path / home, DPIP_INDEX_URL=upstream.url):
                return dpip(
                    *argv, UV_DEFAULT_INDEX=upstream.url, UV_PYTHON=sys.executable, **environ
                )

        run(tmp_path / "b", "index", "use", f"{name}@{publisher.url}")
        assert "files of demo, needed come from a followed" in through("b", *uv, "lock").stderr
        locked = (tmp_path / "uv.lock").read_text()
        failed = through("b", *uv, "add", "demo>=99")
        assert failed.returncode == 1
        assert (tmp_path / "uv.lock").read_text() == locked
        assert "a lock file" not in failed.stderr
        script = tmp_path / "job.py"
        script.write_text("# /// script\n# dependencies = ['demo']\n# ///\nimport demo\n")
        for argv in (("run", "job.py"), ("pip", "compile", "pyproject.toml")):
            without_lock = through("b", *uv, *argv)
            assert (without_lock.returncode, "lock file" in without_lock.stderr) == (0, False)
        assert "a lock file" in through("b", *uv, "lock", "--script", "job.py").stderr
        uvx = str(programs.require("uv").with_name("uvx")), "--no-cache", "--from", "demo"
        assert "lock file" not in through("b", "run", "--", *uvx, "python", "-V").stderr
        resolved = through("b", "resolve", "demo", "--format", "pylock")
        assert (resolved.returncode, resolved.stdout) == (2, "")
        assert "no URL for demo, needed but that of this machine's node" in resolved.stderr
        assert "dpip index use INDEX" in through("c", *uv, "sync", "--frozen").stderr
        run(tmp_path / "c", "index", "use", "--only", f"{name}@{publisher.url}")
        synced = through("c", *uv, "sync", "--locked")
        assert "demo==1.0" in synced.stderr
        assert synced.returncode == 0


def test_node_names_the_last_root_of_an_expired_head(tmp_path: Path) -> None:
    key, root = PrivateKey.generate(), CID.of(b"root")
    record = ipns.create(key, f"/ipfs/{root}", sequence=1, expires=1)
    DiskRecords(Home(tmp_path / "b").ipns_records).put(key.name, record.raw, 0)
    with node(tmp_path / "b", "--offline") as follower:
        run(tmp_path / "c", "index", "use", f"{key.name.encode('k')}@{follower.url}")
        (row,) = ask(tmp_path / "c", "index", "refresh", "--wait", code=1)
        assert f"`dpip index use {root}@{follower.url}`" in row["error"]["hint"]
        with pytest.raises(urllib.error.HTTPError) as refused:
            get(f"{follower.url}/ipns/{key.name.encode('k')}/")
        with refused.value as answer:
            assert re.search(f"expired at 1970.*{root}", answer.read().decode())


def test_mirror_of_a_closed_index_needs_no_upstream(tmp_path: Path) -> None:
    name, b = publish(tmp_path / "a")["name"], tmp_path / "b"
    with node(tmp_path / "a", "--offline") as publisher:
        run(b, "index", "use", "--only", f"{name}@{publisher.url}")
        run(b, "mirror", "init", "--allow", "needed", *NO_UPSTREAM)
        assert ask(b, "mirror", "sync")["stored"] == 1


@pytest.mark.full
def test_with_kubo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b, c = (tmp_path / name for name in "abc")
    at_a, at_b, at_c = swarms.members(tmp_path, "ABC", pubsub=False, routing="dhtserver")

    def use(daemon: scratch.Kubo) -> None:
        monkeypatch.setenv("DPIP_KUBO", daemon.api)

    def join(daemon: scratch.Kubo, to: scratch.Kubo) -> None:
        swarms.connect(daemon, to)
        for one in (daemon, to):
            until(lambda: b'"ID"' in one.rpc("stats/dht"))  # noqa: B023 - called at once

    with contextlib.ExitStack() as stack:
        for daemon in (at_a, at_b, at_c):
            stack.callback(daemon.stop)
        at_a.start()
        at_b.start()
        join(at_b, at_a)
        run(a, "config", "set", "share_upstream", "on")
        use(at_a)
        head = publish(a)
        name, root = head["name"], CID.parse(head["root"].removeprefix("/ipfs/"))
        # No node runs at A: the command has updated the daemon.
        assert serves(f"{at_a.gateway}/ipns/{name}")

        use(at_b)
        run(b, "index", "use", "--only", name)
        with node(b, *NO_UPSTREAM) as follower, KuboClient(at_b.api) as rpc:
            follower.schedule_tasks("used projects of indexes", "IPFS daemon")
            assert installs(follower.simple, tmp_path / "at-b")
            at_a.stop()
            until(
                lambda: (
                    len([*filter(None, rpc.pins().values())]) == 2 and mounted(rpc, name) == root
                ),
                60,
            )
        run(b, "store", "gc", "--grace", "0")
        at_b.stop()
        at_b.start()
        at_b.rpc("repo/gc")
        with KuboClient(at_b.api) as rpc:
            held = {cid.multihash for cid in rpc.refs_local()}
        assert CID.of(UNUSED.content).multihash not in held

        at_c.start()
        join(at_c, at_b)
        use(at_c)
        assert installs(f"{at_b.gateway}/ipns/{name}/", tmp_path / "plain")
        assert DEMO.filename in run(c, "ipfs", "ls", f"/ipns/{name}/demo")
        with FixtureIndex() as upstream, monkeypatch.context() as patched:
            upstream.add("demo", DEMO)
            patched.setenv("DPIP_INDEX_URL", upstream.url)
            assert ask(c, "store", "verify", "--index", name, "demo")["files"] == 1
        run(c, "index", "use", name)
        with node(c, *NO_UPSTREAM) as newcomer:
            assert installs(newcomer.simple, tmp_path / "at-c")

        # Kubo redirects `localhost` to a subdomain.
        monkeypatch.delenv("DPIP_KUBO")
        gateway = at_b.gateway.replace("127.0.0.1", "localhost")
        run(tmp_path / "d", "index", "use", f"{name}@{gateway}")
        assert ask(tmp_path / "d", "index", "refresh", "--wait")[0]["root"] == head["root"]
