"""No route of a node gives away a blocked file, nor a private one to somebody who is no reader."""

from __future__ import annotations

import asyncio
import contextlib
from pathlib import Path

import pytest
from tests.guard.records import ask, command
from tests.node.nodes import node
from tests.node.uploading import token, upload
from tests.simple.fixture_index import Archive, FixtureIndex, wheel
from tests.timeouts import patient

from dpip.ipc.owner import Owner
from dpip.node.compose import build
from dpip.settings import Settings
from dpip.store.content_store import opened

BLOCKED, PRIVATE = wheel("demo", "1.0"), wheel("acme", "7.7")
PATHS = {
    "simple": ["NAME/"],
    "files": ["SHA256/FILE", "SHA256/FILE.metadata", "SHA256/other-1-py3-none-any.whl"],
    "packages": ["SHA256/FILE"],
    "pypi": ["NAME/json"],
    "upstream": ["HOST/simple/NAME/", "HOST/packages/FILE", "HOST/pypi/NAME/json"],
    "integrity": ["SHA256/FILE"],
    "legacy": ["FILE"],
    "osv": ["v1/vulns/NAME"],
    "ipfs": ["ROOT", "ROOT?format=raw", "ROOT?format=car", "f01551220SHA256"],
    "ipns": ["ROOT"],
    "routing": ["v1/providers/ROOT"],
    "koi-net": ["bundles/fetch"],
    "peer": ["v1/file/SHA256", "v1/stored/SHA256"],
    "guard": ["has/NAME", "popular"],
    "team": [""],  # only POST; tests/team/ asks it
    "admin": ["explain?subject=NAME"],
    "proof": ["?NAME"],
    "healthz": [""],
    "readyz": [""],
    "metrics": [""],
    "open": [""],
    "": [""],
    "search": ["?q=ac"],
    "project": ["NAME/"],
    "network": [""],
    "mirror": [""],
    "sign-in": [""],
    "uv.toml": [""],
    "events": [],  # a stream without an end; tests/node/test_web.py reads it
    "static": ["../files/SHA256/FILE"],
}


def test_every_route_is_visited(tmp_path: Path) -> None:
    async def paths() -> set[str]:
        async with contextlib.aclosing(
            build(Settings(home=tmp_path, offline=True, timeouts=patient()))
        ) as built:
            return {route.path for route in built.routes}

    assert asyncio.run(paths()) == PATHS.keys()


def paths_to(file: Archive, root: str, index: FixtureIndex) -> list[str]:
    words = {
        "ROOT": root,
        "NAME": file.filename.partition("-")[0],
        "SHA256": file.sha256,
        "FILE": file.filename,
        "HOST": index.origin.removeprefix("http://"),
    }
    found = [f"/{route}/{rest}".replace("//", "/") for route in PATHS for rest in PATHS[route]]
    for word, value in words.items():
        found = [path.replace(word, value) for path in found]
    return found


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
        node(tmp_path, "--index-url", index.url, DPIP_PRIVATE_READERS="192.0.2.0/24") as running,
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


@pytest.mark.process
def test_no_route_serves_what_needed_a_login(tmp_path: Path) -> None:
    file = wheel("acme", "7.7")
    secrets = file.content, file.metadata, file.filename.encode()

    def leaks(**headers: str) -> set[str]:
        answers = {path: ask(running.url + path, **headers) for path in paths_to(file, root, index)}
        return {
            path.split("/")[1]
            for path, (status, body) in answers.items()
            if status < 300 and (b"project/acme" in body or any(s and s in body for s in secrets))
        }

    far = {"DPIP_PRIVATE_READERS": "192.0.2.0/24"}
    with FixtureIndex() as index:
        index.add("acme", file)
        index.switches.credentials = "me", "secret"
        with node(tmp_path, "--index-url", index.url, port=0, **far) as running:
            reader = {"authorization": f"Bearer {token(running)}"}
            ask(f"{running.simple}acme/", **reader)
            ask(f"{running.url}/files/{file.sha256}/{file.filename}", **reader)
            with opened(tmp_path) as archives:
                root = str(archives.add(file.sha256).root)
            assert {"simple", "files", "packages", "pypi", "ipfs", "project"} <= leaks(**reader)
            assert not leaks()
            assert ask(f"{running.simple}unknown/")[0] == 401
            assert "only with readers" in command(tmp_path, "status")

        # The packages are still there when the login is gone.
        with node(tmp_path, "--offline", port=0, **far) as running:
            assert not leaks()
        with node(tmp_path, "--offline", DPIP_SHARE_UPSTREAM="on", port=0, **far) as running:
            assert {"simple", "files", "ipfs"} <= leaks()
