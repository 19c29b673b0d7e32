"""Servers of one team inside the test's process, on real PostgreSQL and a real S3 server."""

from __future__ import annotations

import base64
import re
import secrets
import urllib.error
import urllib.request
from pathlib import Path
from typing import Any

from tests.ipfs.s3 import S3Server
from tests.lib.nodes import AnyNode, LocalNode
from tests.lib.team import Team
from tests.lib.uploading import upload
from tests.lib.wheels import Archive, wheel
from tests.servers.postgres import Postgres

from dpip.ipc.relay_protocol import HAS_TEAM_RULES

ACME = wheel("acme", "1.0")
LAMP, BAD_LAMP = wheel("lamp", "1.0"), wheel("lamp", "2.0")


class PostgresTeam(Team):
    """Its homes share a database and a bucket. Upstream has lamp, and a stranger's acme 99.0."""

    def __init__(self, folder: Path, postgres: Postgres, s3: S3Server) -> None:
        super().__init__(folder)
        self.index.add("lamp", LAMP, BAD_LAMP)
        self.index.add("acme", wheel("acme", "99.0"))
        self.database_url = postgres.database()
        self.archive_url = s3.bucket(f"team-{secrets.token_hex(4)}")

    def variables(self, home: str) -> dict[str, str]:
        return super().variables(home) | {
            "DPIP_DATABASE_URL": self.database_url,
            "DPIP_ARCHIVE_URL": self.archive_url,
        }

    def start_running(self, home: str, **variables: str) -> LocalNode:
        """Start a server that follows the team's pins, and says so, without being told to."""
        server = self.start(home, 0, **variables)
        server.schedule_tasks("watermark", "pins of the team")
        return server

    def publish(self, server: AnyNode, archive: Archive = ACME, **variables: str) -> str:
        """Upload a file with a new token, and return that."""
        argv = ("private", "token", "add", "ci", "--project=acme")
        secret = self.run(server.home.name, *argv, **variables)
        status, text = upload(server, secret, archive)
        assert status == 200, text
        return secret


ALONE: dict[str, Any] = {"DPIP_DATABASE_URL": "", "DPIP_ARCHIVE_URL": ""}
"""Variables for a home on SQLite and its own disk."""


def get(server: AnyNode, path: str, secret: str = "") -> tuple[int, bytes]:
    """Ask as a member's node does, which is served even while the team waits after a restore."""
    credentials = base64.b64encode(f"__token__:{secret}".encode()).decode()
    headers = {"Authorization": f"Basic {credentials}"} if secret else {}
    headers[HAS_TEAM_RULES] = "1"
    try:
        with urllib.request.urlopen(
            urllib.request.Request(server.url + path, None, headers)
        ) as response:
            return response.status, response.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def download(server: AnyNode, archive: Archive, secret: str = "") -> tuple[int, bytes]:
    return get(server, f"/files/{archive.sha256}/{archive.filename}", secret)


def versions(server: AnyNode, name: str, secret: str = "") -> list[str]:
    status, page = get(server, f"/simple/{name}/", secret)
    assert status == 200, page
    return re.findall(r">\w+-([\d.]+)-py", page.decode())
