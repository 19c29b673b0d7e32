"""Pins stay where they can, and a changed output file says what has changed."""

from __future__ import annotations

import os
import re
import tomllib
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve, pins_in
from tests.node.nodes import node
from tests.simple.fixture_index import FixtureIndex, sdist, wheel

pytestmark = pytest.mark.process

LOCK = Path("lock.txt")


@pytest.fixture(autouse=True)
def packages(resolve: Resolve) -> None:
    for version in ("1.0", "2.0"):
        resolve.index.add("bulb", wheel("bulb", version))
        resolve.index.add("cable", wheel("cable", version))
        resolve.index.add("shade", wheel("shade", version, requires=[f"bulb>={version}"]))
    resolve.index.add("lamp", wheel("lamp", "1.0", requires=["bulb", "cable"]))
    resolve.index.add("plug", wheel("plug", "1.0", requires=["cable>=2"]))
    LOCK.write_text("bulb==1.0\ncable==1.0\nlamp==1.0\n")


@pytest.mark.parametrize("output", ["a.txt", "a.txt --universal", "pylock.toml", "a.json"])
def test_a_new_package_gets_the_release_that_fits_the_pins(resolve: Resolve, output: str) -> None:
    assert resolve(f"lamp bulb==1.0 -o {output}").err == ""
    assert resolve(f"shade lamp -o {output}").err == "Added shade 1.0\n"


def test_only_the_pin_that_must_move_does_and_that_is_said_once(resolve: Resolve) -> None:
    resolve.index.switches.max_age = 600
    command = "shade plug lamp -o lock.txt"
    *changes, warning = resolve(command).err.splitlines()
    assert changes == ["Updated cable 1.0 -> 2.0", "Added plug 1.0", "Added shade 1.0"]
    assert warning.startswith("warning: cable cannot stay at 1.0, and moves to 2.0")
    assert resolve(command).err == ""
    advice = warning.split("`")[1]
    assert "requires cable>=2" in resolve(f"{command} {advice}", code=1).err


def test_no_pin_is_downgraded_to_keep_another(resolve: Resolve) -> None:
    resolve.index.add(
        "desk",
        wheel("desk", "0.1"),
        wheel("desk", "1.0", requires=["cable<2"]),
        wheel("desk", "2.0", requires=["bulb>=2"]),
    )
    resolve("desk==1.0 lamp -o lock.txt")
    resolve("desk plug lamp -o lock.txt")
    assert pins_in(LOCK.read_text())["desk"] == "2.0"


@pytest.mark.parametrize("asked", ["bulb -U", "bulb -P bulb", "bulb>=2"])
def test_a_move_that_was_asked_for_is_no_warning(resolve: Resolve, asked: str) -> None:
    lines = resolve(f"{asked} -o lock.txt").err.splitlines()
    assert lines == ["Updated bulb 1.0 -> 2.0", "Removed cable 1.0", "Removed lamp 1.0"]


def test_a_setting_of_pip_comes_first(resolve: Resolve, monkeypatch: pytest.MonkeyPatch) -> None:
    resolve.index.projects["bulb"][0] = sdist("bulb", "1.0")
    monkeypatch.setenv("PIP_ONLY_BINARY", ":all:")
    assert "warning: bulb cannot stay at 1.0" in resolve("lamp -o lock.txt").err
    assert "pip's settings apply (only-binary = :all:)" in resolve("bulb==1.0", code=1).err


def test_a_block_comes_first(resolve: Resolve) -> None:
    resolve("bulb==1.0 --why steals", command="block")
    with node(Path(os.environ["DPIP_HOME"]), "--index-url", resolve.index.url):
        assert "warning: bulb cannot stay at 1.0" in resolve("lamp -o lock.txt").err
    assert pins_in(LOCK.read_text()) == {"bulb": "2.0", "cable": "1.0", "lamp": "1.0"}


def test_each_environment_keeps_its_own_pin(resolve: Resolve) -> None:
    text = "bulb==1.0 ; sys_platform == 'win32'\nbulb==2.0 ; sys_platform != 'win32'\n"
    LOCK.write_text(text)
    assert resolve("shade --universal --no-annotate -o lock.txt").err.startswith("Added shade 1.0")
    assert LOCK.read_text().startswith(text)
    assert resolve("shade --universal --no-annotate -o lock.txt").err == ""


@pytest.mark.parametrize("line", ["--no-binary desk", "--trusted-host a.example", "--pre"])
def test_a_lost_line_is_named_and_the_advice_keeps_it(resolve: Resolve, line: str) -> None:
    LOCK.write_text(f"{line}\nbulb==1.0\n")
    Path("r.in").write_text(f"{line}\nbulb")
    assert resolve("r.in -o lock.txt").err == ""
    assert LOCK.read_text().startswith(f"{line}\n")
    assert (
        f"loses the line `{line}`; to keep it, add it to an" in resolve("bulb -U -o lock.txt").err
    )


@pytest.mark.parametrize(
    ("line", "loss"),
    [
        (
            "-i https://me:s3cret@a.example/simple",
            "the line `--index-url https://a.example/simple`",
        ),
        ("bulb==1.0 ; os_name != 'java'", "its markers"),
        ("desk>=1", "its line for desk"),
    ],
)
def test_other_losses_are_named(resolve: Resolve, line: str, loss: str) -> None:
    LOCK.write_text(line)
    assert f"warning: lock.txt loses {loss};" in resolve("bulb -o lock.txt").err


@pytest.mark.parametrize("option", ["--index-url", "--extra-index-url", "--find-links"])
def test_a_place_that_pip_would_lack_is_named(resolve: Resolve, option: str) -> None:
    with FixtureIndex() as company:
        company.add("desk", wheel("desk", "1.0"))
        resolve.add_to_folder("wheels", wheel("desk", "1.0"))
        place, emit = company.url, "emit-index-url"
        if option == "--find-links":
            place, emit = "wheels", "emit-find-links"
        command = f"desk {option} {place}"
        assert (
            f"name {place}, so pip will look for desk elsewhere; add --{emit}"
            in resolve(command).err
        )
        out, err = resolve(f"{command} --{emit}")
        assert f"{option} {place}\n" in out
        assert err == resolve(f"{command} --no-{emit}").err == ""


def test_no_warning_for_a_place_that_pip_has_or_no_pin_needs(resolve: Resolve) -> None:
    resolve.add_to_folder("wheels", wheel("desk", "1.0"))
    assert resolve(f"bulb -f wheels -i {resolve.index.url}") == ("bulb==2.0\n", "")


def test_two_builds_with_one_file_name_both_get_their_hash(resolve: Resolve) -> None:
    own = wheel("bulb", "2.0", size=1)
    resolve.add_to_folder("wheels", own)
    out = resolve("bulb -f wheels --generate-hashes").out
    assert set(re.findall(r"sha256:(\w+)", out)) == {own.sha256, wheel("bulb", "2.0").sha256}
    [package] = tomllib.loads(resolve("bulb -f wheels --format pylock").out)["packages"]
    assert len(package["wheels"]) == 1
