"""Each way by which a page is requested, in each state: the answer does not depend on the way.

The index has lamp 1.0 and 2.0. Requests of the proxy are made here as it makes them, so that no
package tool is needed.
"""

from __future__ import annotations

import contextlib
import http.client
import json
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import NamedTuple
from urllib.parse import urljoin, urlsplit

import pytest
from tests.lib.fixture_index import FixtureIndex, Switches
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.wheels import wheel

from dpip.base.http.credentials import basic
from dpip.base.http.own_urls import INDEX_FOR_LOCKS
from dpip.home import Home
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import (
    INDEX_AUTHORIZATION,
    OLDER_PAGE,
    PASS_THROUGH,
    RELAY,
    RelayContext,
)

pytestmark = pytest.mark.process
OLD, NEW = wheel("lamp", "1.0"), wheel("lamp", "2.0")
JSON = "application/vnd.pypi.simple.v1+json"
STRANGER = {"Via": "1.1 elsewhere"}
NOWHERE = "http://127.0.0.1:9/simple/"
UNCACHED = {"DPIP_PAGE_MAX_AGE": "0"}


@dataclass(frozen=True)
class Way:
    """A request for a page. In `path`, HOST is that of the index and NAME the project.

    `role` is what the index is to the node: its "upstream", that of a "mirror", that of the
    "team" that it is a member of, the "route" of the name, or an "extra" index of a command.
    """

    path: str
    role: str = "upstream"
    through_proxy: bool = False

    @property
    def uses_credentials_of_tool(self) -> bool:
        return self.through_proxy and self.role != "mirror"


AT_HOST = "/upstream/HOST/simple/NAME/"
WAYS = {
    "simple": Way("/simple/NAME/"),
    "json-api": Way("/pypi/NAME/json"),
    "plain-uv": Way(AT_HOST),
    "plain-pip-lock": Way(f"{INDEX_FOR_LOCKS}NAME/"),
    "simple-route": Way("/simple/NAME/", "route"),
    "simple-mirror": Way("/simple/NAME/", "mirror"),
    "simple-member": Way("/simple/NAME/", "team"),
    "proxy": Way(AT_HOST, through_proxy=True),
    "proxy-extra": Way(AT_HOST, "extra", through_proxy=True),
    "proxy-route": Way(AT_HOST, "route", through_proxy=True),
    "proxy-mirror": Way(AT_HOST, "mirror", through_proxy=True),
    "proxy-member": Way(AT_HOST, "team", through_proxy=True),
}


class Answer(NamedTuple):
    status: int
    body: bytes
    is_stale: bool
    says_older_page: bool

    @property
    def files(self) -> list[dict[str, object]]:
        assert self.status == 200, self.body
        page = json.loads(self.body)
        releases = page.get("releases", {"": page.get("files")})
        return [file for files in releases.values() for file in files]

    @property
    def installable(self) -> list[str]:
        """The versions that an installer may choose."""
        return [str(file["filename"]).split("-")[1] for file in self.files if not file["yanked"]]


@dataclass
class IndexInRole:
    way: Way
    index: FixtureIndex
    folder: Path
    stack: contextlib.ExitStack
    node: LocalNode = field(init=False)
    started: float | None = None
    """Set while all requests through the proxy belong to one install, which began then."""

    def start(self, **environ: str) -> None:
        """Start the node, with the index in its role."""
        home, role = self.folder / "dpip-home", self.way.role
        home.mkdir(exist_ok=True)
        url = NOWHERE if role in {"extra", "route"} else self.index.url
        if role == "route":
            for name in ("lamp", "desk"):
                assert dpip("rules", "route", "set", name, self.index.url).returncode == 0
        elif role == "mirror":
            Home(home).mirror_config.write_text('[mirror]\nallow = ["lamp", "desk"]\n')
        elif role == "team":
            server = self.stack.enter_context(
                node(self.folder / "a", "--index-url", url, port=0, **environ)
            )
            invited = dpip("invite", "--json", "--url", server.url, "--home", str(server.home))
            environ["DPIP_TEAM"] = json.loads(invited.stdout)["invitation"]
        self.node = self.stack.enter_context(
            node(
                home, "--index-url", url, port=0, DPIP_PUBLIC_SERVICES="public-packages", **environ
            )
        )

    def page(self, name: str = "lamp", way: Way | None = None, **headers: str) -> Answer:
        way = way or self.way
        return self._get(self._path(way, name), way, headers)

    def download(self, filename: str) -> None:
        """Download a file by its link on the page, and so have it stored."""
        [link] = [str(file["url"]) for file in self.page().files if file["filename"] == filename]
        page = self.node.url + self._path(self.way, "lamp")
        if self.way.through_proxy:
            page = f"{self.index.origin}/simple/lamp/"
        url = urlsplit(urljoin(page, link))
        is_at_node = self.node.url.endswith(url.netloc)
        path = url.path if is_at_node else f"/upstream/{url.netloc}{url.path}"
        assert self._get(path, self.way, {}).status == 200
        self.node.wait_until_idle()

    def _path(self, way: Way, name: str) -> str:
        return way.path.replace("HOST", urlsplit(self.index.origin).netloc).replace("NAME", name)

    def _get(self, path: str, way: Way, headers: dict[str, str]) -> Answer:
        headers = {"Accept": JSON, "User-Agent": "pip/26", **headers}
        if way.through_proxy:
            extra = (f"{self.index.origin}/simple/",) if way.role in {"extra", "route"} else ()
            headers[RELAY] = json.dumps(RelayContext("http", indexes=extra, started=self.started))
            headers["Authorization"] = f"Bearer {Owner(self.node.home).token()}"
        host = urlsplit(self.node.url).netloc
        with contextlib.closing(http.client.HTTPConnection(host, timeout=60)) as client:
            client.request("GET", path, None, headers)
            response = client.getresponse()
            notes = "x-dpip-stale" in response.headers, OLDER_PAGE in response.headers
            return Answer(response.status, response.read(), *notes)


@pytest.fixture(params=WAYS)
def world(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[IndexInRole]:
    with FixtureIndex(Switches(serial=10)) as index, contextlib.ExitStack() as stack:
        index.add("lamp", OLD, NEW)
        yield IndexInRole(WAYS[request.param], index, tmp_path, stack)


def test_a_fresh_page_is_not_requested_again(world: IndexInRole) -> None:
    world.start()
    world.started = time.time()
    for _ in range(2):
        answer = world.page()
        assert (answer.installable, answer.is_stale) == (["1.0", "2.0"], False)
    assert world.index.count("/simple/lamp/") == 1


def test_clients_that_wait_for_a_page_share_one_request(world: IndexInRole) -> None:
    world.start()
    world.started = time.time()
    world.index.switches.delay = 0.2
    with ThreadPoolExecutor(8) as clients:
        answers = set(clients.map(world.page, ["lamp"] * 8))
    assert [answer.installable for answer in answers] == [["1.0", "2.0"]]
    assert world.index.count("/simple/lamp/") == 1


def test_an_expired_page_is_confirmed_or_replaced(world: IndexInRole) -> None:
    world.start(**UNCACHED)
    assert world.page() == world.page()
    assert "if-none-match" in world.index.requests[-1].headers
    world.index.add("lamp", wheel("lamp", "3.0"))
    assert world.page().installable == ["1.0", "2.0", "3.0"]


def test_a_yank_is_not_undone_under_the_same_serial(world: IndexInRole) -> None:
    world.index.projects["lamp"] = [OLD, replace(NEW, yanked="broken")]
    world.start(**UNCACHED)
    assert world.page().installable == ["1.0"]
    world.index.projects["lamp"] = [OLD, NEW]
    answer = world.page()
    assert answer.installable == ["1.0"]
    if world.way.uses_credentials_of_tool and world.way.role != "team":
        assert answer.says_older_page


def test_a_page_with_an_older_serial_does_not_bring_a_yanked_release_back(
    world: IndexInRole,
) -> None:
    world.index.projects["lamp"] = [OLD, replace(NEW, yanked="broken")]
    world.start(**UNCACHED)
    assert world.page().installable == ["1.0"]
    if world.way.role == "route":
        # What a tool gets from another index than upstream is for the owner alone.
        assert world.page(way=WAYS["simple"]).installable == ["1.0"]
    world.index.projects["lamp"], world.index.switches.serial = [OLD, NEW], 5
    assert world.page().installable == ["1.0"]
    if world.way.role != "extra":
        assert world.page(way=WAYS["simple"]).installable == ["1.0"]
    world.index.switches.serial = 11
    if world.way.through_proxy and world.way.role != "mirror":
        # Other clients get the stored page until the back-off after the failure is over.
        assert world.page().installable == ["1.0", "2.0"]


def test_an_absent_project_is_not_found(world: IndexInRole) -> None:
    world.start(**UNCACHED)
    assert world.page("desk").status == 404
    assert world.page().status == 200
    del world.index.projects["lamp"]
    assert world.page().status == 404


@pytest.mark.parametrize("outage", ["hangs up", "error", "offline"])
def test_without_the_index_a_page_offers_what_is_stored(world: IndexInRole, outage: str) -> None:
    world.start(**UNCACHED)
    world.download(OLD.filename)
    if outage == "hangs up":
        world.index.switches.hangs_up = True
    elif outage == "error":
        world.index.switches.status = 503
    else:
        world.stack.close()
        world.index.requests.clear()
        world.start(DPIP_OFFLINE="1")
    answer = world.page()
    if world.way == WAYS["json-api"]:
        # poetry copies this into its lock file, and keeps it for ever.
        assert answer.installable == ["1.0", "2.0"]
    else:
        assert (answer.installable, answer.is_stale) == (["1.0"], True)
    if outage == "offline":
        assert world.page("desk").status == 404
        assert not world.index.requests
    else:
        # Never 404, after which a tool would go on to an index where a stranger has the name.
        status = world.page("desk").status
        assert status >= 500 or (world.way.through_proxy and status == PASS_THROUGH)


def test_a_blocked_release_is_left_out(world: IndexInRole) -> None:
    world.start()
    assert world.page().installable == ["1.0", "2.0"]
    assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
    answer = world.page()
    assert (answer.installable, NEW.filename.encode() in answer.body) == (["1.0"], False)
    assert dpip("block", "--undo", "lamp==2.0").returncode == 0
    assert world.page().installable == ["1.0", "2.0"]


def test_a_page_that_no_rule_changes_has_the_bytes_of_the_index(world: IndexInRole) -> None:
    world.start()
    assert dpip("block", "lamp==9.0", "--why", "steals").returncode == 0
    world.started = time.time()
    for _ in ("received", "stored"):
        has_same_bytes = world.page().body == world.index.page("lamp")[1]
        # Without the proxy, the links must lead to the node or be absolute.
        assert has_same_bytes == world.way.through_proxy


def test_a_page_that_needed_credentials_is_not_for_strangers(world: IndexInRole) -> None:
    world.index.switches.credentials = ("me", "secret")
    world.start()
    credentials = {}
    if world.way.uses_credentials_of_tool:
        assert world.page().status == 401
        credentials = {INDEX_AUTHORIZATION: basic("me", "secret")}
    assert world.page("lamp", world.way, **credentials).installable == ["1.0", "2.0"]
    for way in WAYS.values():
        if not way.through_proxy:
            assert b"lamp-1.0" not in world.page(way=way, **STRANGER).body, way
