"""Helia, Kubo and browsers as clients of a node."""

from __future__ import annotations

import contextlib
import hashlib
import http.client
import json
import re
import shlex
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.features.published.following.commands import ask, get, run
from tests.ipfs.gateway.asking import Reply
from tests.ipfs.kubo import daemon as scratch
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

DEMO = wheel("demo", "1.0", size=1_200_000)
HELIA = """
import { createVerifiedFetch } from '@helia/verified-fetch'
import { createHash } from 'node:crypto'
const [url, requests] = process.argv.slice(1)
const get = await createVerifiedFetch(
  { gateways: [url], routers: [url], allowInsecure: true, allowLocal: true })
for (const [target, headers] of JSON.parse(requests)) {
  const response = await get(target, { headers })
  const body = Buffer.from(await response.arrayBuffer())
  console.log(response.status, createHash('sha256').update(body).digest('hex'))
}
process.exit(0)
"""


@dataclass
class Site:
    url: str
    home: Path
    name: str
    root: str

    def send(
        self, host: str, path: str, headers: dict[str, str] | None = None, put: bytes | None = None
    ) -> Reply:
        address = self.url.removeprefix("http://")
        with contextlib.closing(http.client.HTTPConnection(address, timeout=60)) as connection:
            connection.request("PUT" if put else "GET", path, put, {"Host": host} | (headers or {}))
            response = connection.getresponse()
            return Reply(response.status, dict(response.getheaders()), response.read())


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    home = tmp_path_factory.mktemp("site")
    with FixtureIndex() as index:
        index.add("demo", DEMO)
        run(home, "mirror", "init", "--allow=demo", "--publish=self", "--index-url", index.url)
        head = ask(home, "mirror", "sync")["published"]
        with node(home) as running:
            yield Site(running.url, home, head["name"], head["root"].removeprefix("/ipfs/"))


@pytest.mark.full
def test_helia_fetches_through_the_router(site: Site) -> None:
    providers = json.loads(get(f"{site.url}/routing/v1/providers/{site.root}"))["Providers"]
    assert providers[0]["ID"].startswith("12D3Koo")
    program = programs.require("helia", "helia/node/bin/node")
    root, name, path = f"ipfs://{site.root}", f"ipns://{site.name}", f"/demo/{DEMO.filename}"
    own = f"{site.url}/ipfs/{site.root}"
    cases: list[tuple[str, dict[str, str], int, bytes | None]] = [
        (f"{root}/index.html", {}, 200, get(f"{own}/")),
        (f"{root}/demo/", {}, 200, None),
        (root + path, {}, 200, DEMO.content),
        (root + path, {"range": "bytes=5-99"}, 206, DEMO.content[5:100]),
        (name + path, {}, 200, DEMO.content),
        (root, {"accept": "application/vnd.ipld.raw"}, 200, get(f"{own}?format=raw")),
        (root, {"accept": "application/vnd.ipld.car"}, 200, None),
        (root, {"accept": "application/x-tar"}, 200, None),
        (name, {"accept": "application/vnd.ipfs.ipns-record"}, 200, None),
        (f"{root}/absent", {}, 404, None),
    ]
    requests = json.dumps([case[:2] for case in cases])
    command = [str(program), "--input-type=module", "-e", HELIA, site.url, requests]
    output = subprocess.check_output(command, cwd=program.parents[2], text=True, timeout=100)
    for line, (target, _, status, body) in zip(output.splitlines(), cases, strict=True):
        digest = hashlib.sha256(body).hexdigest() if body else ""
        assert line.startswith(f"{status} {digest}"), target


def test_kubo_how_to_works_as_written(site: Site, tmp_path: Path) -> None:
    kubo = scratch.create(programs.require("kubo"), tmp_path / "kubo", Provide={"Enabled": True})
    page = (programs.ROOT / "docs/reference/ipfs-network.md").read_text("utf-8")
    section = page.partition("## Let Kubo fetch")[2].replace("http://127.0.0.1:4747", site.url)
    for line in re.findall(r"(?m)^ipfs (.*)", section):
        kubo.run(*shlex.split(line))
    try:
        kubo.start()
        assert kubo.run("cat", f"/ipns/{site.name}/demo/{DEMO.filename}") == DEMO.content
        name = kubo.run("key", "gen", "theirs").decode().strip()
        kubo.run("name", "publish", "--key=theirs", "--allow-delegated", f"/ipfs/{site.root}")
    finally:
        kubo.stop()
    assert b"demo" in get(f"{site.url}/ipns/{name}/")
    forged = get(f"{site.url}/ipns/{name}?format=ipns-record").replace(b"/ipfs/", b"/ipns/")
    headers = {"Content-Type": "application/vnd.ipfs.ipns-record"}
    assert b"signature" in site.send("localhost", f"/routing/v1/ipns/{name}", headers, forged).body


def test_browsers_get_content_in_a_sandbox(site: Site) -> None:
    for path in (f"/ipfs/{site.root}/demo/", f"/ipns/{site.name}/demo/"):
        page = site.send("localhost:4747", path)
        assert page.status == 200
        assert "sandbox" in page.headers["content-security-policy"]
    assert site.send(f"{site.root}.ipfs.localhost", "/").status == 421
