"""A whole node in this process, whose archives are in no local folder."""

from __future__ import annotations

import asyncio
import sys
import urllib.request
from pathlib import Path

import pytest
from tests.ipfs.in_memory import MemoryArchives
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

from dpip import settings
from dpip.compose import build
from dpip.home import Home
from dpip.node.http.server import serve
from dpip.store.archives.uploads import UploadStore


@pytest.mark.process
def test_pip_installs_from_a_node_that_keeps_archives_in_memory(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    needed, demo = wheel("needed", "2.0", size=300_000), wheel("demo", "1.0", requires=["needed"])
    archives = MemoryArchives(tmp_path / "scratch")
    store = UploadStore(Home(tmp_path / "home"), MemoryArchives(tmp_path / "uploads"), archives)
    monkeypatch.setattr("dpip.store.stores.open_uploads", lambda _: store)
    with FixtureIndex() as index:
        index.add("demo", demo)
        index.add("needed", needed)
        asyncio.run(_install_twice(tmp_path, index, archives))
    assert {archive.sha256 for archive in archives} == {demo.sha256, needed.sha256}
    assert not [path for path in (tmp_path / "home" / "archives").rglob("*") if path.is_file()]


def archive_url(url: str, archives: MemoryArchives) -> str:
    first = next(iter(archives))
    return f"{url}/files/{first.sha256}/{first.filename}"


def _read(request: urllib.request.Request) -> bytes:
    with urllib.request.urlopen(request) as answer:
        return bytes(answer.read())


async def _install_twice(tmp_path: Path, index: FixtureIndex, archives: MemoryArchives) -> None:
    config = settings.load({"home": tmp_path / "home", "index_url": index.url}, {})
    node = build(config)
    stop = node.stop
    ready: asyncio.Future[str] = asyncio.get_running_loop().create_future()
    serving = asyncio.create_task(
        serve(node.application, host="127.0.0.1", port=0, ready=ready.set_result, stop=stop)
    )
    try:
        url = await asyncio.wait_for(ready, 60)
        node.start_background(url)
        asked = []
        for target in ("first", "second"):
            pip = await asyncio.create_subprocess_exec(
                sys.executable, "-m", "pip", "install", "--no-cache-dir", "--isolated",
                "--target", str(tmp_path / target), "--index-url", f"{url}/simple/", "demo",
                stdout=asyncio.subprocess.PIPE, stderr=asyncio.subprocess.STDOUT,
            )  # fmt: skip
            output, _ = await asyncio.wait_for(pip.communicate(), 90)
            assert pip.returncode == 0, output.decode()
            assert (tmp_path / target / "needed-2.0.dist-info").is_dir()
            asked.append(index.count("/packages/"))
        assert asked[0] == asked[1]
        part = urllib.request.Request(archive_url(url, archives), headers={"Range": "bytes=9-99"})
        assert await asyncio.to_thread(_read, part) == next(iter(archives)).read(9, 91)
    finally:
        stop.set()
        await serving
        await node.aclose()
