"""The URLs of the public index have the digest of their file, so no page is needed to find it."""

from __future__ import annotations

import http.client
import json
import sqlite3
from collections.abc import Iterator
from contextlib import AbstractContextManager, closing
from dataclasses import dataclass, replace
from pathlib import Path

import pytest
from pip._internal.models.index import PyPI
from tests.ipfs.s3 import s3_server
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.public_index import PublicIndex
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel

from dpip.base.http.connection_settings import ConnectionSettings
from dpip.home import Home
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import PASS_THROUGH, RELAY, RelayContext
from dpip.store.catalog.catalog import Catalog

pytestmark = pytest.mark.process

LAMP = wheel("lamp", "1.0", size=600_000)
WAYS = pytest.mark.parametrize("way", ["plain", "relay"])


@dataclass
class PublicFiles:
    index: PublicIndex
    folder: Path

    def node(self, *flags: str, name: str = "a", **more: str) -> AbstractContextManager[LocalNode]:
        return node(self.folder / name, *flags, port=0, **self.index.variables, **more)

    def get(
        self, running: LocalNode, file: Archive, way: str = "plain", sha256: str = ""
    ) -> tuple[int, bytes]:
        """Request a file as plain uv does, or as the proxy of a command, which may give a hash."""
        headers = {}
        if way == "relay":
            bundle = self.index.variables["SSL_CERT_FILE"]
            connection = ConnectionSettings(https_proxy=self.index.origin, certificates=(bundle,))
            headers[RELAY] = json.dumps(RelayContext("https", connection, sha256=sha256))
            headers["Authorization"] = f"Bearer {Owner(running.home).token()}"
        path = self.index._file_url(file).replace("https://", "/upstream/")
        with closing(http.client.HTTPConnection(running.url.removeprefix("http://"))) as client:
            client.request("GET", path, None, headers)
            response = client.getresponse()
            try:
                return response.status, response.read()
            except http.client.IncompleteRead as broken:
                return response.status, broken.partial

    def asked(self) -> list[str]:
        """Return what the index has been asked for about the lamp, in order."""
        paths = [seen.path for seen in self.index.requests if "lamp" in seen.path]
        return ["page" if path.startswith("/simple/") else "file" for path in paths]


@pytest.fixture
def world(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PublicFiles]:
    with PublicIndex(folder=tmp_path) as index:
        for name, value in index.variables.items():
            monkeypatch.setenv(name, value)
        index.add("lamp", LAMP)
        yield PublicFiles(index, tmp_path)


def command(running: LocalNode, *argv: str) -> str:
    done = dpip(*argv, "--home", str(running.home))
    assert done.returncode == 0, done.stderr
    return done.stdout


@WAYS
def test_the_file_comes_first_and_its_page_afterwards(world: PublicFiles, way: str) -> None:
    with world.node() as running:
        assert world.get(running, LAMP, way) == (200, LAMP.content)
        with closing(Catalog(running.home / "cache.db")) as catalog:
            until(lambda: catalog.read("SELECT 1 FROM files WHERE index_url=''"))
        assert world.get(running, LAMP, way) == (200, LAMP.content)
        assert "downloaded" in command(running, "rules", "who-has", "lamp==1.0")
    assert world.asked() == ["file", "page"]


@WAYS
def test_a_stored_file_needs_neither_page_nor_host(world: PublicFiles, way: str) -> None:
    world.index.switches.garbage_pages = True
    with world.node() as running:
        assert world.get(running, LAMP, way) == (200, LAMP.content)
    world.index.stop()
    with world.node("--offline") as running:
        assert world.get(running, LAMP) == (200, LAMP.content)


@pytest.mark.promise(name="verified-files")
@WAYS
def test_other_bytes_than_the_digest_says_are_not_sent(world: PublicFiles, way: str) -> None:
    world.index.switches.wrong_bytes = True
    with world.node() as running:
        status, body = world.get(running, LAMP, way)
        assert status != 200 or len(body) < len(LAMP.content)
        with closing(Catalog(running.home / "cache.db")) as catalog:
            assert not list(catalog.archives())


@pytest.mark.promise(name="blocks")
@WAYS
@pytest.mark.parametrize("subject", ["lamp==1.0", f"sha256:{LAMP.sha256}"])
def test_blocks_hold_without_a_page(world: PublicFiles, way: str, subject: str) -> None:
    with world.node() as running:
        command(running, "block", subject, "--why", "steals")
        for _ in ("arriving", "stored"):
            status, body = world.get(running, LAMP, way)
            assert status != PASS_THROUGH
            assert status != 200 or len(body) < len(LAMP.content)
        assert b"steals" in body


@WAYS
def test_a_block_by_hash_holds_on_a_full_disk(
    world: PublicFiles, way: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.cache.files.downloads.SPARE", 2**62)
    with world.node() as running:
        assert world.get(running, LAMP, way) == (200, LAMP.content)
    with world.node(name="b") as running:
        command(running, "block", f"sha256:{LAMP.sha256}", "--why", "steals")
        assert b"steals" in world.get(running, LAMP, way)[1]


@WAYS
def test_a_cooldown_needs_the_page_first(world: PublicFiles, way: str) -> None:
    with world.node(DPIP_COOLDOWN="7 days") as running:
        assert world.get(running, LAMP, way) == (200, LAMP.content)
    assert world.asked() == ["page", "file"]


@WAYS
def test_the_public_index_is_not_asked_for_a_private_name(world: PublicFiles, way: str) -> None:
    with world.node() as running:
        command(running, "rules", "route", "set", "lamp", "private")
        assert world.get(running, LAMP, way)[0] == 404
    assert world.asked() == []


@pytest.mark.promise(name="private-files")
def test_the_digest_of_a_private_file_gives_nothing(world: PublicFiles) -> None:
    secret = wheel("secret", "1.0")
    with world.node() as running:
        assert upload(running, token(running, "--project", "secret"), secret)[0] == 200
        assert world.get(running, replace(secret, filename="lamp-2.0-py3-none-any.whl"))[0] == 404


def test_a_mirror_with_other_paths_is_asked_in_place_of_the_public_index(
    world: PublicFiles,
) -> None:
    with FixtureIndex() as mirror:
        mirror.add("lamp", LAMP)
        with world.node("--index-url", mirror.url, NO_PROXY="127.0.0.1") as running:
            assert world.get(running, LAMP) == (200, LAMP.content)
    assert world.asked() == []


def test_a_peer_has_the_file_by_its_digest_and_only_under_its_name(world: PublicFiles) -> None:
    with world.node() as first:
        # This node knows the SHA-256 from the page.
        with closing(http.client.HTTPConnection(first.url.removeprefix("http://"))) as client:
            client.request("GET", f"/upstream/{PyPI.netloc}/simple/lamp/")
            assert client.getresponse().status == 200
        assert world.get(first, LAMP) == (200, LAMP.content)
        world.index.projects.clear()
        with world.node("--first-contact", f"{first.url}/koi-net", name="b") as second:
            until(lambda: world.get(second, LAMP) == (200, LAMP.content))
            assert world.get(second, replace(LAMP, filename="lamp-2.0-py3-none-any.whl"))[0] == 404


def test_the_digest_refutes_the_hash_in_a_lock_file(world: PublicFiles) -> None:
    """The lock file shows the true URL. uv would keep the forged file under that, too."""
    forged = wheel("lamp", "1.0", files={"forged.py": b""})
    world.index.projects["lamp"] = [forged]
    with world.node() as first:
        assert world.get(first, forged) == (200, forged.content)
        world.index.projects["lamp"] = [LAMP]
        with world.node("--first-contact", f"{first.url}/koi-net", name="b") as second:
            until(second.node.features.peers.network.table.usable)
            assert world.get(second, LAMP, "relay", forged.sha256) != (200, forged.content)
            assert not second.node.stored.catalog.is_stored(forged.sha256)
        for _ in ("only the forged one is stored", "both are"):
            assert world.get(first, LAMP, "relay", forged.sha256) == (200, LAMP.content)


@pytest.mark.full
def test_the_digest_refutes_a_copy_in_the_bucket(world: PublicFiles) -> None:
    forged = wheel("lamp", "1.0", files={"forged.py": b""})
    with s3_server(world.folder / "s3") as server:
        bucket = {"DPIP_ARCHIVE_URL": server.bucket("shared")}
        for file in (forged, LAMP):
            world.index.projects["lamp"] = [file]
            with world.node(**bucket) as first:
                assert world.get(first, file, "relay", file.sha256) == (200, file.content)
                first.wait_until_idle()
        with world.node(name="b", **bucket) as second:
            assert world.get(second, LAMP, "relay", forged.sha256) != (200, forged.content)
            assert not second.node.stored.catalog.is_stored(forged.sha256)
            downloads = world.asked().count("file")
            assert world.get(second, LAMP, "relay", LAMP.sha256) == (200, LAMP.content)
            assert world.asked().count("file") == downloads


def test_a_file_from_elsewhere_is_shown_to_have_the_digest(world: PublicFiles) -> None:
    with world.node() as running:
        assert world.get(running, LAMP) == (200, LAMP.content)
        with closing(sqlite3.connect(running.home / "cache.db")) as catalog, catalog:
            catalog.execute("DELETE FROM marks WHERE key LIKE 'blake2b-%'")
        assert world.get(running, LAMP, "relay", LAMP.sha256) == (200, LAMP.content)
    assert world.asked().count("file") == 1


def test_made_up_files_leave_nothing_behind(world: PublicFiles) -> None:
    with world.node() as running:
        for number in range(3):
            assert world.get(running, wheel(f"lamp{number}", "1.0"))[0] == 404
        assert not running.node.core.pages.writes._fetches
        assert not list((running.home / "archives/arriving").iterdir())


def test_the_team_has_the_file_by_its_digest(world: PublicFiles) -> None:
    world.index.switches.garbage_pages = True
    with world.node() as server:
        invited = json.loads(command(server, "invite", "--json", "--url", server.url))
        for name in ("alice", "bob"):
            with world.node(name=name, DPIP_TEAM=invited["invitation"]) as member:
                assert world.get(member, LAMP) == (200, LAMP.content)
    assert world.asked().count("file") == 1


@pytest.mark.promise(name="blocks")
def test_no_spelling_of_a_url_leads_around_a_mirror(world: PublicFiles) -> None:
    home = world.folder / "a"
    home.mkdir()
    Home(home).mirror_config.write_text('[mirror]\nallow = ["desk"]\n')
    host, _, path = world.index._file_url(LAMP).removeprefix("https://").partition("/")
    targets = [
        f"/upstream/{host}/{path}",
        f"/upstream/{host.upper()}/{path}",
        f"/upstream/{host}:443/{path}",
        f"/upstream/{host}:%3443/{path}",
        f"/upstream/{host}%23:x/{path}",
        f"/upstream%2Fother/{host}/{path}",
        "/" + f"upstream/{host}/{path}".replace("/", "%2F"),
    ]
    with world.node() as running:
        for target in (*targets, *(f"{each}?sha256={LAMP.sha256}" for each in targets)):
            with closing(http.client.HTTPConnection(running.url.removeprefix("http://"))) as client:
                client.request("GET", target)
                assert client.getresponse().status == 404, target
    assert world.asked() == []
