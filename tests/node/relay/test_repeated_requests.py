"""A page that was sent before costs no work for its files, and yet no answer is out of date."""

from __future__ import annotations

import contextlib
import json
import time
from collections import Counter
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any
from urllib.parse import urljoin

import pytest
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import dpip, node
from tests.lib.stand_ins import recorded_calls
from tests.lib.team import Team
from tests.lib.timeouts import expiring
from tests.lib.uploading import token, upload
from tests.lib.wheels import Archive, wheel

from dpip.base.http.urls import location_of
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import RELAY, RelayContext
from dpip.node.relay import host_links, host_paths, responses
from dpip.simple.codecs import html_codec, json_codec
from dpip.simple.server import page_responses

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from tests.lib.asking import Answer
    from tests.lib.nodes import LocalNode

pytestmark = pytest.mark.process

UV_LOCK = 'uv/0.14.0 {"subcommand":["lock"]}'
UV_COMPILE = 'uv/0.14.0 {"subcommand":["pip","compile"]}'
UV_INSTALL = 'uv/0.14.0 {"subcommand":["pip","install"]}'
CLIENTS = (
    "simple", "simple as HTML", "uv lock", "uv pip install", "pip lock", "proxy", "listed index",
)  # fmt: skip
OF_OWN_INDEX = ("simple", "uv lock", "uv pip install", "pip lock")
OLD, NEW = wheel("lamp", "1.0"), wheel("lamp", "2.0")
_WORK_FOR_ALL_FILES = (
    (json_codec, "decode_json_page"),
    (json_codec, "encode_json_page"),
    (json_codec, "with_chosen_files"),
    (html_codec, "with_chosen_files"),
    (html_codec, "decode_html_page"),
    (html_codec, "encode_html_page"),
    (host_links, "_links"),
    (responses, "_encode"),
)


@dataclass
class Site:
    """A node, its upstream, and an index in its setting `public_hosts`."""

    node: LocalNode
    index: FixtureIndex
    listed: FixtureIndex

    def page_path(self, client: str, name: str) -> str:
        if client.startswith("simple"):
            return f"/simple/{name}/"
        if client == "pip lock":
            return f"/upstream/lock/simple/{name}/"
        index = self.listed if client == "listed index" else self.index
        return f"/upstream/{location_of(index.url)}{name}/"

    def ask(self, client: str, path: str, **headers: str) -> Answer:
        if client == "proxy":
            context = RelayContext("http", indexes=(self.index.url,), read_from=(self.index.url,))
            headers[RELAY] = json.dumps(context)
            headers["Authorization"] = f"Bearer {Owner(self.node.home).token()}"
        if client == "simple as HTML":
            headers["Accept"] = "text/html"
        agents = {"uv lock": UV_LOCK, "proxy": UV_LOCK, "uv pip install": UV_INSTALL}
        return self.node.ask(path, **{"User_Agent": agents.get(client, "test"), **headers})

    def page(self, client: str, name: str = "lamp", **headers: str) -> Answer:
        return self.ask(client, self.page_path(client, name), **headers)

    def offered(self, client: str, **headers: str) -> list[str]:
        """Return the files of lamp that a client gets, without placeholders."""
        files = self.page(client, **headers).json()["files"]
        return [file["filename"] for file in files if "withheld" not in file["filename"]]

    def dpip(self, *arguments: str) -> None:
        done = dpip(*arguments, DPIP_HOME=str(self.node.home))
        assert done.returncode == 0, done.stderr


@contextlib.contextmanager
def site_with(home: Path, *archives: Archive, **environ: str) -> Iterator[Site]:
    with FixtureIndex() as index, FixtureIndex(Switches(absolute_urls=True)) as listed:
        for archive in archives:
            index.add(archive.filename.partition("-")[0], archive)
        listed.projects = index.projects
        environ |= {"DPIP_PUBLIC_HOSTS": listed.origin}
        with node(home, "--index-url", index.url, **environ) as running:
            yield Site(running, index, listed)


@pytest.fixture
def site(tmp_path: Path) -> Iterator[Site]:
    with site_with(tmp_path, OLD, NEW, **expiring(confirmed_page=0, available_files=0)) as made:
        yield made


@pytest.fixture(scope="module", params=["no rules", pytest.param("blocks", marks=pytest.mark.full)])
def large_site(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory
) -> Iterator[Site]:
    archives = (
        Archive(f"p{count}-1.{n}-py3-none-any.whl", b"%d %d" % (count, n), b"Name: p\n")
        for count in (50, 5000, 6000)
        for n in range(count)
    )
    with site_with(tmp_path_factory.mktemp("home"), *archives) as made:
        if request.param == "blocks":
            made.dpip("block", "p50==1.49", "p5000==1.49", "--why", "steals tokens")
        yield made


@contextlib.contextmanager
def counted_work() -> Iterator[Counter[str]]:
    """Yield how often each function is called that goes through all files of a page."""
    counts: Counter[str] = Counter()
    with contextlib.ExitStack() as stack:
        calls = {
            name: stack.enter_context(recorded_calls(module, name))
            for module, name in _WORK_FOR_ALL_FILES
        }
        yield counts
    counts.update(name for name, made in calls.items() for _ in made)


@pytest.mark.parametrize("name", ["p50", "p5000"])
@pytest.mark.parametrize("client", CLIENTS)
def test_a_page_is_sent_again_without_work_for_its_files(
    large_site: Site, client: str, name: str
) -> None:
    # The first answer of a new page may come before that is stored.
    large_site.page(client, name)
    large_site.node.wait_until_idle()
    first = large_site.page(client, name)
    with counted_work() as work:
        again = large_site.page(client, name)
        unchanged = large_site.page(client, name, If_None_Match=first.headers["etag"])
    assert (again.status, again.body, unchanged.status) == (200, first.body, 304)
    assert not work


@pytest.mark.parametrize("has_validators", [True, False])
@pytest.mark.parametrize("home", ["server", "alice"])
def test_a_page_that_the_index_confirms_costs_a_team_no_work_for_its_files(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, home: str, has_validators: bool
) -> None:
    for name, value in expiring(confirmed_page=0).items():
        monkeypatch.setenv(name, value)
    with Team(tmp_path) as team:
        team.index.switches.etag = has_validators
        team.index.add("lamp", OLD)
        team.start("server")
        team.add_member("alice").wait_until_idle()
        site = Site(team.nodes[home], team.index, team.index)
        for _ in range(2):
            site.page("uv lock", Cache_Control="max-age=0")
        team.index.requests.clear()
        with counted_work() as work:
            assert site.offered("uv lock", Cache_Control="max-age=0") == [OLD.filename]
        assert (team.index.count("/simple/lamp/"), work) == (1, {})
        team.index.add("lamp", NEW)
        assert site.offered("uv lock", Cache_Control="max-age=0") == [OLD.filename, NEW.filename]


def test_the_commands_of_uv_that_lock_share_a_page(site: Site) -> None:
    with counted_work() as work:
        first = site.page("uv lock")
        assert site.page("uv lock", User_Agent=UV_COMPILE).body == first.body
    assert work["_links"] == 1


@pytest.mark.parametrize("name", ["p50", "p5000"])
@pytest.mark.parametrize("client", ["simple", "uv lock", "proxy", "listed index"])
def test_no_page_is_decoded_for_a_file_or_its_metadata(
    large_site: Site, client: str, name: str
) -> None:
    files = large_site.page(client, name).json()["files"]
    large_site.node.wait_until_idle()
    # Together, the two large pages have more files than stay decoded.
    large_site.page("simple", "p6000")
    large_site.page("uv pip install", "p6000", Host=f"localhost:{CLIENTS.index(client)}")
    first = 2 * CLIENTS.index(client)
    with counted_work() as work:
        for file in files[first : first + 2]:
            path = urljoin(large_site.page_path(client, name), file["url"])
            # The proxy asks the node for the URL of a host.
            path = path.replace("http://", "/upstream/")
            assert large_site.ask(client, f"{path}.metadata").body == b"Name: p\n"
            assert large_site.ask(client, path).status == 200
    assert not work


@pytest.mark.parametrize("name", ["p50", "p5000"])
def test_poetry_gets_the_links_of_one_release_only(large_site: Site, name: str) -> None:
    path = f"/upstream/{location_of(large_site.index.origin)}/pypi/{name}/1.40/json"
    first = large_site.node.ask(path, User_Agent="poetry/2.5.3")
    assert [row["filename"] for row in first.json()["urls"]] == [f"{name}-1.40-py3-none-any.whl"]
    with counted_work() as work, recorded_calls(host_paths, "choose_links") as chosen:
        assert large_site.node.ask(path, User_Agent="poetry/2.5.3").body == first.body
    assert work == {"_links": 1}
    assert [len(project.files) for _, project in chosen] == [1]


def test_rendered_pages_have_a_bound(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(page_responses, "MAX_RENDERED", 3 * page_responses.KEY_SIZE)
    archives = [wheel(name, "1.0") for name in "abc"]
    with site_with(tmp_path, *archives) as site, recorded_calls(host_paths, "render") as rendered:
        for name in "abccba":
            assert site.page("uv lock", name).status == 200
    assert [project.name for project, _ in rendered] == [*"abca"]


@pytest.mark.parametrize("client", [*OF_OWN_INDEX, "proxy", "listed index"])
def test_a_block_and_its_end_show_in_the_next_answer(site: Site, client: str) -> None:
    for _ in range(2):
        assert site.offered(client) == [OLD.filename, NEW.filename]
    etag = site.page(client).headers["etag"]
    site.dpip("block", "lamp==2.0", "--why", "steals tokens")
    assert site.offered(client, If_None_Match=etag) == [OLD.filename]
    site.dpip("block", "--undo", "lamp==2.0")
    site.dpip("block", "lamp==1.0", "--why", "steals tokens")
    assert site.offered(client) == [NEW.filename]
    site.dpip("block", "--undo", "lamp==1.0")
    assert site.offered(client) == [OLD.filename, NEW.filename]


def test_a_cooldown_that_ends_shows_in_the_next_answer(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    clients, now = (*OF_OWN_INDEX, "proxy", "listed index"), time.time()
    uploaded = datetime.fromtimestamp(now - 86400 + 30, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    monkeypatch.setattr(time, "time", lambda: now)
    with site_with(tmp_path, OLD, replace(NEW, upload_time=uploaded), DPIP_COOLDOWN="1d") as site:
        for client in 2 * clients:
            assert site.offered(client) == [OLD.filename]
        now += 31
        for client in clients:
            assert site.offered(client) == [OLD.filename, NEW.filename]


def test_a_new_route_shows_in_the_next_answer(site: Site) -> None:
    for client in OF_OWN_INDEX:
        assert site.offered(client) == [OLD.filename, NEW.filename]
    with FixtureIndex() as company:
        company.add("lamp", ours := wheel("lamp", "0.1"))
        site.dpip("rules", "route", "set", "lamp", company.url)
        assert site.offered("simple") == site.offered("uv pip install") == [ours.filename]
        # These two would write the wrong index into a lock file.
        assert b"is private" in site.page("uv lock").body
        assert b"is private" in site.page("pip lock").body


@pytest.mark.parametrize("client", ["simple", "uv pip install"])
def test_only_a_valid_token_gets_a_page_that_was_rendered_for_a_reader(
    tmp_path: Path, client: str
) -> None:
    environ = {"DPIP_PRIVATE_READERS": "192.0.2.1", "DPIP_PUBLIC_SERVICES": "public-packages"}
    with site_with(tmp_path, **environ) as site:
        site.dpip("rules", "route", "set", "lamp", "private")
        secret = token(site.node)
        assert upload(site.node, secret, OLD)[0] == 200
        assert site.offered(client, Authorization=f"Bearer {secret}") == [OLD.filename]
        assert site.page(client).status == 404
        site.dpip("private", "token", "remove", "ci")
        assert site.page(client, Authorization=f"Bearer {secret}").status == 401


def test_a_token_in_the_links_for_the_owner_reaches_nobody_else(tmp_path: Path) -> None:
    secret = "Zx81Kq0pLm42Vb7nRt55"

    class WithToken(FixtureIndex):
        def _file_url(self, archive: Archive) -> str:
            return f"{self.origin}/{secret}/packages/{archive.filename}"

        def handler(self) -> Any:
            class Handler(super().handler()):  # type: ignore[misc]
                def answer(self) -> None:
                    self.path: str = self.path.replace(f"/{secret}", "")
                    super().answer()

            return Handler

    with (
        WithToken() as index,
        node(tmp_path, "--index-url", f"{index.origin}/{secret}/simple/") as running,
    ):
        index.add("lamp", OLD)
        path = f"/upstream/{location_of(index.url)}lamp/".replace("/simple", f"/{secret}/simple")
        owner = f"Bearer {Owner(tmp_path).token()}"
        for _ in range(2):
            assert secret in running.ask(path, Authorization=owner).json()["files"][0]["url"]
            assert secret not in running.ask(path).json()["files"][0]["url"]


@pytest.mark.parametrize("client", ["simple", "uv pip install", "proxy"])
def test_an_outage_and_its_end_show_in_the_next_answer(site: Site, client: str) -> None:
    headers = {"Cache_Control": "max-age=0", "User_Agent": UV_INSTALL}
    assert site.node.ask("/simple/lamp/").status == 200
    assert site.node.ask(f"/files/{OLD.sha256}/{OLD.filename}").status == 200
    site.node.wait_until_idle()
    assert site.offered(client, **headers) == [OLD.filename, NEW.filename]
    site.index.switches.hangs_up = True
    assert site.offered(client, **headers) == [OLD.filename]
    assert "warning" in site.page(client, **headers).headers
    site.index.switches.hangs_up = False
    assert site.offered(client, **headers) == [OLD.filename, NEW.filename]
    assert "warning" not in site.page(client, **headers).headers


@pytest.mark.parametrize("client", [*OF_OWN_INDEX, "proxy", "listed index"])
def test_a_new_release_shows_in_the_next_confirmed_answer(site: Site, client: str) -> None:
    for _ in range(2):
        assert len(site.offered(client)) == 2
    site.index.add("lamp", wheel("lamp", "3.0"))
    assert len(site.offered(client, Cache_Control="max-age=0")) == 3
