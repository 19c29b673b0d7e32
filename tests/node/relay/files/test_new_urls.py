"""A requirement whose URL has changed, and whose hash has not."""

from __future__ import annotations

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process
FIRST, SECOND = wheel("lamp", "1.0"), wheel("lamp", "1.0", files={"lamp/fix.py": b""})


def download(machine: Machine, host: FixtureIndex, folder: str, code: int = 0) -> str:
    url = f"{host.origin}/{folder}/{FIRST.filename}#sha256={FIRST.sha256}"
    argv = ("download", "--no-cache-dir", "--dest", folder, f"lamp @ {url}")
    return machine.dpip(*argv, code=code).stderr


def test_the_host_is_asked_once_for_each_url_and_the_store_only_if_it_fails(
    machine: Machine,
) -> None:
    with FixtureIndex() as host:
        host.add("lamp", FIRST)
        download(machine, host, "v1")
        (machine.project / "v1" / FIRST.filename).unlink()
        host.projects["lamp"] = [SECOND]
        assert "DO NOT MATCH THE HASHES" in download(machine, host, "v2", code=1)
        download(machine, host, "v1")
        assert host.count("/v1/") == 1

        del host.projects["lamp"]
        download(machine, host, "gone")
        host.switches.status = 503
        download(machine, host, "down")
    for folder in ("v1", "gone", "down"):
        assert (machine.project / folder / FIRST.filename).read_bytes() == FIRST.content
