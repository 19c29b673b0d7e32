"""A company in one process: an issuer, a team server with HTTPS, laptops and CI jobs."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any
from unittest.mock import patch

from tests.features.identity.issuer import CLIENT_ID, RUNNER_SECRET, Issuer
from tests.lib.nodes import AnyNode, Done
from tests.lib.ports import free_port
from tests.lib.programs import INSTALLED_DPIP, require
from tests.lib.team import Team
from tests.lib.uploading import upload
from tests.lib.wheels import Archive, wheel
from tests.servers.teams import get

from dpip import settings
from dpip.base.http.invitation import Invitation
from dpip.ipc.certificates import certificate_for, trusted

HOST = "localhost"
ALICE = "alice@acme.example"
TOOL, LAMP = wheel("acme-tool", "1.0"), wheel("lamp", "1.0")


def post(server: AnyNode, path: str, message: object, **headers: str) -> tuple[int, Any]:
    request = urllib.request.Request(server.url + path, json.dumps(message).encode(), headers)
    try:
        response = urllib.request.urlopen(request)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status, json.load(response)


def may_read(server: AnyNode, secret: str) -> bool:
    status, body = get(server, "/private/", secret)
    assert status in {200, 401}, body
    return status == 200


def _browse(link: str) -> None:
    """Be the browser of somebody who is signed in at the provider already."""
    try:
        urllib.request.urlopen(link).close()
    except urllib.error.HTTPError as error:
        error.close()


class Company(Team):
    """A team with an issuer and HTTPS. `of_server` are further variables for the home "server"."""

    def __init__(self, folder: Path, **of_server: str) -> None:
        super().__init__(folder)
        self.issuer = self.enter_context(Issuer())
        self.index.add("lamp", LAMP)
        certificate = certificate_for([HOST], folder / "tls")
        self.authority = folder / "authority.pem"
        (folder / "no-authority.pem").touch()
        self.authority.write_bytes(trusted(str(folder / "no-authority.pem"), certificate))
        port = free_port()
        self.url = f"https://{HOST}:{port}"
        self._of_server = {
            "DPIP_TLS_FILES": str(certificate),
            "DPIP_TLS_PORT": str(port),
            "DPIP_PUBLIC_URL": self.url,
            "DPIP_PRIVATE_READERS": "192.0.2.1/32",
            **of_server,
        }
        self.server = self.start("server")

    def variables(self, home: str) -> dict[str, str]:
        bundles = ("PIP_CERT", "SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE")
        return super().variables(home) | {
            **dict.fromkeys(bundles, str(self.authority)),
            **(self._of_server if home == "server" else {}),
        }

    def attempt(self, home: str, *argv: str, **variables: str) -> Done:
        with patch("webbrowser.open", _browse):
            return super().attempt(home, *argv, **{"BROWSER": "any"} | variables)

    def refusal(self, home: str, *argv: str, **variables: str) -> str:
        # A `dpip join` that wrongly succeeds must not set up the developer's own tools and shells.
        user = {"HOME": str(self.folder / "user"), "XDG_CONFIG_HOME": "", "ZDOTDIR": ""}
        done = self.attempt(home, *argv, **user | variables)
        assert done.returncode != 0, done.stdout
        return done.stderr

    def trust(self, name: str, *options: str) -> None:
        self.run("server", "private", "trust", "add", name, "--issuer", self.issuer.url, *options)
        self.issuer.requests.clear()

    def trust_jobs(self) -> None:
        self.trust("ci", "--claim=repository_owner=acme", "--read-only")
        claims = ("--claim=repository=acme/tool", "--claim=environment=release")
        self.trust("release", *claims, "--project=acme-tool")

    def trust_people(self) -> None:
        options = ("--client-id", CLIENT_ID, "--claim=groups=developers", "--project=acme-*")
        self.trust("staff", *options)

    def publish(self, archive: Archive = TOOL) -> None:
        secret = self.run("server", "private", "token", "add", "by-hand")
        assert upload(self.server, secret, archive)[0] == 200

    def join(self, home: str = "laptop", *options: str, **variables: str) -> str:
        """Sign in, and return the token that the home has got."""
        self.run(home, "join", self.url, "--no-setup", *options, **variables)
        return Invitation.parse(settings.saved(self.folder / home).team).token

    def job_token(self, **claims: Any) -> str:
        return self.issuer.sign(self.issuer.job | {"aud": HOST} | claims)

    def mint(self, **claims: Any) -> str:
        status, body = post(self.server, "/_/oidc/mint-token", {"token": self.job_token(**claims)})
        assert status == 200, body
        return str(body["token"])

    def let_tokens_expire(self) -> None:
        """Do what a day without a renewal does."""
        with self.server.node.stored.state.transaction_for_notes() as database:
            rows = database.execute("SELECT digest, body FROM identity_tokens").fetchall()
            database.executemany(
                "UPDATE identity_tokens SET expires=1, body=? WHERE digest=?",
                [(json.dumps(json.loads(body) | {"expires": 1}), key) for key, body in rows],
            )

    def on_ci(self, system: str) -> dict[str, str]:
        """Return the variables of a job on "github" or "gitlab"."""
        if system == "gitlab":
            return {"CI": "true", "GITLAB_CI": "true", "LOCALHOST_ID_TOKEN": self.job_token()}
        return {
            "CI": "true",
            "GITHUB_ACTIONS": "true",
            "ACTIONS_ID_TOKEN_REQUEST_URL": f"{self.issuer.url}/job?api-version=2.0",
            "ACTIONS_ID_TOKEN_REQUEST_TOKEN": RUNNER_SECRET,
        }

    def shell(self, script: str, **variables: str) -> Done:
        """Run a script with the real uv and twine, in a checkout that has `TOOL` in dist/."""
        checkout = self.folder / "checkout"
        tools = [str(require(name).parent) for name in ("uv", "twine")]
        (checkout / "dist").mkdir(parents=True, exist_ok=True)
        (checkout / "dist" / TOOL.filename).write_bytes(TOOL.content)
        own = {
            "PATH": os.pathsep.join([*tools, str(INSTALLED_DPIP.parent), os.environ["PATH"]]),
            "HOME": str(self.folder / "runner"),
            "UV_PYTHON": sys.executable,
        }
        environ = os.environ | self.variables("job") | own | variables
        command = [str(require("bash")), "-eo", "pipefail", "-c", script]
        return subprocess.run(
            command, cwd=checkout, env=environ, capture_output=True, text=True, check=False
        )


def for_company(text: str, company: Company) -> str:
    """Return a guide's commands or a workflow, with this server in the place of the example."""
    for example in ("https://packages.example:4748", "https://packages.example/python"):
        text = text.replace(example, company.url)
    return text.replace("packages.example", HOST).replace("PACKAGES_EXAMPLE", HOST.upper())
