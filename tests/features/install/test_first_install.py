"""An install on a new machine: what it has stored when it returns, and what it does only once."""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import venv
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.stand_ins import recorded_calls
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.base.system.processes import kill
from dpip.client.node import control, on_demand
from dpip.home import Home
from dpip.ipc.process import is_locked, read_record
from dpip.settings import find_home
from dpip.simple.client import received
from dpip.simple.model import File, Project
from dpip.simple.page import PageResponse
from dpip.store.catalog.page_values import encode_value


@pytest.mark.process
@pytest.mark.full_except("0")
@pytest.mark.parametrize("use_pip", ["0", "1"])
def test_a_container_that_ends_with_the_command_can_install_again_offline(
    machine: Machine, index: FixtureIndex, use_pip: str
) -> None:
    """The page of `fuse` is needed only to reject lamp 2.0, so no download waits for it."""
    index.add(
        "lamp", wheel("lamp", "1.0", requires=["bulb"]), wheel("lamp", "2.0", requires=["fuse>1"])
    )
    index.add("bulb", wheel("bulb", "1.0", size=2_000_000))
    index.add("fuse", wheel("fuse", "1.0"))
    never = dict.fromkeys(
        ("quiet_tools", "quiet_downloads", "postponed_file", "postponed_page"), 3600
    )
    machine.environ |= expiring(**never) | {"DPIP_USE_PIP": use_pip}
    first = machine.dpip("install", "lamp")
    node = read_record(machine.data)
    assert node is not None
    kill(node.pid)
    until(lambda: not is_locked(machine.data))

    # Only what the node has stored may count.
    for folder in (Home(machine.data).install_cache, Home(machine.data).resolver_cache):
        shutil.rmtree(folder, ignore_errors=True)
    shutil.rmtree(machine.environ["VIRTUAL_ENV"])
    venv.create(machine.environ["VIRTUAL_ENV"], symlinks=True)
    requests = len(index.requests)
    second = machine.dpip("install", "--no-cache-dir", "lamp", DPIP_OFFLINE="1")
    for done in (first, second):
        assert "Successfully installed bulb-1.0 lamp-1.0" in done.stdout
    assert len(index.requests) == requests


@pytest.mark.process
def test_the_python_is_examined_once_and_while_the_node_starts(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    venv.create(tmp_path / "venv", symlinks=True)
    first_line, probes_before_node = control._first_line, []

    def probes() -> int:
        return sum("get_pip_facts" in str(call) for call in processes)

    def wait_for_node(*arguments: Any) -> str | None:
        probes_before_node.append(probes())
        return first_line(*arguments)

    monkeypatch.setattr(control, "_first_line", wait_for_node)
    variables = {"VIRTUAL_ENV": str(tmp_path / "venv"), "DPIP_PORT": "0"}
    variables |= dict.fromkeys(("PIP_INDEX_URL", "DPIP_INDEX_URL"), index.url)
    with (
        patch.dict(os.environ, variables),
        recorded_calls(subprocess.Popen, "__init__") as processes,
        on_demand.stopping_if_unused(find_home()),
    ):
        assert main(["install", "lamp"]) == 0
    assert (probes_before_node, probes()) == ([1], 1)


def test_a_page_without_validators_is_hashed_once_for_each_purpose() -> None:
    project = Project("lamp", (File("lamp-1.0.tar.gz", "https://files.example/lamp-1.0.tar.gz"),))
    response = PageResponse.of_project("https://index.example/simple/", project)
    with recorded_calls(hashlib, "sha256") as hashes:
        for _ in range(2):
            validators = received(response, None, "").validators
            assert validators.etag != response.own_etag
            encode_value(project, response)
    assert len(hashes) == 2
