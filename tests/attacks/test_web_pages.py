"""A web page that the user of a node opens: it runs no code and reads no private package."""

from __future__ import annotations

import base64
import time
from pathlib import Path
from typing import Any

import pytest
from tests.attacks.web_pages import PRIVATE, node_with_private_package
from tests.features.published.asking import RECORD
from tests.ipfs.trees import add_to_home
from tests.lib.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, node
from tests.lib.wheels import wheel

from dpip.ipfs import ipns
from dpip.ipfs.ipns.keys import PrivateKey

pytestmark = [pytest.mark.process, pytest.mark.promise(name="web-sites")]


running = pytest.fixture(scope="module")(node_with_private_package)


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://evil.example", "Content_Type": "text/plain"},
        {"Origin": "null", "Content_Type": "text/plain"},
        {"Sec_Fetch_Site": "cross-site"},
        {"Sec_Fetch_Site": "same-site"},
        {"Host": "evil.example"},
        {},
    ],
    ids=str,
)
def test_no_other_site_can_post_to_a_node(running: AnyNode, headers: dict[str, str]) -> None:
    found = ask(running.url, "/legacy/", method="POST", body=b"", **headers)
    assert found.status == (421 if "Host" in headers else 403)
    assert (b"uploads require a token" in found.body) == (not headers), "only that one is read"


PATHS = ["/simple/acme-tool/", f"/files/{PRIVATE.sha256}/{PRIVATE.filename}"]


@pytest.mark.parametrize(
    "host",
    ["evil.example", "127.0.0.1.evil.example", "localhost.evil.example:{port}", "10.1.2.3", "evil"],
)
@pytest.mark.parametrize("path", [*PATHS, "/simple/", "/metrics", "/healthz", "/", "/ipfs/x"])
def test_a_foreign_host_gets_nothing(running: AnyNode, host: str, path: str) -> None:
    port = running.url.rpartition(":")[2]
    found = ask(running.url, path, Host=host.format(port=port))
    assert found.status == 421
    assert b"acme" not in found.body


@pytest.mark.parametrize("host", ["localhost", "127.0.0.1:{port}", "[::1]:{port}", "LOCALHOST:80"])
def test_our_own_names_are_answered(running: AnyNode, host: str) -> None:
    port = running.url.rpartition(":")[2]
    for path in PATHS:
        assert ask(running.url, path, Host=host.format(port=port)).status == 200


def test_names_that_the_owner_has_set_are_answered(tmp_path: Path) -> None:
    names: dict[str, Any] = {
        "DPIP_PUBLIC_URL": "https://mirror.example/pip",
        "DPIP_ALLOWED_HOSTS": "pypi.example",
    }
    with node(tmp_path / "home", "--offline", **names) as found:
        for host in ("mirror.example", "Mirror.example:443", "pypi.example:80"):
            assert ask(found.url, "/simple/", Host=host).status == 200
        for host in ("www.mirror.example", "mirror.example.evil", "example"):
            assert ask(found.url, "/simple/", Host=host).status == 421


@pytest.mark.parametrize(
    "headers",
    [
        {"Origin": "http://evil.example"},
        {"Origin": "null"},
        {"Origin": "http://127.0.0.1:1"},
        {"Sec_Fetch_Site": "cross-site"},
        {"Sec_Fetch_Site": "same-site"},
        {"X_Forwarded_For": "10.1.2.3"},
    ],
    ids=str,
)
def test_cross_site_requests_are_anonymous(running: AnyNode, headers: dict[str, Any]) -> None:
    page, file = PATHS
    assert ask(running.url, page, **headers).status == 404
    # Another site cannot start a download, so its answer for a file that is not stored is 504.
    expected = 404 if "X_Forwarded_For" in headers else 504
    for path in (file, file.replace(PRIVATE.sha256, "0" * 64)):
        assert ask(running.url, path, **headers).status == expected
    assert b"acme" not in ask(running.url, "/simple/", **headers).body
    assert ask(running.url, "/simple/demo/", **headers).status == 200


def test_requests_from_the_nodes_pages_are_not_cross_site(running: AnyNode) -> None:
    for path in PATHS:
        own = ask(running.url, path, Origin=running.url, Sec_Fetch_Site="same-origin")
        assert own.status == 200


def test_another_site_changes_nothing(running: AnyNode) -> None:
    """A valid IPNS record, which a program on this machine may bring."""
    key = PrivateKey.from_seed(b"a web page".ljust(32))
    record = ipns.create(key, "/ipfs/bafkqaaa", sequence=1, expires=time.time_ns() + 10**12).raw
    path = f"/routing/v1/ipns/{key.name.encode('k')}"
    for headers in ({"Origin": "http://evil.example"}, {"Sec_Fetch_Site": "cross-site"}):
        put = ask(running.url, path, method="PUT", body=record, Content_Type=RECORD, **headers)
        assert put.status == 403
        assert ask(running.url, path, Accept=RECORD).status == 404
    assert ask(running.url, path, method="PUT", body=record, Content_Type=RECORD).status == 200
    assert ask(running.url, path, Accept=RECORD).body == record


def test_content_cannot_act_in_the_origin_of_the_node(running: AnyNode, tmp_path: Path) -> None:
    script = b'<script>fetch("/simple/")</script>'
    inline = base64.b32encode(bytes([1, 0x55, 0, len(script)]) + script).decode().lower()
    for name in ("index.html", "picture.svg"):
        (tmp_path / name).write_bytes(script)
    stored = f"/ipfs/{add_to_home(running.home, tmp_path)}"
    answers = {
        f"/ipfs/b{inline.rstrip('=')}": 200,
        f"{stored}/": 200,
        f"{stored}/index.html": 200,
        f"{stored}/picture.svg": 200,
        "/ipfs/nonsense": 400,
        "/ipns/nonsense/x.html": 500,
    }
    for path, status in answers.items():
        for accept in ("text/html", "*/*"):
            found = ask(running.url, path, Accept=accept)
            policy = found.headers["content-security-policy"]
            assert (found.status, policy.partition(" ")[0]) == (status, "sandbox"), path
            assert "allow-same-origin" not in policy


def test_no_other_site_may_read_a_private_file_by_its_cid(running: AnyNode) -> None:
    """The browser of a reader asks, and a site that knows the CID would be shown the answer."""
    fetched = ask(running.url, PATHS[1])
    assert fetched.status == 200
    cid = "f0155" + "1220" + PRIVATE.sha256
    path = f"/ipfs/{cid}?format=raw"
    assert ask(running.url, path, Origin="http://evil.example").status == 404
    assert "access-control-allow-origin" not in ask(running.url, path).headers


@pytest.mark.parametrize("headers", [{"Sec_Fetch_Site": "cross-site"}, {"Origin": "null"}])
def test_another_site_starts_no_download(tmp_path: Path, headers: dict[str, Any]) -> None:
    """Else any page could fill the disk, a few images with addresses of large wheels suffice."""
    made = wheel("demo", "1.0")
    path = f"/files/{made.sha256}/{made.filename}"
    with (
        FixtureIndex() as index,
        node(tmp_path, "--index-url", index.url, DPIP_PUBLIC_SERVICES="public-packages") as found,
    ):
        index.add("demo", made)
        assert ask(found.url, "/simple/demo/", **headers).status == 200
        for suffix in ("", ".metadata"):
            assert ask(found.url, path + suffix, **headers).status == 504
        found.wait_until_idle()
        assert index.count("/packages/") == 0
        assert ask(found.url, path).body == made.content
        assert ask(found.url, path, **headers).body == made.content
