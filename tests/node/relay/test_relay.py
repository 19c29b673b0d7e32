"""The proxy and the relay together, without a package tool. `tests/parity/` has the real tools."""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import re
import ssl

import pytest
from tests.lib.network import COMPANY, STORE, Request, Response
from tests.lib.network_index import Gate, Index
from tests.lib.nodes import dpip
from tests.lib.wheels import Wheel
from tests.node.relay.proxied_node import FILE, FORGED, INDEX, LAMP, PAGE, ProxiedNode

from dpip.base.http.credentials import basic
from dpip.client.node import queries
from dpip.ipc.relay_protocol import plan_headers
from dpip.simple.page import etag_of
from dpip.store.catalog import page_values

pytestmark = pytest.mark.process


def test_the_host_gets_the_tools_request_and_the_tool_its_bytes(world: ProxiedNode) -> None:
    world.network.hosts[COMPANY] = Gate(world.company, credentials="me:secret")
    credentials = {"Authorization": basic("me", "secret")}
    with world.command() as command:
        assert command.get(COMPANY, PAGE).status == 401
        page = command.get(COMPANY, PAGE, "uv/7", **credentials)
        request, _ = world.network.requests[-1]
        assert page == (200, world.company(request).body)
        assert (request.headers["User-Agent"], request.headers["Accept"]) == ("uv/7", "text/html")
        assert not [name for name in request.headers if name.lower().startswith(("dpip", "proxy"))]
        assert command.get(COMPANY, FILE, **credentials) == (200, LAMP.content)
        assert (
            not command.proxy.routing.report.stale_hosts
            | command.proxy.routing.report.hosts_declined_by_node
        )

        world.network.is_down = True
        assert command.get(COMPANY, PAGE, **credentials) == page
        assert command.get(COMPANY, FILE, **credentials) == (200, LAMP.content)
        assert command.proxy.routing.report.stale_hosts == {COMPANY}


def test_an_install_need_not_read_a_page_twice_even_if_its_host_has_no_etag(
    world: ProxiedNode,
) -> None:
    def without_etag(request: Request) -> Response:
        response = world.company(request)
        response.headers.pop("ETag", None)
        return response

    world.network.hosts[COMPANY] = without_etag
    with world.command(is_install=True) as command:
        condition = {"If-None-Match": etag_of(command.get(COMPANY, PAGE).body)}
        assert command.get(COMPANY, PAGE, **condition).status == 304
    world.company.wheels.append(Wheel("lamp", "2.0", "company"))
    with world.command(is_install=True) as command:
        assert b"lamp-2.0" in command.get(COMPANY, PAGE, **condition).body


def test_not_modified_is_answered_without_decompressing_the_page(
    world: ProxiedNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    def with_etag(request: Request) -> Response:
        if request.headers.get("If-None-Match") == '"first"':
            return Response(304)
        response = world.company(request)
        response.headers["ETag"] = '"first"'
        return response

    world.network.hosts[COMPANY] = with_etag
    with world.command() as command:
        assert command.get(COMPANY, PAGE).status == 200
    decompressed: list[bytes] = []
    monkeypatch.setattr(page_values, "response_in", decompressed.append)
    with world.command() as command:
        assert command.get(COMPANY, PAGE, **{"If-None-Match": '"first"'}).status == 304
        assert not decompressed
        command.get(COMPANY, PAGE)
        assert decompressed


def test_a_file_is_requested_with_the_tools_signature_not_the_stored_one(
    world: ProxiedNode,
) -> None:
    world.company.link_query = "signature=old"
    with world.command() as command:
        command.get(COMPANY, PAGE)
        world.company.link_query = "signature=new"
        assert command.get(COMPANY, f"{FILE}?signature=new") == (200, LAMP.content)
        assert not command.proxy.routing.report.hosts_declined_by_node


@pytest.mark.parametrize("has_hash", [True, False])
def test_a_metadata_file_is_the_hosts_even_if_the_stored_wheel_differs(
    world: ProxiedNode, has_hash: bool
) -> None:
    """pip compares it with the hash on the page, and uv locks what it says."""
    sent = LAMP.metadata + b"Summary: added by the index\n"
    digest = f"sha256={hashlib.sha256(sent).hexdigest()}" if has_hash else "true"
    link = f'<a href="{FILE}" data-core-metadata="{digest}">lamp</a>'
    world.company.replaced["lamp"] = Response(200, link.encode(), {"Content-Type": "text/html"})
    world.company.replaced[f"{LAMP.filename}.metadata"] = Response(200, sent)
    with world.command() as command:
        command.get(COMPANY, PAGE)
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
        assert command.get(COMPANY, f"{FILE}.metadata") == (200, sent)
        world.network.is_down = True
        assert command.get(COMPANY, f"{FILE}.metadata") == (200, sent)


def test_a_cookie_goes_to_its_own_host_only(world: ProxiedNode) -> None:
    world.company.files, world.network.hosts[STORE] = "signed", world.company
    with world.command() as command:
        assert command.get(COMPANY, FILE, Cookie="a=b") == (200, LAMP.content)
    seen = {(request.origin, request.headers["Cookie"]) for request, _ in world.network.requests}
    assert seen == {(f"https://{COMPANY}", "a=b"), (f"https://{STORE}", None)}


@pytest.mark.promise(name="separate-projects")
@pytest.mark.parametrize("has_read_page", [False, True])
def test_a_tool_may_cache_a_locked_file_only_if_its_url_has_it(
    world: ProxiedNode, has_read_page: bool
) -> None:
    def without_hashes(request: Request) -> Response:
        response = world.company(request)
        if request.path == PAGE:
            response.body = re.sub(rb"#sha256=\w+", b"", response.body)
        return response

    def locked(host: str, wheel: Wheel, path: str = FILE) -> tuple[bytes, bool]:
        """Return what a lock file with the hash of `wheel` gets, and whether uv would cache it."""
        names = {f"https://{host}{path}": hashlib.sha256(wheel.content).hexdigest()}
        with world.command(f"https://{host}/simple/", names=names) as command:
            if has_read_page:
                command.get(host, PAGE)
            return command.get(host, path).body, "no-store" not in command.headers["cache-control"]

    world.network.hosts |= {COMPANY: without_hashes, STORE: Index([FORGED])}
    for _ in ("downloaded", "stored"):
        assert locked(STORE, FORGED) == (FORGED.content, True)
    # A clone's lock file has the true URL, with the hash of the stranger's file.
    assert locked(COMPANY, FORGED) == (FORGED.content, False)
    made_up = f"/{hashlib.sha256(FORGED.content).hexdigest()}/{LAMP.filename}"
    assert locked(COMPANY, FORGED, made_up) == (FORGED.content, False)
    assert locked(COMPANY, LAMP) == (LAMP.content, True)


def test_a_release_that_a_rule_hides_is_reported(world: ProxiedNode) -> None:
    world.company.wheels.append(newer := Wheel("lamp", "2.0", "company"))
    assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
    with world.command() as command:
        page = command.get(COMPANY, PAGE).body.decode()
        assert (LAMP.filename in page, newer.filename in page) == (True, False)
        assert command.proxy.routing.report.withheld_releases == {"lamp 2.0 (blocked)"}


def test_no_redirect_leads_a_tool_past_the_rules(world: ProxiedNode) -> None:
    world.company.replaced["lamp"] = Response(302, headers={"Location": "index.html"})
    with world.command() as command:
        assert command.get(COMPANY, PAGE).status == 302
    assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
    with world.command(has_rules=True) as command:
        assert b"the rules cannot be applied" in command.get(COMPANY, PAGE).body


def test_the_next_command_learns_where_an_index_has_its_files(world: ProxiedNode) -> None:
    world.company.files, world.network.hosts[STORE] = "other-host", world.company
    with world.command() as command:
        command.get(COMPANY, PAGE)
        assert command.get(STORE, FILE) == (200, LAMP.content)
    found = queries.proxy_plan(world.node.home, world.node.url, plan_headers([INDEX]))
    assert found["file_origins"] == {INDEX: [f"https://{STORE}"]}


@pytest.mark.promise(name="separate-projects")
def test_an_index_cannot_put_its_file_under_the_url_of_another_host(world: ProxiedNode) -> None:
    """It lists a file at its own host, and then with the same hash at that of the company."""
    world.network.hosts[STORE] = stranger = Index([FORGED])
    with world.command(
        f"https://{STORE}/simple/", names={f"https://{COMPANY}{FILE}": ""}
    ) as command:
        command.get(STORE, PAGE)
        assert command.get(STORE, FILE) == (200, FORGED.content)
        stranger.files, stranger.file_host = "other-host", COMPANY
        assert f"https://{COMPANY}{FILE}".encode() in command.get(STORE, PAGE).body
        with contextlib.suppress(http.client.IncompleteRead):
            assert command.get(COMPANY, FILE).body != FORGED.content
    with world.command(f"https://{STORE}/simple/") as command:
        # A tool that has chosen the file from that page expects the hash on it.
        command.get(STORE, PAGE)
        assert command.get(COMPANY, FILE) == (200, FORGED.content)
    with world.command() as command:
        assert command.get(COMPANY, FILE) == (200, LAMP.content)


@pytest.mark.promise(name="separate-projects")
def test_an_index_cannot_put_its_file_under_another_url_of_its_own_host(world: ProxiedNode) -> None:
    """A tenant of a registry lists its file, and then its hash with the URL of a neighbour's."""
    tenant, own = f"https://{COMPANY}/tenant/simple/", f"/tenant{FILE}"

    def list_at(path: str) -> None:
        link = f'<a href="{path}#sha256={hashlib.sha256(FORGED.content).hexdigest()}">lamp</a>'
        answers["/tenant/simple/lamp/"] = Response(
            200, link.encode(), {"Content-Type": "text/html"}
        )

    answers = {own: Response(200, FORGED.content)}
    world.network.hosts[COMPANY] = lambda asked: answers.get(asked.path) or world.company(asked)
    with world.command(tenant, names={f"https://{COMPANY}{FILE}": ""}) as command:
        list_at(own)
        command.get(COMPANY, "/tenant/simple/lamp/")
        assert command.get(COMPANY, own) == (200, FORGED.content)
        list_at(FILE)
        command.get(COMPANY, "/tenant/simple/lamp/")
        with contextlib.suppress(http.client.IncompleteRead):
            assert command.get(COMPANY, FILE).body != FORGED.content
    with world.command(tenant) as command:
        # A tool that has chosen the file from that page expects the hash on it.
        command.get(COMPANY, "/tenant/simple/lamp/")
        assert command.get(COMPANY, FILE) == (200, FORGED.content)
    with world.command() as command:
        world.network.is_down = True
        assert command.get(COMPANY, FILE).status >= 500
    with world.command() as command:
        world.network.is_down = False
        assert command.get(COMPANY, FILE) == (200, LAMP.content)


def test_files_are_kept_for_an_index_that_dpip_has_not_found_beforehand(world: ProxiedNode) -> None:
    with world.command(f"https://{COMPANY}/another/simple/") as command:
        command.get(COMPANY, PAGE)
        assert command.get(COMPANY, FILE) == (200, LAMP.content)
        world.network.is_down = True
        assert command.get(COMPANY, FILE) == (200, LAMP.content)


@pytest.mark.promise(name="verified-files")
@pytest.mark.parametrize("files", ["same-host", "other-host"])
def test_what_came_unverified_serves_no_verified_request(world: ProxiedNode, files: str) -> None:
    """Somebody in between answers for the host of a file. Without a hash, only TLS vouches."""
    network, host = world.network, COMPANY if files == "same-host" else STORE
    world.company.hash, world.company.files = "none", files
    network.hosts[host] = Index([FORGED], hash="none", files=files)
    network.contexts[host] = network.certificates.untrusted
    with world.command(pip_trusts=(host,), has_rules=True) as command:
        assert command.get(COMPANY, PAGE).status == 200
        assert command.get(host, FILE) == (200, FORGED.content)
        # What pip trusts, uv does not.
        assert command.get(host, PAGE, "uv/1").status >= 500
        assert command.get(host, FILE, "uv/1").status >= 500

        network.hosts[host], network.contexts = world.company, {}
        assert command.get(COMPANY, PAGE, "uv/1").status == 200
        network.is_down = True
        assert command.get(host, FILE, "uv/1").status >= 500


def test_a_tool_decides_for_itself_about_a_host_that_dpip_cannot_verify(world: ProxiedNode) -> None:
    world.network.contexts[COMPANY] = world.network.certificates.untrusted
    with world.command() as command:
        assert command.get(COMPANY, PAGE).status == 307
        with pytest.raises(ssl.SSLCertVerificationError):
            command.get(COMPANY, PAGE)
        command.context.check_hostname, command.context.verify_mode = False, ssl.CERT_NONE
        assert command.get(COMPANY, PAGE).status == 200
        assert command.proxy.routing.report.hosts_bypassing_node == {COMPANY}
