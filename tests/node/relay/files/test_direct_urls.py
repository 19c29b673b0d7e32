"""Archives that a command names by their URL, through the proxy and the relay."""

from __future__ import annotations

import hashlib
import time

import pytest
from tests.lib.network import COMPANY, STORE, Request, Response
from tests.lib.network_index import Index
from tests.lib.nodes import dpip
from tests.node.relay.proxied_node import FILE, FORGED, LAMP, PAGE, Answer, ProxiedNode

from dpip.base.http.credentials import basic
from dpip.client.run.failure import failure_reason

pytestmark = pytest.mark.process
TAG = "/archive/refs/tags/v1.0.zip"
FORGED_HASH = hashlib.sha256(FORGED.content).hexdigest()


def get(world: ProxiedNode, path: str, sha256: str = "", host: str = COMPANY) -> Answer:
    """Request a URL in a new command that requires it."""
    with world.command() as command:
        command.proxy.routing.named_files.add_direct(f"https://{host}{path}", sha256)
        return command.get(host, path)


@pytest.mark.parametrize("validator", ["ETag", "Last-Modified", "X-None"])
def test_a_url_without_a_hash_is_what_its_host_has_now(world: ProxiedNode, validator: str) -> None:
    content, sent = LAMP.content, list[int]()

    def host(request: Request) -> Response:
        version = f'"{hashlib.sha256(content).hexdigest()}"'
        if request.headers["If-None-Match"] == version:
            return Response(304)
        if not request.headers["Range"]:
            sent.append(len(content))
        return Response(200, content, {validator: version})

    world.network.hosts[COMPANY] = host
    assert get(world, TAG) == get(world, TAG) == (200, LAMP.content)
    assert len(sent) == (2 if validator == "X-None" else 1)
    content = FORGED.content
    assert get(world, TAG) == (200, FORGED.content)
    world.network.is_down = True
    assert get(world, TAG) == (200, FORGED.content)


@pytest.mark.parametrize(("status", "expected"), [(401, 401), (404, 404), (503, 200)])
def test_a_refusal_is_no_outage(world: ProxiedNode, status: int, expected: int) -> None:
    assert get(world, FILE) == (200, LAMP.content)
    world.network.hosts[COMPANY] = lambda _: Response(status)
    assert get(world, FILE).status == expected


def test_a_deleted_archive_needs_a_pin_and_the_error_says_so(world: ProxiedNode) -> None:
    world.network.hosts[COMPANY] = lambda _: Response(200, FORGED.content)
    assert get(world, TAG).status == 200
    world.network.hosts[COMPANY] = lambda _: Response(404)
    began = time.time()
    assert get(world, TAG).status == 404
    assert f"`dpip store pin {FORGED_HASH}`" in failure_reason(began)
    assert dpip("store", "pin", FORGED_HASH).returncode == 0
    assert get(world, TAG) == (200, FORGED.content)
    assert dpip("block", f"sha256:{FORGED_HASH}", "--why", "steals").returncode == 0
    assert get(world, TAG).status == 403


def test_a_404_before_the_credentials_is_no_deletion(world: ProxiedNode) -> None:
    world.network.hosts[COMPANY] = lambda request: (
        Response(200, FORGED.content) if request.headers["Authorization"] else Response(404)
    )
    with world.command(names={f"https://{COMPANY}{TAG}": ""}) as command:
        assert command.get(COMPANY, TAG, Authorization=basic("me", "secret")).status == 200
        assert dpip("store", "pin", FORGED_HASH).returncode == 0
        assert command.get(COMPANY, TAG).status == 404


@pytest.mark.promise(name="separate-projects")
def test_the_query_belongs_to_the_url_and_is_not_stored(world: ProxiedNode) -> None:
    world.network.hosts[COMPANY] = lambda _: Response(200, LAMP.content)
    assert get(world, f"{TAG}?token=topsecret") == (200, LAMP.content)
    world.network.is_down = True
    assert get(world, f"{TAG}?token=topsecret") == (200, LAMP.content)
    for path in world.node.home.glob("cache.db*"):
        assert b"topsecret" not in path.read_bytes()
    assert get(world, f"{TAG}?token=other").status >= 500
    assert get(world, TAG).status >= 500


@pytest.mark.promise(name="separate-projects")
def test_neither_a_lock_nor_a_page_says_what_a_url_has(world: ProxiedNode) -> None:
    world.network.hosts[STORE] = Index([FORGED])
    assert get(world, FILE, host=STORE) == (200, FORGED.content)
    assert get(world, FILE, FORGED_HASH) == (200, LAMP.content), "the tool reports the mismatch"
    link = f'<a href="{FILE}#sha256={FORGED_HASH}">lamp</a>'
    world.company.replaced["lamp"] = Response(200, link.encode(), {"Content-Type": "text/html"})
    with world.command() as command:
        assert command.get(COMPANY, PAGE).status == 200
    world.network.is_down = True
    assert get(world, FILE, FORGED_HASH) == (200, FORGED.content)
    assert get(world, FILE).status >= 500


def test_what_came_with_its_hash_is_also_there_without(world: ProxiedNode) -> None:
    assert get(world, FILE, hashlib.sha256(LAMP.content).hexdigest()) == (200, LAMP.content)
    world.network.is_down = True
    assert get(world, FILE) == (200, LAMP.content)


def test_a_block_applies_by_name_and_by_hash(world: ProxiedNode) -> None:
    world.network.hosts[COMPANY] = lambda _: Response(200, FORGED.content)
    assert get(world, FILE).status == get(world, TAG).status == 200
    assert dpip("block", f"sha256:{FORGED_HASH}", "--why", "steals").returncode == 0
    assert b"steals" in get(world, TAG).body
    assert dpip("block", "desk", "--why", "wobbles").returncode == 0
    assert b"wobbles" in get(world, "/desk-1.0.tar.gz").body
