"""Strangers get packages only if the owner has chosen that, and never from forges.

On these nodes `private_readers` leaves out loopback, so the test is a stranger without a token.
"""

from __future__ import annotations

import contextlib
import socket
import ssl
from dataclasses import replace
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import pytest
import raw
from tests.features.guard.records import command
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.ports import free_port
from tests.lib.stand_ins import recorded_calls
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import Archive, sdist, wheel
from tests.node.http.serving import with_tls

from dpip.cache.files import archive_metadata
from dpip.node import lifecycle
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

pytestmark = pytest.mark.process

LAMP, EVIL, TOOL = wheel("lamp", "1.0"), wheel("evil", "1.0"), wheel("acme-tool", "1.0")
OPEN = "dpip config set public_services public-packages"


@pytest.fixture
def host() -> Iterator[FixtureIndex]:
    """Run a public host besides upstream."""
    with FixtureIndex() as found:
        yield found


@contextlib.contextmanager
def server(home: Path, index: FixtureIndex, **environ: Any) -> Iterator[LocalNode]:
    environ["DPIP_PRIVATE_READERS"] = "192.0.2.0/24"
    with node(home, "--index-url", index.url, **environ) as running:
        yield running


def as_member(running: LocalNode) -> dict[str, Any]:
    return {"authorization": f"Bearer {token(running)}"}


def through_node(host: FixtureIndex, filename: str) -> str:
    return f"/upstream/{urlsplit(host.origin).netloc}/packages/{filename}"


@pytest.mark.promise(name="closed-services")
def test_a_stranger_gets_the_same_refusal_for_everything_and_causes_nothing(
    tmp_path: Path, index: FixtureIndex, host: FixtureIndex
) -> None:
    source = sdist("desk", "1.0")
    index.add("lamp", LAMP)
    index.add("desk", source)
    index.add("evil", EVIL)
    host.add("lamp", LAMP)
    with server(tmp_path, index, DPIP_PUBLIC_HOSTS=host.origin) as running:
        member = as_member(running)
        assert upload(running, token(running), TOOL)[0] == 200
        command(tmp_path, "block", "evil", "--why", "steals tokens")
        assert running.ask("/simple/desk/", **member).status == 200
        assert running.ask(f"/files/{source.sha256}/{source.filename}", **member).status == 200
        running.wait_until_idle()
        index.requests.clear()
        names = ("lamp", "desk", "evil", "acme-tool", "unknown")
        files = [f"{each.sha256}/{each.filename}" for each in (LAMP, EVIL, TOOL, source)]
        paths = [
            "/simple", "/simple/", "/pypi/desk/1.0/json", through_node(host, LAMP.filename),
            *(f"/{root}/{name}/" for root in ("simple", "private") for name in names),
            *(f"/upstream/{urlsplit(index.url).netloc}/simple/{name}/" for name in names),
            *(f"/pypi/{name}/json" for name in names),
            *(f"/{root}/{file}" for root in ("files", "packages", "integrity") for file in files),
            *(f"/files/{file}.metadata" for file in files),
        ]  # fmt: skip
        with recorded_calls(archive_metadata, "_parse") as parsed:
            # pip would otherwise get a placeholder with the reason for a block.
            answers = [running.ask(path, user_agent="pip/25.0") for path in paths]
            on_the_web = [running.ask(path).status for path in ("/", "/project/desk/", "/search")]
        assert on_the_web == [200, 403, 403]
        [(status, body)] = {(answer.status, answer.body.decode()) for answer in answers}
        assert status == 401
        assert "token" in body
        assert OPEN in body
        assert not parsed
        assert not index.requests
        assert not host.requests
        with Databases(tmp_path) as databases:
            assert databases.catalog.page_record("unknown") is None


@pytest.mark.promise(name="closed-services")
def test_the_command_in_the_refusal_opens_a_running_server(
    tmp_path: Path, index: FixtureIndex
) -> None:
    index.add("lamp", LAMP)
    told = dpip("config", "set", "host", "0.0.0.0", DPIP_HOME=str(tmp_path)).stderr
    assert "only with a token" in told
    assert OPEN in told
    with server(tmp_path, index) as running:
        status = command(tmp_path, "status")
        assert "only with a token" in status
        assert OPEN in status
        recipe = (b"ARG NETRC=", b"RUN --mount=type=secret,id=netrc pip", b"--secret id=netrc")
        assert all(line in running.ask("/").body for line in recipe)
        assert "everybody who" in dpip(*OPEN.split()[1:], DPIP_HOME=str(tmp_path)).stderr
        assert running.ask("/simple/lamp/").status == 200
        assert running.ask(f"/files/{LAMP.sha256}/{LAMP.filename}").body == LAMP.content
        assert running.ask("/project/lamp/").status == 200
        assert b"netrc" not in running.ask("/").body
        assert "public-packages (opened by public_services)" in command(tmp_path, "status")
        command(tmp_path, "config", "unset", "public_services")
        assert running.ask("/simple/lamp/").status == 401


@pytest.mark.promise(name="closed-services")
@pytest.mark.parametrize(
    "environ",
    [
        {"DPIP_PUBLIC_SERVICES": "koi-net,ipfs-gateway,ipns-publishing"},
        {"DPIP_SHARE_UPSTREAM": "on"},
        {"DPIP_SHARE_UPSTREAM": "off", "DPIP_PUBLIC_SERVICES": "public-packages"},
    ],
    ids=["other services", "shared upstream", "confidential upstream"],
)
def test_other_services_open_no_packages(
    tmp_path: Path, index: FixtureIndex, environ: dict[str, str]
) -> None:
    index.add("lamp", LAMP)
    with server(tmp_path, index, **environ) as running:
        member = as_member(running)
        for path in ("/simple/lamp/", f"/upstream/{urlsplit(index.url).netloc}/simple/lamp/"):
            assert running.ask(path).status == 401
            assert running.ask(path, **member).status == 200


@pytest.mark.promise(name="availability")
def test_a_closed_server_holds_few_unfinished_handshakes(
    tmp_path: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(lifecycle, "MAX_TLS_STRANGERS", 3)
    port = free_port()
    with (
        server(tmp_path / "home", index, **with_tls(tmp_path, port)),
        contextlib.ExitStack() as opened,
    ):

        def connect() -> socket.socket:
            return opened.enter_context(socket.create_connection(("127.0.0.1", port), 10))

        oldest, *others = (connect() for _ in range(4))
        assert oldest.recv(1) == b""
        command(tmp_path / "home", *OPEN.split()[1:])
        others += (connect() for _ in range(2))
        context = ssl.create_default_context()
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
        for each in reversed(others):
            opened.enter_context(context.wrap_socket(each))


@pytest.mark.promise(name="closed-services")
def test_forges_need_a_reader(tmp_path: Path, index: FixtureIndex, host: FixtureIndex) -> None:
    host.add("lamp", LAMP)
    environ = {"DPIP_PUBLIC_HOSTS": f"{host.origin}/*", "DPIP_PUBLIC_SERVICES": "public-packages"}
    with server(tmp_path, index, **environ) as running:
        file = through_node(host, LAMP.filename)
        for path in (file, f"{file}?sha256={LAMP.sha256}", through_node(host, "made-up/")):
            assert running.ask(path).status == 401
        assert not host.requests
        assert running.ask(file, **as_member(running)).body == LAMP.content


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize("rule", ["quarantine", "block"])
def test_a_false_name_does_not_block_a_good_file(
    tmp_path: Path, index: FixtureIndex, host: FixtureIndex, rule: str
) -> None:
    index.add("lamp", LAMP)
    index.add("evil")
    host.switches.garbage_pages = True  # A forge has files, but no index.
    host.add("evil", replace(LAMP, filename=EVIL.filename))
    host.add("lamp", LAMP)
    with server(tmp_path, index, DPIP_PUBLIC_HOSTS=host.origin) as running:
        member = as_member(running)
        assert running.ask(through_node(host, EVIL.filename), **member).body == LAMP.content
        if rule == "quarantine":
            index.status["evil"] = "quarantined", "malware"
            running.ask("/simple/evil/", **member)
        else:
            command(tmp_path, "block", "evil", "--why", "malware")
        running.wait_until_idle()
        by_url = through_node(host, LAMP.filename)
        assert running.ask("/simple/lamp/", **member).json()["files"]
        assert running.ask(f"{by_url}?sha256={LAMP.sha256}", **member).body == LAMP.content
        assert running.ask(f"/files/{LAMP.sha256}/{LAMP.filename}", **member).body == LAMP.content
        # Without the archive, the record of the false name is all that is left.
        command(tmp_path, "store", "gc", "--cache", "--grace", "0")
        command(tmp_path, "block", "other", "--why", "ends the node's cached decisions")
        assert running.ask(f"{by_url}?sha256={LAMP.sha256}", **member).body == LAMP.content
        if rule == "block":
            assert running.ask(through_node(host, EVIL.filename), **member).status == 403

        command(tmp_path, "block", LAMP.sha256, "--why", "not so good after all")
        assert running.ask(f"{by_url}?sha256={LAMP.sha256}", **member).status == 403


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize(
    ("content", "blocked"),
    [(EVIL, ["evil"]), (LAMP, ["evil"]), (wheel("worm", "1.0"), ["evil", "worm"])],
    ids=["honest metadata", "false metadata", "metadata of another blocked project"],
)
def test_a_blocked_file_is_refused_under_a_harmless_name(
    tmp_path: Path, index: FixtureIndex, host: FixtureIndex, content: Archive, blocked: list[str]
) -> None:
    index.add("lamp", wheel("lamp", "2.0"))
    host.switches.garbage_pages = True  # A forge has files, but no index.
    host.add("lamp", replace(content, filename=LAMP.filename))
    host.add("evil", replace(content, filename=EVIL.filename))
    with server(tmp_path, index, DPIP_PUBLIC_HOSTS=host.origin) as running:
        member = as_member(running)
        assert running.ask(through_node(host, EVIL.filename), **member).status == 200
        for name in blocked:
            command(tmp_path, "block", name, "--why", "malware")
        running.ask("/simple/lamp/", **member)
        for path in (
            f"{through_node(host, LAMP.filename)}?sha256={content.sha256}",
            f"/files/{content.sha256}/{LAMP.filename}",
            f"/files/{content.sha256}/anything-1.0-py3-none-any.whl",
        ):
            assert running.ask(path, **member).status == 403


@pytest.mark.promise(name="private-guesses")
def test_no_reading_of_a_file_name_shows_a_private_block(
    tmp_path: Path, index: FixtureIndex, host: FixtureIndex
) -> None:
    environ = {"DPIP_PUBLIC_HOSTS": host.origin, "DPIP_PUBLIC_SERVICES": "public-packages"}
    with server(tmp_path, index, **environ) as running:
        command(tmp_path, "rules", "route", "set", "secret", "private")
        command(tmp_path, "block", "secret", "--why", "a reason for members")
        private, unknown = (
            running.ask(through_node(host, f"{name}-1-2.0.zip")) for name in ("secret", "unseen")
        )
        assert private.status == unknown.status == 404
        assert private.body.replace(b"secret", b"unseen") == unknown.body


@pytest.mark.promise(name="closed-services")
def test_a_token_makes_nobody_a_peer_of_a_closed_server(
    tmp_path: Path, index: FixtureIndex
) -> None:
    with server(tmp_path, index, DPIP_PEER_NETWORKS="127.0.0.2/32") as running:
        member = as_member(running)
        own_rid = until(lambda: command(tmp_path, "peers", "status", "--json").get("rid"))

        def introduce(peer: raw.Peer) -> None:
            payload = {"type": "events_payload", "events": peer.introduction()}
            body = raw.compact(peer.envelope(payload, own_rid))
            answer = running.ask(f"/koi-net{raw.BROADCAST}", method="POST", body=body, **member)
            assert answer.status == 200

        called, polling = raw.Peer(base_url="http://127.0.0.2:9/koi-net"), raw.Peer()
        introduce(called)
        introduce(polling)
        # Events are processed in order.
        until(lambda: polling.rid in command(tmp_path, "peers"))
        assert called.rid not in command(tmp_path, "peers")
