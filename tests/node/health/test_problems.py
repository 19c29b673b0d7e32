"""A known problem shows everywhere until it is mended, on a laptop too."""

from __future__ import annotations

import json
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import Done, LocalNode, dpip, node
from tests.lib.uploading import upload
from tests.lib.waiting import until
from tests.servers.teams import ACME, LAMP, download, get

from dpip.home import Home

# `dpip doctor` asks pip for its settings.
pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lamp", LAMP)
        yield index


@pytest.fixture
def laptop(tmp_path: Path, index: FixtureIndex) -> Iterator[LocalNode]:
    with node(tmp_path / "home", "--index-url", index.url) as running:
        assert download(running, LAMP)[0] == 200
        running.wait_until_idle()
        yield running


def run(running: LocalNode, *argv: str) -> Done:
    return dpip(*argv, DPIP_HOME=str(running.home))


def parts(running: LocalNode) -> list[str]:
    """Return the parts with a problem, on which all that shows them must agree."""
    status = json.loads(run(running, "status", "--json").stdout)
    problems = status.get("problems", [])
    assert (status["status"] == "ok") == (not problems)
    assert json.loads(run(running, "doctor", "--json").stdout)["problems"] == problems
    metrics = get(running, "/metrics")[1].decode().splitlines()
    alerting = [line for line in metrics if line.startswith("dpip_problem{") and line[-3:] == "1.0"]
    assert len(alerting) == len({problem["part"] for problem in problems})
    assert (b"Needs attention" in get(running, "/")[1]) == bool(problems)
    assert get(running, "/readyz")[0] == 200
    return [problem["part"] for problem in problems]


def flip_a_bit(home: Path, filename: str) -> None:
    path = next(home.rglob(filename))
    content = bytearray(path.read_bytes())
    content[40] ^= 1
    path.write_bytes(content)


def test_a_file_that_verify_has_found_damaged_is_fetched_again(laptop: LocalNode) -> None:
    flip_a_bit(laptop.home, LAMP.filename)
    assert run(laptop, "store", "verify").returncode == 1
    assert run(laptop, "store", "verify", "--quick").returncode == 0
    assert parts(laptop) == ["files"]
    assert LAMP.filename in run(laptop, "status").stdout
    assert download(laptop, LAMP) == (200, LAMP.content)
    assert parts(laptop) == []


@pytest.mark.full
def test_a_file_that_has_failed_an_install_is_fetched_again(
    laptop: LocalNode, index: FixtureIndex, tmp_path: Path
) -> None:
    flip_a_bit(laptop.home, LAMP.filename)
    argv = ("download", "--no-cache-dir", "--dest", str(tmp_path / "wheels"), "lamp")
    variables = {"DPIP_HOME": str(laptop.home), "PIP_INDEX_URL": index.url}
    assert "try again" in dpip(*argv, **variables).stderr
    assert parts(laptop) == ["files"]
    assert dpip(*argv, **variables).returncode == 0
    assert parts(laptop) == []


@pytest.mark.parametrize("command", ["verify --repair", "gc --cache --grace 0s"])
def test_doctor_knows_of_damage_without_a_node(laptop: LocalNode, command: str) -> None:
    laptop.stop()
    flip_a_bit(laptop.home, LAMP.filename)
    run(laptop, "store", "verify")
    done = run(laptop, "doctor")
    assert (done.returncode, LAMP.filename in done.stdout) == (1, True)
    assert run(laptop, "store", *command.split()).returncode == 0
    assert run(laptop, "doctor").returncode == 0


def test_only_the_owner_learns_the_name_of_a_lost_upload(laptop: LocalNode) -> None:
    secret = run(laptop, "private", "token", "add", "ci", "--project=acme").stdout.strip()
    assert upload(laptop, secret, ACME)[0] == 200
    flip_a_bit(laptop.home, ACME.filename)
    run(laptop, "store", "verify")
    assert parts(laptop) == ["uploads"]
    for path in ("/readyz", "/metrics"):
        assert b"acme" not in get(laptop, path)[1]
    assert upload(laptop, secret, ACME)[0] == 200
    assert parts(laptop) == []


@pytest.mark.parametrize("remedy", ["a backup", "new invitations"])
def test_a_damaged_key_is_a_problem_until_members_can_use_the_node_again(
    laptop: LocalNode, index: FixtureIndex, tmp_path: Path, remedy: str
) -> None:
    home = Home(laptop.home)
    assert run(laptop, "invite", "alice", "--url", laptop.url).returncode == 0
    backup = shutil.copytree(home.koi, tmp_path / "koi")
    home.node_key.write_text("damaged")
    assert parts(laptop) == ["key"]
    laptop.stop()
    with node(home.root, "--index-url", index.url) as restarted:
        until(lambda: "has been replaced" in run(restarted, "status").stdout)
        assert parts(restarted) == ["key"]
    if remedy == "a backup":
        shutil.rmtree(home.koi)
        shutil.copytree(backup, home.koi)
    else:
        assert run(laptop, "private", "token", "remove", "alice").returncode == 0
    with node(home.root, "--index-url", index.url) as mended:
        assert parts(mended) == []
