"""HEAD and range requests for files that are not stored: how tools read the metadata of wheels."""

from __future__ import annotations

import contextlib
import http.client
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.programs import require
from tests.lib.timeouts import STREAMING
from tests.lib.wheels import Archive, wheel

from dpip.client.node import queries
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import PASS_THROUGH, plan_headers

pytestmark = pytest.mark.process
SIZE = 300_000
LAMP = wheel("lamp", "1.0", size=SIZE)


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as found:
        found.switches.metadata = found.switches.json = False
        yield found


@pytest.fixture
def running(tmp_path: Path, index: FixtureIndex) -> Iterator[LocalNode]:
    with node(tmp_path / "dpip-home", PIP_INDEX_URL=index.url, **STREAMING) as found:
        queries.indexes(found.home, found.url)
        yield found


def ask(
    running: LocalNode, method: str, path: str, headers: dict[str, str]
) -> tuple[http.client.HTTPResponse, bytes]:
    host = running.url.removeprefix("http://")
    with contextlib.closing(http.client.HTTPConnection(host, timeout=60)) as client:
        client.request(method, path, None, headers)
        response = client.getresponse()
        return response, response.read()


def ways_to(
    file: Archive, running: LocalNode, index: FixtureIndex
) -> list[tuple[str, dict[str, str]]]:
    """Return path and headers for each way into the node; that of the proxy is the first."""
    owner = {"Authorization": f"Bearer {Owner(running.home).token()}"}
    at_host = f"/upstream/{index.origin.removeprefix('http://')}/packages/{file.filename}"
    page = ask(running, "GET", f"/simple/{file.filename.split('-')[0]}/", {})[1].decode()
    link = page[page.index("/files/") : page.index(f"/{file.filename}")] + f"/{file.filename}"
    return [
        (at_host, plan_headers([]) | owner),
        (at_host, {}),
        (link, {}),
        (link.replace("/files/", "/packages/"), {}),
    ]


def downloads(index: FixtureIndex) -> list[str]:
    files = [seen for seen in index.requests if seen.path.endswith(".whl")]
    return [seen.path for seen in files if seen.method == "GET" and "range" not in seen.headers]


def test_head_and_ranges_download_nothing(running: LocalNode, index: FixtureIndex) -> None:
    index.add("lamp", LAMP)
    size, ways = len(LAMP.content), ways_to(LAMP, running, index)
    parts = {"5-9": slice(5, 10), "-100": slice(-100, None)}
    beyond = f"bytes={size}-{size + 9}"
    for path, headers in ways:
        head, _ = ask(running, "HEAD", path, headers)
        assert (head.status, head.headers["Content-Length"]) == (200, str(size))
        assert head.headers["Accept-Ranges"] == "bytes"
        for wanted, part in parts.items():
            response, body = ask(running, "GET", path, headers | {"Range": f"bytes={wanted}"})
            assert (response.status, body) == (206, LAMP.content[part])
            assert (response.headers["Cache-Control"], response.headers["ETag"]) == (
                "no-cache",
                None,
            )
        assert ask(running, "GET", path, headers | {"Range": beyond})[0].status == 416
    running.wait_until_idle()
    assert downloads(index) == []
    # The node has kept the metadata, but only an outage makes it offer what the host lacks.
    path, headers = ways[0]
    assert ask(running, "GET", f"{path}.metadata", headers)[0].status == PASS_THROUGH

    assert dpip("block", LAMP.sha256, "--why", "steals").returncode == 0
    for path, headers in ways:
        assert ask(running, "HEAD", path, headers)[0].status == 403
        assert ask(running, "GET", path, headers | {"Range": "bytes=5-9"})[0].status == 403

    # Without a hash on the page, only a download shows whether a file is the blocked one.
    index.switches.hashes = False
    index.add("copy", copy := Archive("copy-1.0-py3-none-any.whl", LAMP.content))
    path, headers = ways_to(copy, running, index)[0]
    assert ask(running, "GET", path, headers | {"Range": "bytes=5-9"})[0].status == 403


@pytest.mark.parametrize("has_hashes", [True, False])
def test_a_range_of_a_wheel_with_a_hash_is_read_from_its_host_once(
    running: LocalNode, index: FixtureIndex, has_hashes: bool
) -> None:
    index.switches.hashes = has_hashes
    index.add("lamp", LAMP)
    path, headers = ways_to(LAMP, running, index)[0]
    counts = []
    for _ in range(2):
        index.requests.clear()
        assert ask(running, "HEAD", path, headers)[0].headers["Accept-Ranges"] == "bytes"
        assert ask(running, "GET", path, headers | {"Range": "bytes=5-9"})[1] == LAMP.content[5:10]
        counts.append(index.count("/packages/"))
    assert counts == [2, 0 if has_hashes else 2]


def test_the_rest_of_a_file_is_verified(running: LocalNode, index: FixtureIndex) -> None:
    """`curl -C -` may have the beginning from anywhere, and sends no If-Range."""
    index.add("lamp", LAMP)
    index.switches.wrong_bytes = True
    path, headers = ways_to(LAMP, running, index)[2]
    with contextlib.suppress(http.client.IncompleteRead):
        assert ask(running, "GET", path, headers | {"Range": "bytes=9-"})[0].status >= 500


def test_hosts_without_ranges_and_resumed_downloads(
    running: LocalNode, index: FixtureIndex
) -> None:
    index.add("lamp", LAMP)
    index.switches.ranges = False
    path, headers = ways_to(LAMP, running, index)[0]
    head, _ = ask(running, "HEAD", path, headers)
    assert (head.status, head.headers["Content-Length"]) == (200, str(len(LAMP.content)))
    assert "Accept-Ranges" not in head.headers
    running.wait_until_idle()
    assert not list(running.home.glob("archives/*/**/*.*"))
    assert ask(running, "GET", path, headers | {"Range": "bytes=5-9"})[1] == LAMP.content[5:10]

    # The rest of a wrong file must not complete the beginning that a client has got.
    index.add("bulb", bulb := wheel("bulb", "1.0", size=SIZE))
    index.switches.ranges = index.switches.wrong_bytes = True
    index.switches.slow_piece = 0.1
    path, headers = ways_to(bulb, running, index)[0]
    with pytest.raises(http.client.IncompleteRead):
        ask(running, "GET", path, headers)
    with contextlib.suppress(http.client.IncompleteRead):
        assert ask(running, "GET", path, headers | {"Range": f"bytes={SIZE}-"})[0].status >= 500


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("tool", ["uv", "poetry"])
def test_a_lock_downloads_no_wheel_and_can_be_repeated_in_an_outage(
    running: LocalNode, index: FixtureIndex, tmp_path: Path, tool: str
) -> None:
    index.add("lamp", LAMP, wheel("lamp", "2.0", requires=["bulb>1"], size=SIZE))
    index.add("bulb", wheel("bulb", "1.0", size=SIZE))
    (tmp_path / "pyproject.toml").write_text(f"""
        [project]
        name = "room"
        version = "0"
        requires-python = ">=3.11"
        dependencies = ["lamp", "bulb"]
        [[tool.uv.index]]
        url = "{index.url}"
        default = true
        [[tool.poetry.source]]
        name = "company"
        url = "{index.url}"
    """)

    def lock(cache: str, *options: str) -> str:
        variables = {"UV_PYTHON": sys.executable, "POETRY_VIRTUALENVS_CREATE": "false"}
        variables |= dict.fromkeys(("UV_CACHE_DIR", "POETRY_CACHE_DIR"), str(tmp_path / cache))
        variables |= {"POETRY_KEYRING_ENABLED": "false", "HOME": str(tmp_path)}
        with contextlib.chdir(tmp_path):
            done = dpip("run", "--", str(require(tool)), "lock", *options, **variables)
        assert done.returncode == 0, done.stderr
        assert "not cached" not in done.stderr
        written = (tmp_path / f"{tool}.lock").read_text()
        (tmp_path / f"{tool}.lock").unlink()
        return written

    online = lock("online")
    assert LAMP.sha256 in online
    running.wait_until_idle()
    assert downloads(index) == []
    index.switches.status = 503
    assert lock("outage") == online
    if tool == "uv":
        # uv keeps what it has read by ranges, unless the answer to HEAD forbids that.
        assert lock("online", "--offline") == online
