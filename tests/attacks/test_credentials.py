"""Credentials that are not valid are refused, and never treated as missing."""

from __future__ import annotations

import base64

import pytest
from tests.attacks.routes import PATHS
from tests.features.team.office import GOOD, Office, in_office

from dpip.base.http.credentials import basic
from dpip.features.private.packages import PrivatePackages

pytestmark = pytest.mark.promise(name="invalid-tokens")


def invalid_credentials(token: str) -> list[str]:
    return [
        basic("__token__", "wrong"),
        basic("__token__", ""),
        basic("alice", "wrong"),
        basic("alice", token),
        basic(token, ""),
        basic("", ""),
        "Basic " + base64.b64encode(b"__token__").decode(),
        "Basic " + base64.b64encode(b"__token__:\xff").decode(),
        "Basic not base64",
        "Bearer wrong",
        "Bearer",
        f"Token {token}",
        token,
        "",
    ]


@in_office()
async def test_invalid_credentials_are_refused_on_every_route(office: Office) -> None:
    async def ask(method: str, url: str, credentials: str) -> tuple[int, str | None]:
        async with office.session.request(
            method, url, headers={"Authorization": credentials}
        ) as answer:
            return answer.status, answer.headers.get("WWW-Authenticate")

    near = office.node("near")
    # The client is a reader by its address at the second node only.
    for node, url in ((office.server, office.url), (near, await office.listen(near.application))):
        office.route("acme-*", "private", node)
        _, token = PrivatePackages(node.stored.state).add_token("ci", None, "2026", None)
        for credentials in (basic("__token__", token), f"Bearer {token}"):
            assert await ask("GET", f"{url}/simple/demo/", credentials) == (200, None)
        requests = [("GET", f"/simple/{name}/") for name in ("demo", "acme-tool", "unknown")]
        requests += [("GET", f"/{route}") for route in (*PATHS, "no/such/path")]
        requests += [("HEAD", f"/files/{GOOD.sha256}/{GOOD.filename}"), ("POST", "/legacy/")]
        for credentials in invalid_credentials(token):
            for method, path in requests:
                found = await ask(method, url + path, credentials)
                assert found == (401, 'Basic realm="dpip"'), (credentials, path)
