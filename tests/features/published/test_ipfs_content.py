"""IPFS content served by a node while commands change it."""

from __future__ import annotations

import json
import subprocess
import sys
import time
import urllib.parse
import zipfile
from typing import TYPE_CHECKING, Any

import pytest
from tests.features.published.asking import RECORD, ask
from tests.ipfs.conformance.archive_store import put
from tests.ipfs.trees import add_to_home, has_all
from tests.lib.nodes import dpip, node
from tests.lib.wheels import noise

from dpip.features.published.content_routing import own_provider
from dpip.ipfs import ipns
from dpip.ipfs.disk import size_limit
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.settings import Settings
from dpip.store.archives.content_store import opened

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.ipfs.cid import CID

pytestmark = pytest.mark.process


@pytest.mark.parametrize(
    ("given", "addresses"),
    [
        ({}, ("/ip4/127.0.0.1/tcp/4747/http",)),
        ({"host": "::1"}, ("/ip6/::1/tcp/4747/http",)),
        ({"host": "0.0.0.0"}, None),
        ({"host": "::"}, None),
        ({"host": "0.0.0.0", "public_url": "http://office:8080/"}, ("/dns/office/tcp/8080/http",)),
        ({"public_url": "https://mirror.example"}, ("/dns/mirror.example/tcp/443/tls/http",)),
        ({"public_url": "http://10.1.2.3:80"}, ("/ip4/10.1.2.3/tcp/80/http",)),
        ({"public_url": "http://proxy/dpip"}, None),
        ({"public_url": "office:4747"}, None),
        (
            {"tls_files": ("chain.pem",)},
            ("/ip4/127.0.0.1/tcp/4748/tls/http", "/ip4/127.0.0.1/tcp/4747/http"),
        ),
    ],
)
def test_a_node_names_itself_as_provider_where_others_reach_it(
    tmp_path: Path, given: dict[str, Any], addresses: tuple[str, ...] | None
) -> None:
    found = own_provider(Settings(home=tmp_path, **given), 4747)
    assert (None if found is None else found.addresses) == addresses


def test_a_node_serves_what_the_command_adds(tmp_path: Path) -> None:
    home, big = tmp_path / "home", bytes(range(256)) * 12_000
    (tmp_path / "files").mkdir()
    (tmp_path / "files" / "big").write_bytes(big)
    (tmp_path / "files" / "index.html").write_bytes(b"<p>hello")
    with node(home, "--offline") as running:
        added = dpip("ipfs", "add", "-q", str(tmp_path / "files" / "big"), DPIP_HOME=str(home))
        assert ask(running.url, f"/ipfs/{added.stdout.strip()}") == (200, big)
        cid = add_to_home(home, tmp_path / "files")
        assert ask(running.url, f"/ipfs/{cid}/big") == (200, big)
        assert ask(running.url, f"/ipfs/{cid}/big", Range="bytes=5-999999")[1] == big[5:1_000_000]
        assert ask(running.url, f"/ipfs/{cid}/") == (200, b"<p>hello")
        assert ask(running.url, f"/ipfs/{cid}?format=car")[0] == 200
        assert ask(running.url, f"/ipfs/{cid}/nope")[0] == 404
        key, now = PrivateKey.generate(), time.time_ns()
        name = key.name.encode("k")
        record = ipns.create(key, f"/ipfs/{cid}", sequence=1, expires=now + ipns.DEFAULT_LIFETIME)
        path = f"/routing/v1/ipns/{name}"
        assert ask(running.url, path, "PUT", record.raw, Content_Type=RECORD)[0] == 200
        assert ask(running.url, path, Accept=RECORD) == (200, record.raw)
        assert ask(running.url, f"/ipns/{name}/") == (200, b"<p>hello")
        page = dpip("ipfs", "cat", f"/ipns/{name}/index.html", DPIP_HOME=str(home))
        assert page.stdout == "<p>hello"
        found = json.loads(ask(running.url, f"/routing/v1/providers/{cid}")[1])["Providers"]
        port = urllib.parse.urlsplit(running.url).port
        assert [one["Addrs"] for one in found] == [[f"/ip4/127.0.0.1/tcp/{port}/http"]]


def by_hand(home: Path, root: CID) -> bytes:
    """Read an archive by the command, without a node."""
    command = [sys.executable, "-m", "dpip", "ipfs", "cat", "--home", str(home), str(root)]
    data = subprocess.check_output(command)
    listed = dpip("ipfs", "ls", str(root), DPIP_HOME=str(home))
    assert listed.returncode == 0, listed.stderr
    pieces = [line.split()[0] for line in listed.stdout.splitlines()]
    assert len(pieces) > 1
    assert has_all(home, root)
    return data


def test_whole_and_split_archives_are_ipfs_files(tmp_path: Path) -> None:
    home, wheel = tmp_path / "home", tmp_path / "demo-1.0-py3-none-any.whl"
    with zipfile.ZipFile(wheel, "w", zipfile.ZIP_DEFLATED) as archive:
        for number in range(20):
            archive.writestr(f"demo/{number}.py", f"number = {number}\n" * 500)
        archive.writestr("demo/data.bin", noise(1_100_000))
    data = wheel.read_bytes()
    with opened(home) as archives:
        added = archives.add(put(archives.files, data, wheel.name).sha256)
    with node(home, "--offline") as running:
        assert ask(running.url, f"/ipfs/{added.root}?filename={wheel.name}") == (200, data)
    assert by_hand(home, added.root) == data
    with opened(home) as archives:
        assert size_limit.trim(archives, 0, keep=-1).dropped == 1
    assert by_hand(home, added.root) == data
    with opened(home) as archives:
        size_limit.trim(archives, 0, keep=-1)
    with node(home, "--offline") as running:
        assert ask(running.url, f"/ipfs/{added.root}?filename={wheel.name}") == (200, data)
