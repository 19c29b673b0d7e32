"""An index under an IPNS name: published by one node, installed from by others."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from filelock import FileLock
from tests.features.published.by_name import NOWHERE, pip, publish
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.ipfs.ipns.keys import PrivateKey

pytestmark = pytest.mark.process

NAME = PrivateKey.from_seed(bytes(32)).name.encode("k")


@pytest.fixture
def publisher(tmp_path: Path) -> Iterator[tuple[AnyNode, FixtureIndex]]:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"), wheel("demo", "1.1", requires=["needed>=2"]))
        index.add("needed", wheel("needed", "2.0"))
        with node(tmp_path / "publisher", "--index-url", index.url) as running:
            done = pip(running.simple, tmp_path / "first", "demo")
            assert done.returncode == 0, done.stderr
            yield running, index


def test_plain_pip_installs_from_an_ipns_name(
    publisher: tuple[AnyNode, FixtureIndex], tmp_path: Path
) -> None:
    running, _ = publisher
    name = publish(running.home)
    done = pip(f"{running.url}/ipns/{name}/", tmp_path / "into", "demo")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / "into" / "demo-1.1.dist-info").is_dir()
    assert (tmp_path / "into" / "needed-2.0.dist-info").is_dir()


@pytest.mark.full
def test_a_node_that_knows_only_the_name_installs_with_upstream_cut_off(
    publisher: tuple[AnyNode, FixtureIndex], tmp_path: Path
) -> None:
    running, _ = publisher
    name = publish(running.home)
    home = {"DPIP_HOME": str(tmp_path / "follower")}
    used = dpip("index", "use", f"{name}@{running.url}", **home)
    assert used.returncode == 0, used.stderr
    refreshed = dpip("index", "refresh", "--wait", "--json", **home)
    assert json.loads(refreshed.stdout)[0]["root"]
    with node(tmp_path / "follower", "--index-url", NOWHERE) as follower:
        done = pip(follower.simple, tmp_path / "into", "demo")
        assert done.returncode == 0, done.stderr
        running.stop()
        again = pip(follower.simple, tmp_path / "again", "demo")
        assert again.returncode == 0, "what was installed once needs nobody: " + again.stderr


@pytest.mark.full
def test_later_publication_writes_only_the_changes(
    publisher: tuple[AnyNode, FixtureIndex], tmp_path: Path
) -> None:
    running, index = publisher
    home = {"DPIP_HOME": str(running.home)}
    name = publish(running.home)
    index.add("later", wheel("later", "1.0"))
    assert pip(running.simple, tmp_path / "x", "later").returncode == 0
    second = json.loads(dpip("index", "publish", "--json", **home).stdout)
    assert (second["name"], second["projects"]) == (name, 1)
    third = json.loads(dpip("index", "publish", "--json", **home).stdout)
    assert (third["root"], third["projects"]) == (second["root"], 0)
    assert third["sequence"] > second["sequence"]
    listed = json.loads(dpip("index", "list", "--json", **home).stdout)
    assert (listed[0]["kind"], listed[0]["sequence"]) == ("published", third["sequence"])
    assert pip(f"{running.url}/ipns/{name}/", tmp_path / "y", "later").returncode == 0


def test_one_background_refresh_finds_the_head(
    publisher: tuple[AnyNode, FixtureIndex], tmp_path: Path
) -> None:
    running, _ = publisher
    name = publish(running.home)
    home = tmp_path / "follower"
    follower = {"DPIP_HOME": str(home)}
    assert dpip("index", "use", f"{name}@{running.url}", **follower).returncode == 0
    with FileLock(home / "refresh.lock"):
        refused = dpip("index", "refresh", "--json", **follower)
        assert json.loads(refused.stdout) == {"started": False}
    begun = dpip("index", "refresh", "--json", **follower)
    assert json.loads(begun.stdout) == {"started": True}

    def followed() -> Any:
        [head] = json.loads(dpip("index", "list", "--json", **follower).stdout)
        return head

    until(lambda: followed()["sequence"] is not None)
    head = followed()
    assert (head["kind"], head["root"][:6]) == ("followed", "/ipfs/")


def test_indexes_that_are_followed_have_an_order(tmp_path: Path) -> None:
    home = {"DPIP_HOME": str(tmp_path)}
    names = [PrivateKey.from_seed(bytes([n]) * 32).name.encode("k") for n in range(3)]
    dpip("index", "use", names[0], **home)
    dpip("index", "use", names[1], **home)
    done = dpip("index", "use", names[2], "--first", "--json", **home)
    assert json.loads(done.stdout) == [names[2], names[0], names[1]]
    done = dpip("index", "use", f"{names[0]}@http://127.0.0.1:9", "--json", **home)
    assert json.loads(done.stdout) == [names[2], names[1], f"{names[0]}@http://127.0.0.1:9"]
    done = dpip("index", "remove", names[2], "--json", **home)
    assert json.loads(done.stdout)[0] == names[1]


def test_invalid_indexes_are_refused(tmp_path: Path) -> None:
    home = {"DPIP_HOME": str(tmp_path)}
    for argv in (
        ("use", "no/name"),
        ("use", "k51abc"),
        ("use", f"{NAME}@ftp://x"),
        ("publish", "--key", "never"),
    ):
        done = dpip("index", *argv, **home)
        assert done.returncode in {1, 2}
        assert "Traceback" not in done.stderr
        assert done.stderr.startswith("error: ")
    assert dpip("index", "use", NAME, **home).returncode == 0
    assert dpip("index", "remove", NAME, **home).returncode == 0
    assert dpip("config", "get", "followed_indexes", "--json", **home).stdout.strip() == "[]"
