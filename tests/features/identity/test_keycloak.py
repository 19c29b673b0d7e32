"""A real Keycloak and a real browser: sign in, install, renew, and be disabled."""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
import sys
import urllib.error
import urllib.request
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest
from playwright.sync_api import Page, sync_playwright
from tests.features.identity.company import ALICE, Company, may_read
from tests.lib.nodes import dpip_process
from tests.lib.ports import free_port
from tests.lib.programs import require
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.servers.teams import versions

from dpip.base.http.invitation import Invitation

pytestmark = [pytest.mark.full, pytest.mark.timeout(900)]
ALICE_ID = "00000000-0000-4000-8000-000000000001"
REALM = {
    "realm": "acme",
    "enabled": True,
    "revokeRefreshToken": True,
    "groups": [{"name": "developers"}],
    "users": [
        {
            "id": ALICE_ID,
            "username": "alice",
            "firstName": "Alice",
            "lastName": "Example",
            "email": ALICE,
            "emailVerified": True,
            "enabled": True,
            "groups": ["developers"],
            "realmRoles": ["offline_access"],
            "credentials": [{"type": "password", "value": "secret"}],
        }
    ],
    # As in docs/manual/signing-in.md.
    "clients": [
        {
            "clientId": "dpip",
            "publicClient": True,
            "redirectUris": ["http://127.0.0.1/callback"],
            "attributes": {
                "oauth2.device.authorization.grant.enabled": "true",
                "pkce.code.challenge.method": "S256",
            },
            "protocolMappers": [
                {
                    "name": "groups",
                    "protocol": "openid-connect",
                    "protocolMapper": "oidc-group-membership-mapper",
                    "config": {
                        "claim.name": "groups",
                        "full.path": "false",
                        "id.token.claim": "true",
                    },
                }
            ],
        }
    ],
}


@pytest.fixture
def keycloak(tmp_path: Path) -> Iterator[str]:
    """The URL of a Keycloak. It runs in a copy, because it writes beside its program."""
    installed = require("keycloak", "keycloak/bin/kc.sh").parent.parent
    folder, port = shutil.copytree(installed, tmp_path / "keycloak"), free_port()
    (folder / "data/import").mkdir(parents=True)
    (folder / "data/import/acme-realm.json").write_text(json.dumps(REALM))
    url = f"http://127.0.0.1:{port}"
    command = [
        *(str(folder / "bin/kc.sh"), "start", "--optimized", "--import-realm", "--cache=local"),
        *("--http-enabled=true", "--http-host=127.0.0.1", f"--http-port={port}"),
        f"--hostname={url}",
        *("--bootstrap-admin-username=admin", "--bootstrap-admin-password=admin"),
    ]
    with subprocess.Popen(command) as process:

        def answers() -> bool:
            assert process.poll() is None, "Keycloak has not started"
            with suppress(OSError):
                return bool(admin_token(url))
            return False

        try:
            until(answers, 600)
            yield url
        finally:
            process.terminate()
    shutil.rmtree(folder)


def admin_token(keycloak: str) -> str:
    """Return a token for Keycloak's admin API; "" while it is starting."""
    form = b"grant_type=password&client_id=admin-cli&username=admin&password=admin"
    url = f"{keycloak}/realms/master/protocol/openid-connect/token"
    try:
        with urllib.request.urlopen(url, form) as response:
            return str(json.load(response)["access_token"])
    except urllib.error.HTTPError as error:
        error.close()
        return ""


def disable_alice(keycloak: str) -> None:
    headers = {
        "Authorization": f"Bearer {admin_token(keycloak)}",
        "Content-Type": "application/json",
    }
    url = f"{keycloak}/admin/realms/acme/users/{ALICE_ID}"
    request = urllib.request.Request(url, b'{"enabled": false}', headers, method="PUT")
    urllib.request.urlopen(request).close()


@contextmanager
def browser_page() -> Iterator[Page]:
    # Not a fixture: while Playwright is open, no command can run in this thread.
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=require("chromium"))
        page = browser.new_page(ignore_https_errors=True)
        page.set_default_timeout(120_000)
        yield page


@contextmanager
def joining(company: Company, home: str, prompt: str, *options: str) -> Iterator[re.Match[str]]:
    """Run `dpip join`, and yield the line in which it asks the person for something."""
    command = [sys.executable, "-m", "dpip", "join", company.url, "--no-setup", *options]
    environ = os.environ | company.variables(home) | {"BROWSER": "true"}
    with subprocess.Popen(command, env=environ, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        try:
            yield next(filter(None, (re.match(prompt, line) for line in process.stderr)))
            assert process.wait() == 0, process.stderr.read()
        finally:
            process.kill()


def type_password(page: Page) -> None:
    page.fill("#username", "alice")
    page.fill("#password", "secret")
    page.click("#kc-login")


def test_a_person_from_the_first_day_to_the_last(company: Company, keycloak: str) -> None:
    rule = (f"--issuer={keycloak}/realms/acme", "--client-id=dpip", "--claim=groups=developers")
    company.run("server", "private", "trust", "add", "staff", *rule)
    company.publish()

    with browser_page() as page, joining(company, "laptop", r"http://\S+") as link:
        page.goto(link[0])
        type_password(page)
        page.get_by_text("You can close this tab").wait_for()
    prompt = r"Open (\S+) and enter the code (\S+)"
    with browser_page() as page, joining(company, "remote", prompt, "--no-browser") as device:
        page.goto(device[1])
        page.fill("[name=device_user_code]", device[2])
        page.press("[name=device_user_code]", "Enter")
        type_password(page)
        page.click("[name=accept]")
    assert versions(company.start("remote"), "acme-tool") == ["1.0"]

    eager = expiring(renewal=0, renewal_retry=0, renewal_after_refusal=0)
    laptop = company.start("laptop", **eager)
    install = ("install", "acme-tool", "--target")
    assert "acme-tool-1.0" in company.run("laptop", *install, str(company.folder / "monday"))
    with browser_page() as page:
        page.goto(dpip_process("team", "open", "--print", **company.variables("laptop")).stdout)
        page.get_by_role("link", name="Team", exact=True).click()
        page.get_by_text(ALICE).first.wait_for()

    company.let_tokens_expire()
    laptop.run_tasks("renewal of access")
    assert may_read(company.server, Invitation.parse(laptop.node.core.settings.team).token)
    assert "its rules are current" in company.run("laptop", "status")

    disable_alice(keycloak)
    company.let_tokens_expire()
    done = company.attempt("laptop", *install, str(company.folder / "friday"))
    assert done.returncode == 6, "the laptop could never learn of another block"
    assert "sign in again" in done.stderr
