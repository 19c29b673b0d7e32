"""A publishes, B installs, A is switched off, and C installs from B."""

from __future__ import annotations

import contextlib
import urllib.error
from typing import TYPE_CHECKING, Any

import pytest
from tests.ipfs import swarms
from tests.node.nodes import node
from tests.peers.processes import until
from tests.published.test_following import ask, get, run
from tests.published.test_kubo import install, mounted
from tests.simple.fixture_index import FixtureIndex, wheel

from dpip.ipfs.cid import CID
from dpip.ipfs.kubo.rpc import Kubo

if TYPE_CHECKING:
    from pathlib import Path

    from tests.ipfs import kubo as scratch

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

DEMO = wheel("demo", "1.0", requires=["needed"], size=1_500_000)
NEEDED, UNUSED = wheel("needed", "1.0"), wheel("unused", "1.0")
NO_UPSTREAM = "--index-url", "http://127.0.0.1:9/"


def publish(home: Path, upstream: FixtureIndex | None = None) -> Any:
    """Publish three projects; unless it is given, their upstream is gone afterwards."""
    with contextlib.nullcontext(upstream) if upstream else FixtureIndex() as index:
        index.switches.serial = None
        for name, file in {"demo": DEMO, "needed": NEEDED, "unused": UNUSED}.items():
            index.add(name, file)
        run(home, "mirror", "init", "--index-url", index.url, "--publish", "self")
        return ask(home, "mirror", "sync")["published"]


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


def test_with_the_built_in_engine(tmp_path: Path) -> None:
    a, b, c = (tmp_path / name for name in "abc")
    name = publish(a)["name"]
    with node(a, "--offline") as publisher:
        run(b, "index", "use", f"{name}@{publisher.url}")
        with node(b, *NO_UPSTREAM) as follower:
            assert installs(follower.simple, tmp_path / "at-b")
            publisher.kill()
            until(lambda: serves(f"{follower.url}/ipns/{name}"), 60)
    run(b, "gc", "--grace", "0")
    with node(b, *NO_UPSTREAM) as follower:
        assert installs(f"{follower.url}/ipns/{name}/", tmp_path / "plain")
        run(c, "index", "use", "--only", f"{name}@{publisher.url}+{follower.url}")
        with node(c, *NO_UPSTREAM) as newcomer:
            assert installs(newcomer.simple, tmp_path / "at-c")
            with pytest.raises(urllib.error.HTTPError, match="503") as refused:
                get(f"{newcomer.simple}unused/")
            refused.value.close()
            with pytest.raises(urllib.error.HTTPError, match="503") as refused:
                get(f"{newcomer.url}/readyz")
            with refused.value as answer:
                assert b"followed indexes" in answer.read()
        run(tmp_path / "d", "index", "use", name)
        with node(tmp_path / "d", *NO_UPSTREAM, "--first-contact", follower.url) as peer:
            until(lambda: ask(tmp_path / "d", "index", "list")[0]["root"], 60)
            assert DEMO.sha256.encode() in get(f"{peer.simple}demo/")


def test_whole_index_is_kept_and_followed(tmp_path: Path) -> None:
    a, b = tmp_path / "a", tmp_path / "b"
    newer = wheel("unused", "2.0")

    def pins() -> dict[str, str]:
        return {pin["name"]: f"/ipfs/{pin['cid']}" for pin in ask(b, "pin", "list")}

    with node(a, "--offline") as publisher, FixtureIndex() as upstream:
        head = publish(a, upstream)
        run(b, "index", "use", "--keep", f"{head['name']}@{publisher.url}")
        run(b, "ipfs", "verify", head["root"])
        upstream.add("unused", newer)
        root = ask(a, "mirror", "sync")["published"]["root"]
        assert root != head["root"]
        with node(b, *NO_UPSTREAM):
            until(lambda: set(pins().values()) == {root}, 60)
    run(b, "gc", "--cache", "--grace", "0")
    run(b, "ipfs", "verify", f"/ipns/{head['name']}")
    assert newer.filename in run(b, "ipfs", "ls", f"{root}/unused")
    run(b, "index", "drop", head["name"])
    assert pins() == {}


@pytest.mark.slow
def test_with_kubo(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    a, b, c = (tmp_path / name for name in "abc")
    at_a, at_b, at_c = swarms.members(tmp_path, "ABC", pubsub=False, routing="dhtserver")
    monkeypatch.setenv("DPIP_ENGINE", "kubo")

    def use(daemon: scratch.Kubo) -> None:
        monkeypatch.setenv("DPIP_KUBO_API", daemon.api)

    def join(daemon: scratch.Kubo, to: scratch.Kubo) -> None:
        swarms.connect(daemon, to)
        for one in (daemon, to):
            until(lambda: b'"ID"' in one.rpc("stats/dht"), 60)  # noqa: B023 - called at once

    with contextlib.ExitStack() as stack:
        for daemon in (at_a, at_b, at_c):
            stack.callback(daemon.stop)
        at_a.start()
        at_b.start()
        join(at_b, at_a)
        use(at_a)
        head = publish(a)
        name, root = head["name"], CID.parse(head["root"].removeprefix("/ipfs/"))
        # No node runs at A: the command has updated the daemon.
        assert serves(f"{at_a.gateway}/ipns/{name}")

        use(at_b)
        run(b, "index", "use", "--only", name)
        with node(b, *NO_UPSTREAM) as follower, Kubo(at_b.api) as rpc:
            assert installs(follower.simple, tmp_path / "at-b")
            at_a.stop()
            until(
                lambda: (
                    len([*filter(None, rpc.pins().values())]) == 2 and mounted(rpc, name) == root
                ),
                60,
            )
        run(b, "gc", "--grace", "0")
        at_b.stop()
        at_b.start()
        at_b.rpc("repo/gc")
        with Kubo(at_b.api) as rpc:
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
            assert ask(c, "verify", "--index", name, "demo")["files"] == 1
        run(c, "index", "use", name)
        with node(c, *NO_UPSTREAM) as newcomer:
            assert installs(newcomer.simple, tmp_path / "at-c")

        # Kubo redirects `localhost` to a subdomain.
        monkeypatch.delenv("DPIP_ENGINE")
        gateway = at_b.gateway.replace("127.0.0.1", "localhost")
        run(tmp_path / "d", "index", "use", f"{name}@{gateway}")
        assert ask(tmp_path / "d", "index", "refresh", "--wait")[0]["root"] == head["root"]
