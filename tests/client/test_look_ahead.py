from __future__ import annotations

import json
import os
import subprocess
import sys
import threading
import time
import venv
from collections.abc import Iterator
from pathlib import Path
from urllib.request import Request, urlopen

import pytest
from tests.node.nodes import AnyNode, dpip, node
from tests.simple.fixture_index import FixtureIndex, IndexHandler, wheel

from dpip.client.look_ahead import PipGuess, guess, look_ahead
from dpip.client.pip_arguments import read_arguments
from dpip.client.pip_inputs import read_inputs
from dpip.client.proxy import NodeAccess
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import RELAY, RelayContext

pytestmark = pytest.mark.process
OURS, OTHER = "https://index.example/simple/", "https://other.example/simple/"
PIP = (sys.executable, "-m", "pip")


def guessed(line: str, **environ: str) -> PipGuess | None:
    environ.setdefault("PIP_CONFIG_FILE", os.devnull)
    arguments = read_arguments([*PIP, *line.split()], environ)
    if arguments is None or (inputs := read_inputs(arguments.options, environ)) is None:
        return None
    return guess(arguments, inputs, environ, [OURS])


@pytest.mark.parametrize(
    ("line", "names"),
    [
        (f"-qq install a --user b>1 -i {OURS[:-1]}", ["a", "b"]),
        ("install a pytest", ["a"]),
        ("install pytest<1", ["pytest"]),
        ("install -U pytest", ["pytest"]),
        ("install -t folder pytest", ["pytest"]),
        ("download pytest --python-version 39", ["pytest"]),
        ("install pytest", None),
        ("install a ./folder", None),
        ("install a -e .", None),
        ("install a --no-index", None),
        (f"install a -i {OTHER}", None),
        (f"install a --index {OTHER}", None),
        ("install a -r missing.txt", None),
        ("show install", None),
    ],
)
def test_command_lines(line: str, names: list[str] | None) -> None:
    found = guessed(line)
    assert (found and [each.requirement.name for each in found.request.requirements]) == names


def test_names_for_another_index_are_not_sent(tmp_path: Path) -> None:
    requirements, config = tmp_path / "requirements.txt", tmp_path / "pip.conf"
    requirements.write_text(f"-i {OTHER}\nsecret")
    config.write_text(f"[install]\nindex_url = {OTHER}")
    assert not guessed(f"install -r {requirements} -i {OURS}")
    assert not guessed("install secret", PIP_INDEX_URL=OTHER)
    assert not guessed("install secret", PIP_NO_INDEX="true")
    assert not guessed("install secret", PIP_CONFIG_FILE=str(config))
    assert guessed("install a", PIP_CONFIG_FILE=str(config), PIP_INDEX_URL=OURS)


def test_the_packages_of_another_python_count(tmp_path: Path) -> None:
    venv.create(tmp_path / "venv", symlinks=True)
    assert guessed(f"--python {tmp_path}/venv/bin/python install pytest")
    assert not guessed(f"--python {sys.executable} install pytest")


def test_pipes_are_left_to_pip(tmp_path: Path) -> None:
    os.mkfifo(tmp_path / "pipe")
    assert not guessed(f"install -r {tmp_path / 'pipe'}")


@pytest.mark.parametrize("option", ["--dry-run", "-f wheels", f"--extra-index-url {OTHER}"])
def test_files_are_not_fetched_if_pip_may_not_need_them(option: str) -> None:
    found = guessed(f"install a {option}")
    assert found is not None
    assert not found.needs_files


class GatedIndex(FixtureIndex):
    """Holds back wheels until `barrier` has enough of them."""

    barrier = threading.Barrier(1)

    def handler(self) -> type[IndexHandler]:
        index = self

        class Handler(IndexHandler):
            def answer(self) -> None:
                if self.path.endswith(".whl"):
                    index.barrier.wait(60)
                super().answer()

        return Handler


@pytest.fixture
def index(monkeypatch: pytest.MonkeyPatch) -> Iterator[GatedIndex]:
    with GatedIndex() as index:
        index.add("app", wheel("app", "1.0", requires=["lib<2", "pytest"]))
        index.add("lib", wheel("lib", "1.0"), wheel("lib", "2.0"))
        index.add("pytest", wheel("pytest", "99.0"))
        monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        monkeypatch.delenv("PIP_FIND_LINKS", raising=False)
        yield index


@pytest.fixture
def running(index: GatedIndex, tmp_path: Path) -> Iterator[AnyNode]:
    with node(tmp_path / "node", "--index-url", index.url) as process:
        yield process


def wheels(index: FixtureIndex) -> list[str]:
    paths = (seen.path for seen in index.requests if seen.path.endswith(".whl"))
    return sorted(path.removeprefix("/packages/").partition("-py")[0] for path in paths)


def test_files_are_fetched_at_once_and_the_output_is_pips(
    index: GatedIndex, running: AnyNode, tmp_path: Path
) -> None:
    words = ("download", "app", "--no-cache-dir", "--progress-bar=off", "-d", str(tmp_path / "to"))
    index.barrier = threading.Barrier(3)
    done = dpip(*words, DPIP_HOME=str(running.home), VIRTUAL_ENV=sys.prefix)
    assert done.returncode == 0, done.stderr
    assert wheels(index) == ["app-1.0", "lib-1.0", "pytest-99.0"]
    index.barrier = threading.Barrier(1)
    (tmp_path / "to").rename(tmp_path / "through")
    plain = subprocess.run([*PIP, *words], capture_output=True, text=True, check=True)
    assert (done.stdout, done.stderr) == (plain.stdout, plain.stderr)


def test_installed_packages_are_not_requested(index: GatedIndex, running: AnyNode) -> None:
    access = NodeAccess(running.url, Owner(running.home).token())
    look_ahead([*PIP, "install", "app"], access, [index.url])
    assert wheels(index) == ["app-1.0", "lib-1.0"]
    pages = [seen.path for seen in index.requests if seen.path.startswith("/simple/")]
    assert pages == ["/simple/app/", "/simple/lib/"]


def test_a_page_is_confirmed_once_for_an_install(index: GatedIndex, running: AnyNode) -> None:
    def requests_after_asking(name: str, started: float) -> int:
        url = f"{running.url}/upstream/{index.url.removeprefix('http://')}{name}/"
        headers = {
            "Accept": "application/vnd.pypi.simple.v1+json",
            "Authorization": f"Bearer {Owner(running.home).token()}",
            "Cache-Control": "max-age=0",
            RELAY: json.dumps(RelayContext("http", started=started)),
        }
        with urlopen(Request(url, headers=headers)) as response:
            assert response.headers["Cache-Control"] == "no-store"
        return index.count(f"/simple/{name}/")

    started = time.time()
    assert requests_after_asking("app", started) == 1
    # Wait until confirmations of that time are no longer shared anyway.
    while requests_after_asking("lib", time.time()) == 1:
        time.sleep(0.1)
    assert requests_after_asking("app", started) == 1
    assert requests_after_asking("app", time.time()) == 2
