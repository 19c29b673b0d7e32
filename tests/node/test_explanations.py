"""What a node tells operators and other programs besides packages."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest
import urllib3
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import Archive, noise, wheel
from tests.store.homes import add_uploads

pytestmark = pytest.mark.process


def test_a_refused_host_name_shows_in_the_status_and_the_log(tmp_path: Path) -> None:
    with node(tmp_path, "--offline") as running, urllib3.PoolManager() as http:
        for number in range(20):
            host = {"Host": f"name{number}.example:4747"}
            assert http.request("GET", running.simple, headers=host).status == 421
        status = dpip("status", "--home", str(tmp_path)).stdout
    assert "refused: requests for the host name 'name19.example'" in status
    assert "allowed_hosts" in status
    assert status.count(".example") == 5
    assert "host name 'name0.example'" in (tmp_path / "node.log").read_text()


def test_only_the_paths_for_tools_are_also_below_dpip(tmp_path: Path) -> None:
    with node(tmp_path, "--offline") as running, urllib3.PoolManager() as http:
        assert http.request("GET", f"{running.url}/dpip/simple/").status == 200
        assert http.request("GET", f"{running.url}/dpip/metrics").status == 404


def test_the_json_api_has_the_source_url_for_renovate(tmp_path: Path) -> None:
    newest = wheel("lamp", "10.0")
    assert newest.metadata is not None
    newest = replace(
        newest, metadata=newest.metadata + b"Project-URL: Source, https://git.example/lamp\n"
    )
    with (
        FixtureIndex() as index,
        node(tmp_path, "--index-url", index.url) as running,
        urllib3.PoolManager() as http,
    ):
        index.add("lamp", newest, wheel("lamp", "9.0"))
        url = f"{running.url}/pypi/lamp/json"
        assert http.request("GET", url, headers={"User-Agent": "bandersnatch/6"}).status == 200
        assert index.count("/packages/") == 0
        info = http.request("GET", url).json()["info"]
    assert info["project_urls"] == {"Source": "https://git.example/lamp"}


@pytest.mark.promise(name="web-sites")
def test_links_in_the_json_api_are_no_way_to_reach_files(tmp_path: Path) -> None:
    private = wheel("acme", "1.0")
    home = add_uploads(tmp_path / "home", private)
    assert dpip("block", "evil==1.0", "--why", "steals", "--home", str(home)).returncode == 0
    with (
        FixtureIndex() as index,
        node(home, "--index-url", index.url, DPIP_PUBLIC_SERVICES="public-packages") as running,
        urllib3.PoolManager() as http,
    ):

        def answer(name: str, headers: dict[str, str] | None = None) -> bytes:
            return http.request("GET", f"{running.url}/pypi/{name}/json", headers=headers).data

        index.switches.metadata = index.switches.ranges = False
        index.add("lamp", wheel("lamp", "1.0"))
        index.add("evil", wheel("evil", "1.0"))
        index.add("spark", Archive("spark-1.0.tar.gz", noise(1_000_001)))
        assert b"lamp-1.0" in answer("lamp", {"Sec-Fetch-Site": "cross-site"})
        assert b"spark-1.0" in answer("spark")
        assert b"evil-1.0" not in answer("evil")
        assert index.count("/packages/") == 0

        # The index lists the hash of a private file, which it does not have.
        index.add("bait", replace(private, filename="bait-1.0-py3-none-any.whl"))
        index.switches.wrong_bytes = True
        for_stranger = answer("bait", {"X-Forwarded-For": "192.0.2.1"})
        assert private.sha256.encode() in for_stranger
        assert b"project_urls" not in for_stranger
