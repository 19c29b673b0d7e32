"""A file that has left its index soon after its upload may be malware, and needs a pin."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.features.guard.records import aged, ask, command, path_of
from tests.features.peers.processes import filenames
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import dpip, node
from tests.lib.public_index import PublicIndex
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.node.index.deleted_release import (
    GONE,
    OLD,
    download,
    home,
    index,
    uv_install,
    uv_sync,
    yanked,
)

from dpip.client.node import queries
from dpip.store.state.prefetched import keep_prefetched

__all__ = ["home", "index"]  # fixtures
pytestmark = pytest.mark.process
PIN = f"only `dpip store pin {GONE.filename}` brings it back"


def upload(index: FixtureIndex, days_ago: float = 0.1) -> None:
    index.projects["demo"] = [OLD, aged(GONE, days_ago)]


def withdraw(index: FixtureIndex) -> None:
    index.projects["demo"] = [OLD]


def command_for(way: str, index: FixtureIndex, folder: Path) -> tuple[str, ...]:
    url = f"{index.origin}/packages/{GONE.filename}"
    Path("hashed.txt").write_text(f"demo==2.0 --hash=sha256:{GONE.sha256}\n")
    if way == "uv.lock":
        return uv_sync(index, folder)
    if way == "pylock.toml":
        assert dpip("resolve", "demo==2.0", "-o", way).returncode == 0
    return {
        "hash": ("install", "--target", "target", "-r", "hashed.txt"),
        "resolve": ("resolve", "-r", "hashed.txt"),
        "pylock.toml": ("download", "-r", "pylock.toml"),
        "url": uv_install(f"demo @ {url}#sha256={GONE.sha256}"),
    }[way]


@pytest.mark.promise(name="deleted-files")
@pytest.mark.full_except("uv.lock")
@pytest.mark.parametrize("way", ["hash", "resolve", "pylock.toml", "uv.lock", "url"])
def test_no_hash_brings_it_back_but_the_pin_that_the_error_names(
    index: FixtureIndex, home: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, way: str
) -> None:
    monkeypatch.delenv("DPIP_PAGE_MAX_AGE")
    upload(index)
    with node(home) as running:
        argv = command_for(way, index, tmp_path)
        download(running)
        withdraw(index)
        # The stored page is still fresh, and lists the file.
        online = dpip(*argv)
    with node(home, "--offline"):
        for done in (online, dpip(*argv)):
            assert done.returncode, done.stderr
            assert PIN in done.stderr
        command(home, "store", "pin", GONE.filename)
        assert dpip(*argv).returncode == 0


@pytest.mark.promise(name="deleted-files")
@pytest.mark.parametrize(("days", "status"), [(29, 403), (31, 200), (None, 200)])
def test_a_prefetch_or_a_link_is_enough_only_for_other_files(
    index: FixtureIndex, home: Path, tmp_path: Path, days: int | None, status: int
) -> None:
    index.switches.upload_times = days is not None
    upload(index, days or 0)
    with node(home) as running:
        download(running)
        state = running.node.stored.state
        keep_prefetched(state, "install", tmp_path, [GONE.filename], replace=True)
        withdraw(index)
        assert bool(yanked(running)) == (status == 200)
        assert ask(running.url + path_of(GONE))[0] == status
        assert (PIN in command(home, "status")) == (status == 403)


def test_a_link_of_the_node_waits_for_the_page_and_works_again_after_a_false_alarm(
    index: FixtureIndex, home: Path
) -> None:
    upload(index)
    with node(home) as running:
        download(running)
        del index.projects["demo"]
        status, body = ask(running.url + path_of(GONE))
        assert (status, PIN in body.decode()) == (403, True)
    upload(index)
    with node(home, port=0, **expiring(confirmed_page=0)) as running:
        assert ask(running.url + path_of(GONE)) == (200, GONE.content)


def test_the_gateway_withholds_it_until_the_pin(index: FixtureIndex, home: Path) -> None:
    path = f"/ipfs/f01551220{GONE.sha256}"
    upload(index)
    with node(home) as running:
        download(running)
        assert ask(running.url + path)[0] != 410
        withdraw(index)
        assert filenames(running.url, "demo") == [OLD.filename]
        until(lambda: ask(running.url + path)[0] == 410)
    with node(home, "--offline") as running:
        assert ask(running.url + path)[0] == 410
        command(home, "store", "pin", GONE.filename)
        until(lambda: ask(running.url + path) == (200, GONE.content))


@pytest.mark.parametrize("status", [401, 403, 503])
def test_an_outage_is_no_deletion(
    index: FixtureIndex, home: Path, tmp_path: Path, status: int
) -> None:
    upload(index)
    argv = uv_sync(index, tmp_path)
    with node(home) as running:
        download(running)
        index.switches.status = status
        done = dpip(*argv)
        assert done.returncode == 0, done.stderr
        assert ask(running.url + path_of(GONE)) == (200, GONE.content)


def test_a_pin_from_before_counts_until_it_is_removed(index: FixtureIndex, home: Path) -> None:
    upload(index)
    with node(home) as running:
        download(running)
        command(home, "store", "pin", "demo==2.0")
        withdraw(index)
        assert yanked(running) == [GONE.filename]
        command(home, "store", "unpin", "demo==2.0")
        assert filenames(running.url, "demo") == [OLD.filename]
        assert ask(running.url + path_of(GONE))[0] == 403


@pytest.mark.full
def test_the_check_of_a_prefetch_knows_it(index: FixtureIndex, home: Path) -> None:
    upload(index)
    Path("requirements.txt").write_text("demo==2.0\n")
    with node(home) as running:
        assert dpip("prefetch", "requirements.txt").returncode == 0
        withdraw(index)
        assert filenames(running.url, "demo") == [OLD.filename]
        assert dpip("prefetch", "--check", "requirements.txt").returncode == 1
        command(home, "store", "pin", GONE.filename)
        assert dpip("prefetch", "--check", "requirements.txt").returncode == 0


def test_another_index_cannot_withhold_a_file_of_upstream(index: FixtureIndex, home: Path) -> None:
    with node(home) as running, FixtureIndex() as other:
        download(running)
        argv = uv_install("--reinstall", "--extra-index-url", other.url, "demo")
        other.switches.serial = None
        upload(other)
        assert dpip(*argv).returncode == 0
        withdraw(other)
        assert dpip(*argv).returncode == 0
        assert ask(running.url + path_of(GONE)) == (200, GONE.content)


@pytest.mark.full_except("plain uv")
@pytest.mark.parametrize("client", ["plain uv", "dpip install"])
def test_the_digest_in_a_url_of_pypi_does_not_bring_it_back(
    machine: Machine, tmp_path: Path, client: str
) -> None:
    with PublicIndex(folder=tmp_path) as pypi:
        upload(pypi)
        for name in ("DPIP_INDEX_URL", "PIP_INDEX_URL", "UV_DEFAULT_INDEX"):
            machine.environ.pop(name, None)
        machine.environ |= pypi.variables | expiring(confirmed_page=0)
        machine.dpip("install", "demo")
        url = pypi._file_url(GONE)
        withdraw(pypi)
        if client == "plain uv":
            node_url = queries.running(machine.data).url
            status, body = ask(f"{node_url}/upstream/{url.removeprefix('https://')}")
            assert (status, PIN in body.decode()) == (403, True)
        else:
            assert PIN in machine.dpip("install", "--force-reinstall", url, code=1).stderr
