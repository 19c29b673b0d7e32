"""No route of a node gives away a blocked file, nor a private one to somebody who is no reader.

Each is also in the table of `docs/reference/access.md`.
"""

from __future__ import annotations

import asyncio
import contextlib
import re
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import psutil
import pytest
from starlette.routing import compile_path
from tests.attacks.routes import PATHS, paths_to
from tests.features.guard.records import ask, command
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node, node_process
from tests.lib.ports import free_port
from tests.lib.programs import ROOT
from tests.lib.timeouts import patient
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel
from tests.node.http.serving import self_signed
from tests.simple import asking

from dpip.compose import build
from dpip.features.peers.client import HELLO
from dpip.features.peers.protocol import ContentKind
from dpip.ipc.owner import Owner
from dpip.settings import PUBLIC_SERVICES, Settings
from dpip.store.archives.content_store import opened

BLOCKED, PRIVATE = wheel("demo", "1.0"), wheel("acme", "7.7")


OPENED: dict[str, Any] = {
    "DPIP_PRIVATE_READERS": "192.0.2.0/24",
    "DPIP_PUBLIC_SERVICES": ",".join(PUBLIC_SERVICES),
}
"""A node that takes the test for a stranger, and offers it all that it can."""


def route_paths(home: Path) -> list[str]:
    async def table() -> list[str]:
        async with contextlib.aclosing(
            build(Settings(home=home, offline=True, timeouts=patient()))
        ) as built:
            return [route.path for route in built.routes]

    return asyncio.run(table())


def documented_paths() -> dict[str, set[str]]:
    """Return the paths in the table of `access.md`, by the setting of their port."""
    page = (ROOT / "docs/reference/access.md").read_text("utf-8")
    section = page.split("## Who may use which path")[1]
    paths: dict[str, set[str]] = {}
    for row in re.findall(r"^\| `.*", section.partition("\n## ")[0], re.MULTILINE):
        _, path_cell, port_cell, *_ = row.split("|")
        for port in re.findall("`(.*?)`", port_cell):
            paths.setdefault(port, set()).update(re.findall("`(/.*?)`", path_cell))
    return paths


@pytest.mark.promise(name="closed-services")
def test_every_route_is_in_the_table_of_the_security_page(tmp_path: Path) -> None:
    # The table has each path up to its first parameter. `PeerServer` tells its own paths apart.
    served = {path.partition("{")[0].rstrip("/") or "/" for path in route_paths(tmp_path)}
    for_peers = {HELLO, *(f"/peer/v1/{kind}" for kind in ContentKind)}
    main = served - {"/peer"} | for_peers
    assert documented_paths() == {"port": main, "tls_port": main, "peer_port": for_peers}


@pytest.mark.promise(name="closed-services")
@pytest.mark.process
def test_a_node_has_no_other_port_and_its_peer_port_no_other_route(tmp_path: Path) -> None:
    ports = {"tls_port": free_port(), "peer_port": free_port()}
    environ: dict[str, Any] = {f"DPIP_{name.upper()}": str(port) for name, port in ports.items()}
    environ |= {"DPIP_TLS_FILES": ",".join(self_signed(tmp_path)), "DPIP_CLUSTER": "127.0.0.1"}
    with node_process(tmp_path / "home", "--offline", **environ, **OPENED) as running:
        ports["port"] = urlsplit(running.url).port or 0

        def listening() -> set[int]:
            sockets = psutil.Process(running.process.pid).net_connections()
            return {one.laddr.port for one in sockets if one.status == psutil.CONN_LISTEN}

        peer_url = f"http://127.0.0.1:{ports['peer_port']}"
        until(lambda: ports["peer_port"] in listening())
        until(lambda: ask(peer_url + HELLO, dpip_id="stranger")[0] == 200)
        assert listening() == {ports[name] for name in documented_paths()}
        for path in PATHS:
            assert ask(peer_url + path, dpip_id="stranger") == (404, b""), path


@pytest.mark.promise(name="closed-services")
def test_every_route_is_visited(tmp_path: Path) -> None:
    routes = route_paths(tmp_path)

    def route_of(path: str) -> str | None:
        matching = (each for each in routes if compile_path(each)[0].match(path.partition("?")[0]))
        return next(matching, None)

    assert set(map(route_of, PATHS)) == set(routes)


@pytest.mark.promise(name="closed-services")
def test_packages_can_only_be_read(tmp_path: Path) -> None:
    async def main() -> None:
        async with contextlib.aclosing(
            build(
                Settings(
                    home=tmp_path,
                    offline=True,
                    timeouts=patient(),
                    public_services=("public-packages",),
                )
            )
        ) as built:
            for path in PATHS:
                if path.startswith(("/simple", "/files", "/packages", "/pypi", "/upstream")):
                    answer = await asking.ask(built.application, path, method="POST")
                    assert (answer.status, answer.headers["allow"]) == (405, "GET, HEAD"), path

    asyncio.run(main())


@pytest.mark.promise(name="blocks")
@pytest.mark.promise(name="private-files")
@pytest.mark.process
def test_no_route_serves_a_blocked_or_a_private_file(tmp_path: Path) -> None:
    def leaks(file: Archive, *secrets: bytes | None, **headers: str) -> set[str]:
        paths = paths_to(file, roots[file], index)
        answers = {path: ask(running.url + path, **headers) for path in paths}
        return {
            path.split("/")[1]
            for path, (status, body) in answers.items()
            if status < 300 and any(secret and secret in body for secret in secrets)
        }

    with (
        FixtureIndex() as index,
        node(tmp_path, "--index-url", index.url, **OPENED) as running,
    ):
        index.add("demo", BLOCKED)
        assert upload(running, token(running), PRIVATE)[0] == 200
        owner = {"authorization": f"Bearer {Owner(tmp_path).token()}"}
        serving = {"files", "packages", "ipfs"}
        ask(f"{running.simple}demo/")
        ask(f"{running.url}/files/{BLOCKED.sha256}/{BLOCKED.filename}")
        with opened(tmp_path) as archives:
            roots = {file: str(archives.add(file.sha256).root) for file in (BLOCKED, PRIVATE)}
        assert serving | {"upstream"} <= leaks(BLOCKED, BLOCKED.content, **owner)
        assert serving <= leaks(PRIVATE, PRIVATE.content, **owner)

        assert not leaks(PRIVATE, PRIVATE.content, PRIVATE.metadata, PRIVATE.filename.encode())
        command(tmp_path, "block", "demo", "--why", "malware")
        for headers in (owner, {}):
            assert not leaks(BLOCKED, BLOCKED.content, BLOCKED.metadata, **headers)


@pytest.mark.promise(name="confidential-indexes")
@pytest.mark.process
def test_no_route_serves_what_needed_credentials(tmp_path: Path) -> None:
    file = wheel("acme", "7.7")
    secrets = file.content, file.metadata, file.filename.encode()

    def leaks(**headers: str) -> set[str]:
        answers = {path: ask(running.url + path, **headers) for path in paths_to(file, root, index)}
        return {
            path.split("/")[1]
            for path, (status, body) in answers.items()
            if status < 300 and (b"project/acme" in body or any(s and s in body for s in secrets))
        }

    with FixtureIndex() as index:
        index.add("acme", file)
        index.switches.credentials = "me", "secret"
        with node(tmp_path, "--index-url", index.url, port=0, **OPENED) as running:
            reader = {"authorization": f"Bearer {token(running)}"}
            ask(f"{running.simple}acme/", **reader)
            ask(f"{running.url}/files/{file.sha256}/{file.filename}", **reader)
            with opened(tmp_path) as archives:
                root = str(archives.add(file.sha256).root)
            assert {"simple", "files", "packages", "pypi", "ipfs", "project"} <= leaks(**reader)
            assert not leaks()
            assert ask(f"{running.simple}unknown/")[0] == 401
            assert "only with readers" in command(tmp_path, "status")

        # The packages are still there when the credentials are gone.
        with node(tmp_path, "--offline", port=0, **OPENED) as running:
            assert not leaks()
        with node(tmp_path, "--offline", DPIP_SHARE_UPSTREAM="on", port=0, **OPENED) as running:
            assert {"simple", "files", "ipfs"} <= leaks()
