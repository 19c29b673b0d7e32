"""A node that has lost pages which its clients still know, as after a power cut."""

from __future__ import annotations

import shutil
from pathlib import Path
from urllib.parse import urljoin

import pytest
from tests.faults.pip_client import Failed, PipClient
from tests.faults.upstream import FaultyIndex
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node_process
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


@pytest.mark.full
def test_a_file_is_served_whose_page_is_older_after_a_power_cut(tmp_path: Path) -> None:
    """Upstream fails in that moment, too."""
    home = tmp_path / "home"
    new = wheel("demo", "2.0", size=5000)
    with FaultyIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        with (
            node_process(home, "--index-url", index.url) as running,
            PipClient(running.simple) as client,
        ):
            client.page("demo")
        shutil.copytree(home, tmp_path / "before")
        index.add("demo", new)
        with node_process(home, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running:
            with PipClient(running.simple) as client:
                known = client.page("demo")["files"][1]["url"]
            running.kill()
        shutil.rmtree(home)
        (tmp_path / "before").rename(home)
        index.fail(*["503"] * 4, under="/simple/demo/")
        with (
            node_process(home, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0") as running,
            PipClient(running.simple) as client,
        ):
            assert client.file(urljoin(f"{running.simple}demo/", known)) == new.content
            assert client.retries > 0


@pytest.mark.full
def test_a_file_whose_page_is_lost_is_served(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0", size=5000)
    home = tmp_path / "home"
    with FixtureIndex() as index:
        index.add("demo", archive)
        with (
            node_process(home, "--index-url", index.url) as running,
            PipClient(running.simple) as client,
        ):
            known = client.page("demo")["files"][0]["url"]
            running.kill()
        for path in home.glob("cache.db*"):
            path.unlink()
        with (
            node_process(home, "--index-url", index.url) as running,
            PipClient(running.simple) as client,
        ):
            url = urljoin(f"{running.simple}demo/", known)
            assert client.file(f"{url}.metadata") == archive.metadata
            assert client.file(url) == archive.content
            for unknown in ("demo-2.0-py3-none-any.whl", "other-1.0.tar.gz", "no-release"):
                with pytest.raises(Failed, match="HTTP 404"):
                    client.file(f"{running.url}/files/{'0' * 64}/{unknown}")
