"""`dpip resolve` in a sandbox and in CI."""

import json
import os
import tomllib
from dataclasses import replace
from pathlib import Path

import pytest
from tests.lib.nodes import dpip_without_root
from tests.lib.wheels import wheel

import dpip

pytestmark = pytest.mark.process


@pytest.fixture(autouse=True)
def packages(resolve):
    resolve.index.add("desk", wheel("desk", "1.0", requires=["lamp"]))
    resolve.index.add("desk", wheel("desk", "2.0", requires=["lamp>=2"]))
    resolve.index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))


def test_isolated_reads_no_settings_and_starts_no_node(resolve, monkeypatch):
    Path("c.txt").write_text("lamp<2")
    Path("pip.conf").write_text("[global]\nconstraint = c.txt")
    Path("uv.toml").write_text("resolution = 'lowest'")
    variables = {"PIP_CONFIG_FILE": "pip.conf", "PIP_NO_BINARY": "lamp", "DPIP_OFFLINE": "1"}
    for name, value in (variables | {"UV_NO_BINARY": "1"}).items():
        monkeypatch.setenv(name, value)
    before = dict(os.environ)
    printed = resolve(f"lamp --isolated --no-cache -i {resolve.index.url}").out
    assert printed == "lamp==2.0\n"
    assert os.environ == before
    assert not Path(os.environ["DPIP_HOME"], "node.json").exists()


@pytest.mark.parametrize(
    "variable", ["PIP_INDEX_URL", "PIP_EXTRA_INDEX_URL", "UV_INDEX", "DPIP_INDEX_URL"]
)
def test_isolated_does_not_ask_pypi_in_place_of_a_configured_index(resolve, monkeypatch, variable):
    monkeypatch.delenv("PIP_INDEX_URL")
    monkeypatch.setenv(variable, resolve.index.url)
    assert "--index-url" in resolve("lamp --isolated", code=2).err
    Path("r.in").write_text(f"--index-url {resolve.index.url}\nlamp")
    assert resolve("r.in --isolated --no-cache").pins == {"lamp": "2.0"}


@pytest.mark.parametrize(
    ("command", "arguments"), [("block", "lamp==2.0 --why bad"), ("config", "set cooldown 7d")]
)
def test_isolated_is_no_way_around_rules(resolve, command, arguments):
    resolve(arguments, command=command)
    said = resolve(f"lamp --isolated -i {resolve.index.url}", code=2).err
    assert "which --isolated would ignore" in said


def with_read_only_cache(*argv):
    paths = [Path("kept"), *Path("kept").rglob("*")]
    for path in paths:
        path.chmod(0o555)
    try:
        return dpip_without_root("resolve", *argv, "--cache-dir", "kept")
    finally:
        for path in paths:
            path.chmod(0o755)


def test_a_read_only_cache_is_read(resolve):
    pins = resolve("desk --cache-dir kept").out
    done = with_read_only_cache("desk", "--offline")
    assert (done.stdout, done.stderr) == (pins, "")


def test_a_read_only_cache_needs_no_room_for_a_download(resolve):
    resolve("lamp --cache-dir kept")
    resolve.index.switches.metadata = resolve.index.switches.ranges = False
    done = with_read_only_cache("desk")
    assert ("desk==2.0" in done.stdout, done.stderr) == (True, "")


@pytest.mark.parametrize("name", ["out.txt", "pylock.toml", "out.json"])
def test_check_writes_nothing(resolve, name):
    resolve.index.switches.max_age = 600
    resolve(f"lamp -o {name} --check", code=1)
    assert not Path(name).exists()
    resolve(f"lamp -o {name}")
    written = Path(name).read_text()
    assert resolve(f"lamp -o {name} --check") == ("", "")
    for _ in range(2):
        assert "Added desk 2.0" in resolve(f"desk -o {name} --check", code=1).err
    assert Path(name).read_text() == written


def test_check_needs_a_file(resolve):
    assert "-o" in resolve("lamp --check", code=2).err


@pytest.mark.parametrize(
    ("arguments", "line"),
    [
        ("desk 'lamp<2'", "desk 1.0: 2.0 is not taken: it requires lamp>=2\n"),
        ("desk 'lamp<2'", "lamp 1.0: 2.0 is not taken: you require lamp<2 (the command line)\n"),
        ("lamp -c old.txt", "it is limited to lamp==1.0 (old.txt, line 1)\n"),
        ("lamp -o old.txt", "lamp 1.0: 2.0 is not taken: its earlier pin is kept\n"),
        ("shade", "lamp 1.0: 2.0 is not taken: shade 1.0 requires lamp<2\n"),
        ("shade", "shade 1.0: 2.0 is not taken: it requires Python >=4\n"),
    ],
)
def test_verbose_says_what_holds_a_package_back(resolve, arguments, line):
    resolve.index.add("shade", wheel("shade", "1.0", requires=["lamp<2"]))
    resolve.index.add("shade", wheel("shade", "2.0", requires_python=">=4"))
    Path("old.txt").write_text("lamp==1.0\n")
    assert line in resolve(f"{arguments} -v").err


def test_prereleases_and_yanked_releases_hold_nothing_back(resolve):
    resolve.index.add("lamp", wheel("lamp", "3.0b1"), replace(wheel("lamp", "4.0"), yanked="bad"))
    assert "not taken" not in resolve("desk -v").err


def test_the_api_returns_the_json_of_the_command(resolve):
    Path("r.in").write_text("desk")
    assert dpip.resolve(files=["r.in"]).to_json() == resolve("r.in --format json").out


@pytest.mark.parametrize(
    "targets",
    ["--python-platform linux --python-platform windows", "--python-version 3.12 --python 3.13"],
)
def test_a_repeated_target_is_an_error(resolve, targets):
    with pytest.raises(SystemExit, match="2"):
        resolve(f"lamp {targets}")
    assert "a result is for one target" in resolve.capsys.readouterr().err


def test_a_conflict_is_explained_in_every_format(resolve):
    printed = resolve("desk==2.0 'lamp<2' --format json", code=1)
    assert json.loads(printed.out)["error"] == "no-answer"
    assert printed.err == resolve("desk==2.0 'lamp<2'", code=1).err


def test_a_lock_for_one_platform_says_so(resolve):
    lock = tomllib.loads(resolve("lamp --format pylock --python-platform windows").out)
    assert lock["environments"] == ["sys_platform == 'win32' and platform_machine == 'AMD64'"]
    assert "environments" not in resolve("lamp --format pylock --universal").out
