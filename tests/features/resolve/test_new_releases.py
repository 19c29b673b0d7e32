"""A release of a minute ago is not denied, although the index lets caches keep its pages."""

from __future__ import annotations

import os
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.features.resolve.resolving import built_sdist, pins_in
from tests.lib.nodes import node
from tests.lib.timeouts import expiring
from tests.lib.wheels import wheel

import dpip

if TYPE_CHECKING:
    from tests.features.resolve.resolving import Resolve

ELSEWHERE = "--no-cache"
"""Stands for another machine, which has no old pages."""


@pytest.fixture(autouse=True)
def _lamp(resolve: Resolve) -> None:
    resolve.index.switches.max_age = 600
    resolve.index.add("lamp", wheel("lamp", "1.0"))


@pytest.mark.parametrize("options", ["", "--universal"])
def test_a_new_version_is_found(resolve: Resolve, options: str) -> None:
    resolve("lamp")
    resolve.index.add("lamp", wheel("lamp", "2.0"))
    printed = resolve(f"lamp>=2 {options}")
    assert printed.pins == {"lamp": "2.0"}
    assert "error" not in printed.err


def test_a_new_project_is_found(resolve: Resolve, tmp_path: Path) -> None:
    settings = expiring(confirmed_page=0)
    with node(tmp_path / "server", "--index-url", resolve.index.url, **settings) as server:
        resolve(f"bulb -i {server.url}/simple/", code=1)
        resolve.index.add("bulb", wheel("bulb", "1.0"))
        assert resolve(f"bulb -i {server.url}/simple/").pins == {"bulb": "1.0"}


@pytest.mark.parametrize("is_own_node", [True, False])
def test_a_node_in_between_asks_its_index(
    resolve: Resolve, tmp_path: Path, is_own_node: bool
) -> None:
    home = Path(os.environ["DPIP_HOME"]) if is_own_node else tmp_path / "server"
    with node(home, "--index-url", resolve.index.url, **expiring(confirmed_page=0)) as running:
        options = ELSEWHERE if is_own_node else f"{ELSEWHERE} -i {running.url}/simple/"
        resolve(f"lamp {options}")
        running.wait_until_idle()
        resolve.index.add("lamp", wheel("lamp", "2.0"))
        assert resolve(f"lamp {options}").pins == {"lamp": "1.0"}
        assert resolve(f"lamp>=2 {options}").pins == {"lamp": "2.0"}


def test_the_python_api_finds_a_new_version(resolve: Resolve) -> None:
    dpip.resolve(["lamp"])
    resolve.index.add("lamp", wheel("lamp", "2.0"))
    assert [each.version for each in dpip.resolve(["lamp>=2"]).packages] == ["2.0"]


def test_pack_finds_a_new_version(resolve: Resolve) -> None:
    resolve("lamp")
    resolve.index.add("lamp", wheel("lamp", "2.0", files={"lamp/__main__.py": b""}))
    resolve("lamp>=2 -m lamp -o lamp.pyz", command="pack")


def test_a_new_wheel_spares_a_forbidden_build(resolve: Resolve, tmp_path: Path) -> None:
    resolve.index.add("bulb", built_sdist(wheel("bulb", "1.0"), tmp_path / "log"))
    resolve("bulb --no-build --only-binary :none:", code=1)
    resolve.index.add("bulb", wheel("bulb", "1.0"))
    assert resolve("bulb --no-build --only-binary :none:").pins == {"bulb": "1.0"}


@pytest.mark.parametrize("output", ["out.txt", "out.txt --universal", "pylock.toml"])
def test_a_pin_from_another_machine_stays(resolve: Resolve, output: str) -> None:
    resolve("lamp")
    resolve.index.add("lamp", wheel("lamp", "2.0"))
    resolve(f"lamp {ELSEWHERE} -o {output}")
    path = Path(output.split(maxsplit=1)[0])
    locked = path.read_text()
    assert "moves" not in resolve(f"lamp -o {output}").err
    assert path.read_text() == locked


def test_a_pin_stays_whose_dependency_is_new(resolve: Resolve) -> None:
    resolve.index.add("bulb", wheel("bulb", "1.0"))
    resolve("bulb")
    resolve.index.add("bulb", wheel("bulb", "2.0"))
    resolve.index.add("lamp", wheel("lamp", "2.0", requires=["bulb>=2"]))
    Path("out.txt").write_text("bulb==2.0\nlamp==2.0\n")
    resolve("lamp -o out.txt")
    assert pins_in(Path("out.txt").read_text()) == {"bulb": "2.0", "lamp": "2.0"}


def test_a_new_file_of_a_pinned_version_stays(resolve: Resolve) -> None:
    resolve("lamp")
    new = replace(wheel("lamp", "1.0", size=1), filename="lamp-1.0-1-py3-none-any.whl")
    resolve.index.add("lamp", new)
    resolve(f"lamp {ELSEWHERE} -o pylock.toml")
    resolve("lamp -o pylock.toml")
    assert new.filename in Path("pylock.toml").read_text()


@pytest.mark.parametrize("arguments", ["-r hashed.txt", "lamp --generate-hashes -o hashed.txt"])
def test_the_hash_of_a_new_file_is_accepted(resolve: Resolve, arguments: str) -> None:
    resolve("lamp")
    new = replace(wheel("lamp", "1.0", size=1), filename="lamp-1.0-1-py3-none-any.whl")
    resolve.index.add("lamp", new)
    Path("hashed.txt").write_text(f"lamp==1.0 --hash=sha256:{new.sha256}\n")
    resolve(arguments)


def test_pages_are_confirmed_once_and_only_before_a_failure(resolve: Resolve) -> None:
    index = resolve.index
    index.add("lamp", wheel("lamp", "2.0"))
    resolve("lamp<2 -o out.txt")
    resolve("lamp")
    index.requests.clear()
    assert resolve("lamp>=1 -o out.txt").err.count("lamp") == 0
    resolve("lamp>=2 -o out.txt")  # The pin moves, but it is listed.
    resolve("lamp>=3 --offline", code=1)
    assert index.requests == []

    assert "the newest is 2.0" in resolve("lamp>=3", code=1).err
    assert [seen.headers["cache-control"] for seen in index.requests] == ["max-age=0"]


def test_a_pin_that_the_index_has_deleted_moves(resolve: Resolve) -> None:
    resolve("lamp")
    Path("out.txt").write_text("lamp==2.0\n")
    assert "lamp moves from 2.0 to 1.0" in resolve("lamp -o out.txt").err
    assert resolve.index.count("/simple/") == 2
