"""Indexes that tell no hashes, as `python -m http.server` over a folder and many companies have."""

from __future__ import annotations

import hashlib
import json
import subprocess
import sys
import threading
import urllib.request
from collections.abc import Iterator
from functools import partial
from http.server import SimpleHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Any
from urllib.parse import urljoin

import pytest
from tests.features.resolve.resolving import built_sdist
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.wheels import Archive, sdist, wheel

pytestmark = pytest.mark.process

APP, LIB = wheel("app", "1.0", requires=["lib"]), sdist("lib", "2.0")
JSON = {"Accept": "application/vnd.pypi.simple.v1+json"}


class Quiet(SimpleHTTPRequestHandler):
    def log_message(self, *args: Any) -> None:
        pass


@pytest.fixture
def plain(tmp_path: Path) -> Iterator[str]:
    """Serve a folder, as `python -m http.server` does; yield the index URL."""
    folder = tmp_path / "served"
    for archive in (APP, LIB):
        place = folder / "simple" / archive.filename.partition("-")[0]
        place.mkdir(parents=True)
        (place / archive.filename).write_bytes(archive.content)
    server = ThreadingHTTPServer(("127.0.0.1", 0), partial(Quiet, directory=str(folder)))
    thread = threading.Thread(target=server.serve_forever, args=(0.02,))
    thread.start()
    yield f"http://127.0.0.1:{server.server_port}/simple/"
    server.shutdown()
    server.server_close()
    thread.join()


def page(url: str, name: str) -> dict[str, Any]:
    request = urllib.request.Request(f"{url}{name}/", headers=JSON)
    with urllib.request.urlopen(request, timeout=20) as response:
        found: dict[str, Any] = json.load(response)
        return found


def install(running: AnyNode, into: Path) -> None:
    argv = ("install", "--no-cache-dir", "--no-deps", "--target", str(into))
    subprocess.run(
        [sys.executable, "-m", "pip", *argv, "-i", running.simple, "app"],
        check=True, capture_output=True, timeout=90,
    )  # fmt: skip


@pytest.mark.parametrize("through", ["index", "node"])
def test_resolve_downloads_and_hashes_files_listed_without_hashes(
    tmp_path: Path, plain: str, through: str
) -> None:
    into, cache = tmp_path / "into", str(tmp_path / "cache")
    argv = ("resolve", "app", "--download", str(into), "--generate-hashes", "--cache-dir", cache)
    if through == "index":
        done = dpip(*argv, "--index-url", plain)
    else:
        with node(tmp_path / "home", "--index-url", plain) as running:
            done = dpip(*argv, DPIP_HOME=str(running.home))
    assert done.returncode == 0, done.stderr
    for archive in (APP, LIB):
        assert (into / archive.filename).read_bytes() == archive.content
        assert f"--hash=sha256:{archive.sha256}" in done.stdout


def test_unavailable_file_is_named(tmp_path: Path, plain: str) -> None:
    with FixtureIndex() as index:
        index.switches.hashes = index.switches.metadata = False
        index.add("app", APP)
        index.add("lib", LIB)
        argv = ("--index-url", index.url, "--cache-dir", str(tmp_path / "cache"))
        assert dpip("resolve", "app", *argv).returncode == 0
        index.file = lambda _: None  # type: ignore[method-assign, assignment]
        done = dpip("resolve", "app", *argv, "--download", str(tmp_path / "into"))
    assert done.returncode == 1
    assert APP.filename in done.stderr


def test_files_listed_without_hashes_are_published(tmp_path: Path, plain: str) -> None:
    with node(tmp_path / "home", "--index-url", plain) as running:
        before = page(running.simple, "app")["files"][0]
        assert before["hashes"] == {}
        assert dpip("index", "publish", DPIP_HOME=str(running.home)).returncode == 0
        install(running, tmp_path / "into")
        # The node tells the hash from now on, whatever it has in memory.
        assert page(running.simple, "app")["files"][0]["hashes"] == {"sha256": APP.sha256}
        done = dpip("index", "publish", "--json", DPIP_HOME=str(running.home))
        name = json.loads(done.stdout)["name"]
        published = f"{running.url}/ipns/{name}/app/"
        with urllib.request.urlopen(published + "index.json", timeout=20) as response:
            [file] = json.load(response)["files"]
        assert file["hashes"] == {"sha256": APP.sha256}
        for url, content in ((file["url"], APP.content), (f"{file['url']}.metadata", APP.metadata)):
            with urllib.request.urlopen(urljoin(published, url), timeout=20) as response:
                assert response.read() == content


def test_what_was_installed_before_the_first_publication_is_there(
    tmp_path: Path, plain: str
) -> None:
    """Also where nobody has asked for the page since."""
    with node(tmp_path / "home", "--index-url", plain) as running:
        install(running, tmp_path / "into")
        done = dpip("index", "publish", "--json", DPIP_HOME=str(running.home))
        name = json.loads(done.stdout)["name"]
        url = f"{running.url}/ipns/{name}/app/{APP.filename}"
        with urllib.request.urlopen(url, timeout=20) as response:
            assert hashlib.sha256(response.read()).hexdigest() == APP.sha256


def test_a_damaged_file_is_not_taken_for_the_right_one(tmp_path: Path) -> None:
    """Its first download decides for everybody: the archive's own checksums must hold."""
    flipped = bytearray(APP.content)
    flipped[55] ^= 1
    for broken in (APP.content[:-100], bytes(flipped), b""):
        made = Archive(APP.filename, broken, APP.metadata)
        with FixtureIndex() as index:
            index.switches.hashes = index.switches.metadata = False
            index.add("app", made)
            with node(tmp_path / str(len(broken)), "--index-url", index.url) as running:
                url = urljoin(
                    f"{running.simple}app/", page(running.simple, "app")["files"][0]["url"]
                )
                with pytest.raises(urllib.error.HTTPError, match="50") as refused:
                    urllib.request.urlopen(url, timeout=20)
                refused.value.close()
                index.projects["app"] = [APP]
                with urllib.request.urlopen(url, timeout=20) as response:
                    assert response.read() == APP.content


@pytest.mark.promise(name="verified-files")
@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_locked_file_is_hashed_before_it_is_judged_or_built(
    tmp_path: Path, is_replaced: bool
) -> None:
    log, wanted = tmp_path / "builds", tmp_path / "requirements.txt"
    locked = built_sdist(wheel("lib", "2.0"), log)
    other = built_sdist(wheel("lib", "2.0", size=1), log)
    wanted.write_text(f"lib==2.0 --hash=sha256:{locked.sha256}")
    with FixtureIndex() as index:
        index.switches.hashes = False
        index.add("lib", other if is_replaced else locked)
        argv = ("--index-url", index.url, "--cache-dir", str(tmp_path / "cache"))
        done = dpip("resolve", "-r", str(wanted), "--generate-hashes", *argv)
    assert done.returncode == is_replaced, done.stderr
    assert log.exists() != is_replaced
    assert (locked.sha256 in done.stdout, other.sha256 in done.stdout) == (not is_replaced, False)


@pytest.mark.parametrize("is_replaced", [False, True])
@pytest.mark.parametrize("lock", ["requirements.txt", "poetry.lock"])
def test_a_wheelhouse_contains_the_locked_file_or_none(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lock: str, is_replaced: bool
) -> None:
    locked, other = wheel("lib", "2.0"), wheel("lib", "2.0", size=1)
    files = f'[{{file = "{locked.filename}", hash = "sha256:{locked.sha256}"}}]'
    texts = {
        "requirements.txt": f"lib==2.0 --hash=sha256:{locked.sha256}",
        "poetry.lock": f'[[package]]\nname = "lib"\nversion = "2.0"\nfiles = {files}',
    }
    (tmp_path / lock).write_text(texts[lock])
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))
    with FixtureIndex() as index, node(tmp_path / "home", "--index-url", index.url):
        index.switches.hashes = False
        index.add("lib", other if is_replaced else locked)
        monkeypatch.setenv("PIP_INDEX_URL", index.url)
        done = dpip("snapshot", "create", lock, "--format", "wheelhouse", "-o", "house")
    assert (done.returncode != 0) == is_replaced, done.stderr
    contents = [path.read_bytes() for path in tmp_path.glob("house/*.whl")]
    assert contents == ([] if is_replaced else [locked.content])
