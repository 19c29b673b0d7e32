"""npm's oidc-provider, which follows the standards more strictly than Keycloak.

Its ID tokens have no claims beside the subject, it gives a refresh token only after consent, and a
client of the type "web" must use its registered port.
"""

from __future__ import annotations

import re
import subprocess
import urllib.request
from collections.abc import Iterator
from http.cookiejar import CookieJar
from unittest.mock import patch
from urllib.parse import urlencode, urljoin

import pytest
from tests.features.identity.company import ALICE, TOOL, Company
from tests.lib import programs
from tests.lib.nodes import dpip
from tests.lib.ports import free_port
from tests.lib.uploading import upload
from tests.servers.teams import versions

pytestmark = pytest.mark.full
PROVIDER = """
import Provider from "oidc-provider";
const [port, callbackPort, email] = process.argv.slice(1);
const person = { email, email_verified: true, groups: ["developers"], roles: ["publisher"] };
new Provider(`http://127.0.0.1:${port}`, {
  clients: [{
    client_id: "dpip",
    token_endpoint_auth_method: "none",
    redirect_uris: [`http://127.0.0.1:${callbackPort}/callback`],
    grant_types: [
      "authorization_code", "refresh_token", "urn:ietf:params:oauth:grant-type:device_code",
    ],
  }],
  claims: { email: ["email", "email_verified"], groups: ["groups"], roles: ["roles"] },
  features: { deviceFlow: { enabled: true } },
  findAccount: (_, sub) => ({ accountId: sub, claims: () => ({ sub, ...person }) }),
}).listen(port, "127.0.0.1", () => console.log("ready"));
"""


@pytest.fixture
def provider() -> Iterator[list[str]]:
    """Run the provider; yield the options of a trust rule for it."""
    node = programs.require("oidc-provider", "oidc-provider/node/bin/node")
    port, callback_port = str(free_port()), str(free_port())
    command = [str(node), "--input-type=module", "--eval", PROVIDER, port, callback_port, ALICE]
    folder = programs.directory() / "oidc-provider"
    with subprocess.Popen(command, cwd=folder, stdout=subprocess.PIPE, text=True) as process:
        try:
            assert "ready\n" in (process.stdout or ())
            issuer = f"--issuer=http://127.0.0.1:{port}"
            yield [issuer, "--client-id=dpip", f"--callback-port={callback_port}"]
        finally:
            process.kill()


def browse(url: str) -> None:
    """Submit each form that the provider shows. It accepts any password."""
    browser = urllib.request.build_opener(urllib.request.HTTPCookieProcessor(CookieJar()))
    form = None
    while True:
        with browser.open(url, form) as response:
            page = response.read().decode()
        if (action := re.search(r'<form[^>]* action="([^"]+)"', page)) is None:
            return
        fields = dict(re.findall(r'type="hidden" name="(\w+)" value="([^"]*)"', page))
        url = urljoin(response.url, action[1])
        form = urlencode(fields | {"login": "alice", "password": "any"}).encode()


def enter_code(instruction: str) -> None:
    if asked := re.match(r"Open (\S+) and enter the code (\S+)", instruction):
        browse(f"{asked[1]}?user_code={asked[2]}")


@pytest.mark.parametrize("options", [[], ["--no-browser"]])
def test_a_person_joins_uploads_and_is_renewed(
    company: Company, provider: list[str], options: list[str]
) -> None:
    add = ("server", "private", "trust", "add", *provider)
    company.run(*add, "staff", "--claim=groups=developers", "--claim=email=*@acme.example")
    company.run(*add, "release", "--claim=roles=publisher", "--project=acme-tool")
    with (
        patch("webbrowser.open", browse),
        patch("dpip.features.identity.client.flows._show_link", enter_code),
    ):
        variables = company.variables("laptop") | {"BROWSER": "any"}
        done = dpip("join", company.url, "--no-setup", *options, **variables)
    assert f"{ALICE}, renewed automatically" in done.stdout, done.stderr
    assert upload(company.server, company.run("laptop", "team", "token"), TOOL)[0] == 200
    company.run("server", "private", "trust", "remove", "release")
    company.let_tokens_expire()
    assert versions(company.start("laptop"), "acme-tool") == ["1.0"]
