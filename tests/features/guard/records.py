"""OSV records as the OpenSSF and the PyPA publish them, and requests to a node."""

from __future__ import annotations

import json
import urllib.error
import urllib.request
from contextlib import redirect_stdout
from dataclasses import replace
from datetime import UTC, datetime, timedelta
from io import StringIO
from pathlib import Path
from typing import Any

from tests.lib.nodes import AnyNode, LocalNode
from tests.lib.waiting import until
from tests.lib.wheels import Archive

from dpip.__main__ import main
from dpip.ipc.owner import Owner
from dpip.ipc.relay_protocol import RelayContext
from dpip.store.databases import Databases


def record(identifier: str, name: str, *versions: str, **events: str) -> dict[str, Any]:
    package = {"ecosystem": "PyPI", "name": name, "purl": f"pkg:pypi/{name}"}
    affected: dict[str, Any] = {"package": package}
    if versions:
        affected["versions"] = list(versions)
    if events:
        affected["ranges"] = [{"type": "ECOSYSTEM", "events": [dict([e]) for e in events.items()]}]
    return {
        "schema_version": "1.7.0",
        "id": identifier,
        "modified": "2026-05-12T08:00:00Z",
        "published": "2026-05-12T07:00:00Z",
        "summary": f"Bad code in {name} (PyPI)",
        "details": "It sends the environment to another host.",
        "affected": [affected],
    }


def aged(archive: Archive, days: float) -> Archive:
    at = datetime.now(UTC) - timedelta(days=days)
    return replace(archive, upload_time=f"{at:%Y-%m-%dT%H:%M:%SZ}")


def path_of(archive: Archive) -> str:
    return f"/files/{archive.sha256}/{archive.filename}"


def wait_for_feeds(running: LocalNode) -> None:
    until(lambda: running.node.features.guard.policy.advisories.is_complete)


def ask(url: str, **headers: str) -> tuple[int, bytes]:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        with urllib.request.urlopen(urllib.request.Request(url, None, named), timeout=60) as answer:
            return answer.status, answer.read()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read()


def command(home: Path, *argv: str) -> Any:
    """Run a dpip command in this process; return its output, parsed if it is JSON."""
    with redirect_stdout(StringIO()) as output:
        assert main([*argv, "--home", str(home)]) == 0
    return json.loads(output.getvalue()) if "--json" in argv else output.getvalue()


def proxied(running: AnyNode, url: str, *extra: str, **headers: str) -> tuple[int, bytes]:
    """Request a URL as the proxy of `dpip run` does."""
    headers["authorization"] = f"Bearer {Owner(running.home).token()}"
    headers["accept"] = "application/vnd.pypi.simple.v1+json"
    headers["dpip_relay"] = json.dumps(RelayContext("http", indexes=extra, explicit=extra))
    return ask(f"{running.url}/upstream/{url.removeprefix('http://')}", **headers)


def backdate_pages(home: Path, days: float) -> None:
    """Make it look as if the node of a home had first seen all its pages some days earlier."""
    statement = "UPDATE arrivals SET at = at - ?"
    with Databases(home) as databases:
        databases.catalog.write(lambda db: db.execute(statement, (days * 86400,))).result()
