"""Machines that have one home folder, and use it at the same time."""

from __future__ import annotations

import json
import sys
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.lib.lan import Network
from tests.lib.namespaces import is_supported
from tests.lib.nodes import node
from tests.lib.programs import absent, require
from tests.lib.waiting import until
from tests.lib.wheels import wheel
from tests.store.state.secondaries import secondary_of

from dpip import settings
from dpip.base.pip.indexes import public_index
from dpip.client.node import on_demand
from dpip.home import Home

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]

OPEN_DATABASES = r"ls -l /proc/[0-9]*/fd 2>&1 | grep -E '\.(db|sqlite3?)$' || true"
ASK = """python3 -c '
import urllib.error, urllib.request
try:
    print(urllib.request.urlopen("http://127.0.0.1:4747/simple/{}/").read())
except urllib.error.HTTPError as error:
    print(error.code, error.read())
'"""


@pytest.fixture
def network(tmp_path: Path) -> Iterator[Network]:
    if not is_supported():
        absent("network namespaces", "they need root, and .ci/peers/iproute2")
    programs = {"dpip": Path(sys.executable).with_name("dpip"), "python3": Path(sys.executable)}
    with Network(tmp_path, programs | {"pip": require("pip")}).connected() as network:
        for name in ("lamp", "desk", "sofa"):
            network.index.add(name, wheel(name, "1.0"))
        yield network


def files(folder: Path) -> dict[Path, int]:
    return {path: path.stat().st_mtime_ns for path in folder.rglob("*") if path.is_file()}


@pytest.mark.full
def test_a_home_goes_to_the_next_machine_with_all_that_it_has(network: Network) -> None:
    first = network.machine("first")
    second = network.machine("second", has_index=False, home_of=first)
    first.run("dpip download -d $TMPDIR lamp; dpip block desk --why wobbles")
    assert "which first has" in second.run("dpip node backup ~/backup.tar", fails=True)
    assert "only its node may" in second.run("dpip node run --host 0.0.0.0", fails=True)
    pid = json.loads(first.run("dpip status --json"))["pid"]
    first.run(f"kill -KILL {pid}")
    until(lambda: first.run(f"test -e /proc/{pid} || echo gone"))
    assert "wobbles" in second.run("dpip node backup ~/backup.tar; dpip rules")
    assert "shared:" not in second.run("dpip download -d $TMPDIR lamp; dpip status")


@pytest.mark.skipif(sys.platform != "linux", reason="only Linux has secondaries")
def test_a_second_job_on_a_machine_does_without_the_port_of_setup(tmp_path: Path) -> None:
    home = Home(tmp_path / "home")
    with node(home.root, "--offline") as first:
        port = urlsplit(first.url).port
        home.setup_record.write_text(json.dumps({"port": port}))
        home.config.write_text(f"port = {port}\noffline = true\n")
        secondary = secondary_of(home.root, "secondary")
        with on_demand.stopping_if_unused(secondary):
            second = on_demand.ensure_running(settings.saved(secondary))
            assert urlsplit(second.url).port != port


@pytest.mark.full
def test_machines_start_together_and_follow_each_others_rules(network: Network) -> None:
    one = network.machine("one")
    two = network.machine("two", home_of=one)
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda each: each.run("dpip download -d $TMPDIR lamp"), (one, two)))
    primary, secondary = (
        (two, one) if "shared: two is the primary" in one.run("dpip status") else (one, two)
    )
    assert str(primary.home / ".local") in primary.run(OPEN_DATABASES)
    assert str(primary.home / ".local") not in secondary.run(OPEN_DATABASES)

    assert "run this command on" in secondary.run("dpip config set host 0.0.0.0", fails=True)
    secondary.run("dpip config set log_level debug")
    primary.run("dpip download -d $TMPDIR lamp; dpip node logs | grep -i debug")

    # A plain tool asks the running node, and no command tells that of the change.
    for here, there, name in ((secondary, primary, "lamp"), (primary, secondary, "desk")):
        assert f"{name}-1.0" in there.run(ASK.format(name))
        here.run(f"dpip block {name} --why wobbles")
        assert f"{name}-1.0-py3" not in there.run(ASK.format(name))
    secondary.run("dpip block --undo desk")
    primary.run("dpip download -d $TMPDIR desk")

    server = network.machine("packages")
    server.run("""
        dpip config set host 0.0.0.0; dpip config set allowed_hosts packages.example
        dpip block sofa --why sags; dpip node start
    """)
    invitation = server.run("dpip invite 2> /dev/null").strip()
    secondary.run(f"dpip join {invitation}")
    assert "sags" in primary.run("dpip download -d $TMPDIR sofa", fails=True)
    assert "desk-1.0" in primary.run("pip download -d $TMPDIR desk")
    away = network.machine("away", has_index=False, home_of=one)
    away.plug(connected=False)
    assert "sags" in away.run("dpip download -d $TMPDIR sofa", fails=True)
    primary.run("dpip leave")
    secondary.run("dpip download -d $TMPDIR sofa")


@pytest.mark.full
def test_a_secondary_keeps_its_prefetch_when_the_primary_stores_more(network: Network) -> None:
    login = network.machine("login")
    job = network.machine("compute", home_of=login)
    login.run("echo lamp > lamp.txt; dpip prefetch lamp.txt")
    job.run("echo desk > desk.txt; dpip prefetch desk.txt")
    login.run("dpip download -d $TMPDIR sofa")
    job.plug(connected=False)
    job.run("dpip download -d $TMPDIR desk; dpip prefetch --check desk.txt")


@pytest.mark.full
def test_a_job_gets_what_is_stored_and_writes_nothing(network: Network) -> None:
    login = network.machine("login")
    job = network.machine("compute", has_index=False, home_of=login)
    job.environ["SLURM_JOB_ID"] = "1"
    network.index.add("acme", wheel("acme", "1.0"))
    login.run("dpip resolve lamp; dpip download -d $TMPDIR lamp")
    login.run(f"dpip private import {public_index().url} --project acme --if-public take")
    login.run("dpip node stop")
    home = login.home / ".local/share/dpip"
    before = files(home)
    job.run("dpip download -d $TMPDIR lamp acme; dpip resolve lamp")
    assert files(home) == before != {}
    assert list(Path(job.environ["TMPDIR"]).glob("dpip-*/resolve-*.sqlite"))

    login.run("dpip download -d $TMPDIR desk")
    job.run("dpip download -d $TMPDIR desk")
