"""After a failed command, one line says why: what the node refused, and what to do."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.cli.commands.new_user import PROJECT
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import dpip, node
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.stand_ins import raising
from tests.lib.wheels import wheel

from dpip.base.errors import UsageError
from dpip.client.node import queries
from dpip.client.proxy.report import OWN_NODE, ProxyReport
from dpip.client.run.failure import failure_reason

pytestmark = pytest.mark.process


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as fixture:
        fixture.add("demo", wheel("demo", "1.0"), wheel("demo", "2.0"))
        fixture.add("other", wheel("other", "1.0"))
        yield fixture


@pytest.fixture
def environ(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> Iterator[dict[str, str]]:
    """The settings of a user, in an empty folder; the node is stopped at the end."""
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("VIRTUAL_ENV", raising=False)
    own = {"DPIP_PORT": "0", "PIP_NO_CACHE_DIR": "1", "PIP_NO_DEPS": "1", "UV_NO_CACHE": "1"}
    yield {
        **own,
        "DPIP_INDEX_URL": index.url,
        "PIP_INDEX_URL": index.url,
        "UV_HTTP_RETRIES": "0",
        "PIP_RETRIES": "0",
    }
    dpip("node", "stop")


def reasons(environ: dict[str, str], *argv: str) -> list[str]:
    """Return what dpip itself says after a command that has to fail."""
    done = dpip(*argv, **environ)
    assert done.returncode not in {0, 130}, done.stdout
    return [line for line in done.stderr.splitlines() if line.startswith("dpip: ")]


@pytest.mark.full
def test_a_project_or_a_version_that_a_mirror_excludes(environ: dict[str, str]) -> None:
    home = Path(os.environ["DPIP_HOME"])
    home.mkdir()
    (home / "mirror.toml").write_text(
        '[mirror]\nallow = ["demo"]\n[mirror.versions]\ndemo = "<2"\n'
    )
    for command in ("resolve", "download", "download"):
        [line] = reasons(environ, command, "--no-deps", "other")
        assert "'other' is not mirrored: not on the list; see mirror.toml" in line
    uv = str(require("uv"))
    for argv in (["download"], ["run", "--", uv, "pip", "install", "--target", "t"]):
        [line] = reasons(environ, *argv, "demo==2.0")
        assert "exclude 1 files of demo (outside <2); see mirror.toml" in line
    assert dpip("download", "demo", **environ).returncode == 0


def test_a_stored_file_that_the_disk_has_damaged(environ: dict[str, str]) -> None:
    assert dpip("download", "other", **environ).returncode == 0
    [stored] = Path(os.environ["DPIP_HOME"]).rglob("other-1.0-*.whl")
    stored.chmod(0o600)
    stored.write_bytes(stored.read_bytes()[::-1])
    download = ("download", "--dest", "again", "other")
    [line] = reasons(environ, *download)
    assert f"{stored.name} is damaged; try again, and it is downloaded anew" in line
    assert dpip(*download, **environ).returncode == 0


def test_a_project_that_a_peer_has_who_is_not_trusted(
    environ: dict[str, str], index: FixtureIndex, tmp_path: Path
) -> None:
    with node(tmp_path / "peer", "--index-url", index.url) as peer:
        assert dpip("node", "start", "--peer", peer.url, **environ).returncode == 0
        assert dpip("download", "demo", DPIP_HOME=str(peer.home), **environ).returncode == 0
        index.stop()
        missing, *more = reasons(environ, "download", "demo")
        assert "not available offline: a suitable file of demo" in missing
        assert "run `dpip prefetch --with demo --python 3." in missing
        while not more:
            # The peer's events are still on their way.
            missing, *more = reasons(environ, "download", "demo")
        [line] = more
        assert "has demo, but is not trusted; if you trust this peer" in line


def test_an_outage_gets_one_line(environ: dict[str, str], index: FixtureIndex) -> None:
    index.stop()
    for argv in (["download"], ["run", "--", str(require("uv")), "pip", "install", "--target=t"]):
        [line] = reasons(environ, *argv, "demo")
        assert "not available offline" in line


@pytest.mark.full
def test_resolve_says_that_the_network_is_gone(
    environ: dict[str, str], index: FixtureIndex
) -> None:
    assert dpip("node", "start", "--offline", **environ).returncode == 0
    [line] = reasons(environ, "resolve", "--no-deps", "demo")
    assert "'demo' is not stored, and the node is offline" in line
    dpip("node", "stop")
    assert dpip("node", "start", **environ).returncode == 0
    index.stop()
    done = dpip("resolve", "--no-deps", "--refresh", "demo", **environ)
    assert re.search(r"hint: (Cannot get demo\. )?The upstream index does not answer", done.stderr)


@pytest.mark.parametrize("named_by", ["option", "variable", "file"])
def test_nothing_is_called_offline_if_the_index_of_the_command_has_answered(
    environ: dict[str, str], index: FixtureIndex, named_by: str
) -> None:
    assert dpip("node", "start", **environ).returncode == 0
    index.stop()
    assert "not available offline" in dpip("download", "demo", **environ).stderr
    with FixtureIndex() as company:
        company.add("lamp", wheel("lamp", "1.0"))
        options = ["-i", company.url] if named_by == "option" else []
        variables = {"PIP_INDEX_URL": company.url} if named_by == "variable" else {}
        line = f"--index-url {company.url}\n" if named_by == "file" else ""
        for wanted in ("lamp>5", f"lamp==1.0 --hash=sha256:{'0' * 64}"):
            Path("requirements.txt").write_text(line + wanted)
            done = dpip("download", *options, "-r", "requirements.txt", **environ | variables)
            assert (done.returncode, "offline" in done.stderr) == (1, False), done.stderr


def test_an_offline_node_says_once_what_it_lacks(environ: dict[str, str]) -> None:
    assert dpip("node", "start", "--offline", **environ).returncode == 0
    [line] = reasons(environ, "download", "demo")
    assert "not available offline: a suitable file of demo" in line


def test_a_long_list_of_hosts_without_a_proxy_is_no_failure(environ: dict[str, str]) -> None:
    hosts = ",".join(f"10.1.{third}.{fourth}" for third in range(4) for fourth in range(255))
    no_proxy = dict.fromkeys(["no_proxy", "NO_PROXY"], hosts)
    done = dpip("download", "demo", **environ, **no_proxy)
    assert done.returncode == 0, done.stderr


def test_no_reason_is_made_up(environ: dict[str, str]) -> None:
    assert reasons(environ, "download", "demo==3.0") == []
    assert reasons(environ, "resolve", "--no-deps", "demo==3.0") == []
    failing = [sys.executable, "-c", "raise SystemExit(3)"]
    assert reasons(environ, "run", "--", *failing) == []


def test_a_failed_search_for_the_reason_is_no_error(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(queries, "running", raising(UsageError("invalid arguments")))
    assert failure_reason(0.0) == ""


def test_without_the_node(environ: dict[str, str], index: FixtureIndex) -> None:
    assert dpip("rules", "route", "set", "demo", "private").returncode == 0
    [line] = reasons(environ, "download", "demo")
    assert "demo does not come from PyPI" in line
    assert index.count("/simple/demo") == 0
    show = [sys.executable, "-c", "import os; print(os.environ['PIP_INDEX_URL'])"]
    assert dpip("run", "--no-node", "--", *show, **environ).stdout.strip() == index.url
    assert dpip("download", "--no-node", "demo", **environ).returncode == 0


def test_a_lock_with_files_of_a_snapshot_is_explained() -> None:
    report = ProxyReport()
    report.followed_projects, report.has_snapshots = {"lamp"}, True
    [line] = report.lines()
    assert line.startswith("warning: files of lamp come from a snapshot")
    assert "repeat it on a connected machine" in line


def test_stored_pages_are_explained_without_blaming_the_node_or_a_lock() -> None:
    report = ProxyReport()
    report.stale_hosts = {OWN_NODE}
    [of_node] = report.lines()
    assert of_node.startswith("warning: the node could not ask its index or its team")
    report.stale_hosts, report.is_locked = {"index.example"}, True
    [locked] = report.lines()
    assert locked.startswith("note: index.example not reached")
    assert "newer releases" not in locked
    assert locked.endswith("the lock file is unchanged")


@pytest.mark.full
@pytest.mark.parametrize("command", ["poetry add", "poetry add --group dev", "uv add", "pdm add"])
def test_after_the_advice_a_package_can_be_added_offline(command: str, tmp_path: Path) -> None:
    name, *arguments = command.split()
    tool = str(require(name))
    with PublicIndex(folder=tmp_path) as index:
        index.add("demo", wheel("demo", "1.0"))
        # As tqdm does, it needs another package on Windows only. A lock file has that too.
        index.add("lamp", wheel("lamp", "1.0", requires=["bulb", "paint; os_name == 'nt'"]))
        index.add("bulb", wheel("bulb", "1.0"))
        index.add("paint", wheel("paint", "1.0"))
        caches = {f"{name.upper()}_CACHE_DIR": str(tmp_path / "cache"), "PDM_CHECK_UPDATE": "0"}
        machine = Machine.create(tmp_path / "user", **index.variables, **caches)
        machine.create_environment(activate=True)
        machine.write({"pyproject.toml": f"{PROJECT}[tool.pdm]\ndistribution = false\n"})
        add = ("run", "--", tool, *arguments, "lamp")
        try:
            machine.run(f"{tool} lock; cp -a . ../before")
            machine.dpip("prefetch")
            said = machine.dpip(*add, code=None, DPIP_OFFLINE="1").stderr
            [advice] = re.findall(r"run `dpip (prefetch.*?)`", said)
            machine.dpip(*shlex.split(advice))
            index.stop()
            # Only the node keeps what the advice has brought.
            machine.run(f"rm -r .venv {tmp_path}/cache; cp -a ../before/. .")
            machine.dpip(*add)
        finally:
            machine.stop_node()
    machine.run("python -c 'import lamp, bulb'")


def test_five_older_releases_are_named_and_all_if_verbose() -> None:
    report = ProxyReport()
    report.older_releases = {f"lamp{number} 1.0 (the index has 2.0)" for number in range(7)}
    [line] = report.lines()
    assert (line.count("lamp"), line.endswith("and 2 more; `-v` names all")) == (5, True)
    report.is_verbose = True
    [line] = report.lines()
    assert (line.count("lamp"), "-v" in line) == (7, False)
