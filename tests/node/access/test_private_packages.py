"""Access control for private packages over HTTP."""

from __future__ import annotations

import base64
import json
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.features.peers.processes import fetch
from tests.ipfs.stores import leaf_cids
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.wheels import Archive, wheel
from tests.simple.asking import request_for

from dpip.archives import LocalArchives
from dpip.base.errors import UsageError
from dpip.ipfs.cid import CID, RAW
from dpip.ipfs.disk import Archives
from dpip.node.access.access_control import Readers
from dpip.store.archives.content_store import opened

pytestmark = [pytest.mark.process, pytest.mark.promise(name="private-files")]

SECRET = "dpip-secret"
OPEN_TO_STRANGERS: dict[str, Any] = {
    "DPIP_PRIVATE_READERS": "10.9.9.0/24",
    "DPIP_PUBLIC_SERVICES": "public-packages,ipfs-gateway",
}


def basic(user: str, secret: str) -> str:
    return "Basic " + base64.b64encode(f"{user}:{secret}".encode()).decode()


@pytest.mark.parametrize(
    ("address", "authorization", "reads"),
    [
        ("127.0.0.1", "", True),
        ("::1", "", True),
        ("::ffff:127.0.0.1", "", True),
        (None, "", False),
        ("10.1.2.3", "", True),
        ("10.2.2.3", "", False),
        ("fe80::1%eth0", "", False),
        ("nonsense", "", False),
        ("8.8.8.8", basic("__token__", SECRET), True),
        ("8.8.8.8", f"Bearer {SECRET}", True),
        ("8.8.8.8", basic("__token__", "wrong"), False),
        ("8.8.8.8", basic("somebody", SECRET), False),
        ("8.8.8.8", "Basic ???", False),
    ],
)
def test_readers_are_recognized_by_address_or_token(
    address: str | None, authorization: str, reads: bool
) -> None:
    networks = ("127.0.0.0/8", "::1/128", "10.1.0.0/16")
    readers = Readers(networks, lambda secret: secret == SECRET)
    headers = {"authorization": authorization} if authorization else {}
    assert readers.is_allowed(request_for("/simple/x/", headers, client=address)) is reads


def test_invalid_networks_are_refused() -> None:
    with pytest.raises(UsageError, match="private_readers"):
        Readers(["everybody"], lambda _: False)


@pytest.fixture
def running(tmp_path: Path) -> Iterator[AnyNode]:
    """Run a node with a private package that loopback clients may not read."""
    with (
        FixtureIndex() as index,
        node(tmp_path / "a", "--index-url", index.url, **OPEN_TO_STRANGERS) as a,
    ):
        index.add("demo", wheel("demo", "1.0"))
        index.add("acme-tool", wheel("acme_tool", "99"))
        yield a


def status(url: str, authorization: str = "", data: bytes | None = None) -> tuple[int, bytes]:
    headers = {"Accept": "application/vnd.pypi.simple.v1+json"}
    if authorization:
        headers["Authorization"] = authorization
    if data is not None:
        headers["Content-Type"] = "application/json"
    request = urllib.request.Request(url, data=data, headers=headers)
    try:
        with urllib.request.urlopen(request, timeout=20) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def upload(running: AnyNode, folder: Path, size: int = 0) -> tuple[Archive, str]:
    """Publish a private package; return it and the token."""
    add = ("private", "token", "add", "ci", "--project", "acme-tool")
    token = dpip(*add, DPIP_HOME=str(running.home)).stdout.strip()
    made = wheel("acme_tool", "1.0", size=size)
    path = folder / made.filename
    path.write_bytes(made.content)
    twine = [str(programs.require("twine")), "upload", "--disable-progress-bar", "-u", "__token__"]
    command = [*twine, "-p", token, "--repository-url", f"{running.url}/legacy/", str(path)]
    subprocess.run(command, check=True, capture_output=True, timeout=60)
    path.unlink()
    return made, token


def test_only_readers_see_private_names(running: AnyNode, tmp_path: Path) -> None:
    made, token = upload(running, tmp_path)
    allowed = basic("__token__", token)
    page = f"{running.simple}acme-tool/"
    assert status(page, allowed)[0] == 200
    assert status(page)[0] == 404
    assert status(f"{running.simple}demo/")[0] == 200
    for url in (f"{running.url}/pypi/acme-tool/json", f"{running.url}/integrity/{made.filename}"):
        assert status(url)[0] == 404
    assert status(f"{running.url}/pypi/acme-tool/json", allowed)[0] == 200
    assert b"acme" not in status(running.simple)[1]
    assert b"acme" in status(running.simple, allowed)[1]


def blocks_of(home: Path, archive: Archive) -> list[CID]:
    """Split an archive of a node into chunks; return its root, its recipe and a leaf."""
    with opened(home) as archives:
        # An upload has chunks only if it was downloaded before.
        folder = "uploads" if any(home.glob(f"uploads/*/*/{archive.sha256}")) else "archives"
        found = Archives(archives.store, LocalArchives(home / folder)).add(archive.sha256)
        assert found.recipe is not None
        [leaf, *_] = leaf_cids(archives, found)
        return [found.root, found.recipe, leaf]


def test_only_readers_get_private_files_by_hash(running: AnyNode, tmp_path: Path) -> None:
    made, token = upload(running, tmp_path, size=3 * 2**20)
    allowed = basic("__token__", token)
    public = wheel("demo", "1.0")
    assert status(f"{running.simple}demo/")[0] == 200
    assert fetch(f"{running.url}/files/{public.sha256}/{public.filename}") == public.content
    root, recipe, leaf = blocks_of(running.home, made)
    whole = CID.v1(RAW, bytes.fromhex("1220" + made.sha256))
    paths = [
        f"files/{made.sha256}/{made.filename}",
        f"files/{made.sha256}/{made.filename}.metadata",
        f"files/{made.sha256}/other-1.0-py3-none-any.whl",
        f"packages/{made.sha256}/{made.filename}",
        f"ipfs/{root}",
        *(f"ipfs/{cid}?format={form}" for cid in (root, recipe) for form in ("raw", "car")),
        f"ipfs/{leaf}?format=raw",
    ]
    for path in paths:
        assert status(f"{running.url}/{path}")[0] == 404, path
        code, body = status(f"{running.url}/{path}", allowed)
        assert code == 200, path
        assert body, path
    assert status(f"{running.url}/ipfs/{whole}?format=raw")[0] == 404
    assert status(f"{running.url}/ipfs/{recipe}")[0] == 404
    providers = f"{running.url}/routing/v1/providers/{root}"
    assert json.loads(status(providers)[1])["Providers"] in ([], None)
    assert json.loads(status(providers, allowed)[1])["Providers"]
    for cid in blocks_of(running.home, public):
        assert status(f"{running.url}/ipfs/{cid}?format=raw")[0] == 200
        assert json.loads(status(f"{running.url}/routing/v1/providers/{cid}")[1])["Providers"]


def test_only_readers_learn_providers_of_private_files(running: AnyNode, tmp_path: Path) -> None:
    made, token = upload(running, tmp_path)
    address = f"{running.url}/files/{made.sha256}/{made.filename}"

    def held(**headers: str) -> int:
        asking = {"Cache-Control": "only-if-cached", **headers}
        request = urllib.request.Request(address, headers=asking, method="HEAD")
        try:
            with urllib.request.urlopen(request, timeout=20) as answer:
                return int(answer.status)
        except urllib.error.HTTPError as error:
            error.close()
            return error.code

    assert held() == 504
    assert held(Authorization=basic("__token__", token)) == 200
    unknown = status(address.replace(made.sha256, "0" * 64))
    assert status(address) == unknown, "in the words of what is unknown"
    request = urllib.request.Request(address, headers={"Authorization": basic("__token__", token)})
    with urllib.request.urlopen(request, timeout=20) as answer:
        assert "public" not in answer.headers["Cache-Control"], "no cache gives it to others"


def test_a_private_file_stays_private_after_restart_and_deletion(tmp_path: Path) -> None:
    environ = OPEN_TO_STRANGERS
    with node(tmp_path / "a", "--offline", **environ) as running:
        made, _ = upload(running, tmp_path)
    with node(tmp_path / "a", "--offline", **environ) as running:
        address = f"{running.url}/files/{made.sha256}/{made.filename}"
        assert status(address)[0] == 404
        assert dpip("private", "delete", made.filename, DPIP_HOME=str(running.home)).returncode == 0
    with node(tmp_path / "a", "--offline", **environ) as running:
        assert status(f"{running.url}/files/{made.sha256}/{made.filename}")[0] == 404


def test_a_file_that_is_also_public_is_served_to_everybody(tmp_path: Path) -> None:
    """A private copy of a public file has the same content as that."""
    public = wheel("demo", "1.0")
    with (
        FixtureIndex() as index,
        FixtureIndex() as inner,
        node(
            tmp_path / "a",
            "--index-url",
            index.url,
            DPIP_PRIVATE_READERS="10.9.9.0/24",
            DPIP_PUBLIC_SERVICES="public-packages",
        ) as running,
    ):
        index.add("demo", public)
        secret = wheel("acme_tool", "2.0")
        copy = replace(public, filename="acme_demo-1.0-py3-none-any.whl")
        inner.add("acme-tool", secret)
        inner.add("acme-demo", copy)
        home = {"DPIP_HOME": str(running.home)}
        assert dpip("rules", "route", "set", "acme-*", inner.url, **home).returncode == 0
        token = dpip("private", "token", "add", "ci", **home).stdout.strip()
        allowed = basic("__token__", token)
        for name in ("acme-tool", "acme-demo"):
            assert status(f"{running.simple}{name}/", allowed)[0] == 200
            assert status(f"{running.simple}{name}/")[0] == 404
        address = f"{running.url}/files/{secret.sha256}/{secret.filename}"
        assert status(address)[0] == 404
        assert status(address, allowed)[1] == secret.content
        address = f"{running.url}/files/{copy.sha256}/{copy.filename}"
        assert status(address)[0] == 404
        assert status(f"{running.simple}demo/")[0] == 200
        assert status(address)[1] == public.content


def test_pip_reads_with_a_token(running: AnyNode, tmp_path: Path) -> None:
    made, token = upload(running, tmp_path)
    pip = [sys.executable, "-m", "pip", "download", "--no-cache-dir", "-q", "-d", str(tmp_path)]
    with_token = running.simple.replace("//", f"//__token__:{token}@", 1)
    refused = subprocess.run(
        [*pip, "--index-url", running.simple, "acme-tool"],
        capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert "No matching distribution" in refused.stderr
    subprocess.run([*pip, "--index-url", with_token, "acme-tool"], check=True, timeout=60)
    assert (tmp_path / made.filename).read_bytes() == made.content
