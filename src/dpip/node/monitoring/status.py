"""Health and readiness (`/healthz`, `/readyz`)."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from dpip import __version__
from dpip.base.handlers.responses import uncached_json
from dpip.node.access.sessions import is_owner
from dpip.node.health.problems import PARTS
from dpip.simple.repository import FileNotFound

if TYPE_CHECKING:
    from collections.abc import Sequence

    from starlette.requests import Request
    from starlette.responses import Response

    from dpip.ipc.answers import Health
    from dpip.node.core import NodeCore
    from dpip.node.interfaces.service import Service


async def answer_health(core: NodeCore, services: Sequence[Service], request: Request) -> Response:
    """Answer that the node runs, with statistics. Only the owner sees upstream's URL."""
    for_owner = is_owner(core.owner, request)
    savings = core.traffic.summary(time.time())
    body: Health = {
        "status": "ok",
        "name": core.settings.name,
        "version": __version__,
        "offline": core.settings.offline,
        "without_upstream": core.index.upstream.health.is_absent,
        "savings": {
            "percent": savings.percent,
            "saved_bytes": savings.saved_bytes,
            "team_bytes": savings.team_bytes,
            "reason": savings.reason,
            "text": savings.text,
        },
    }
    for service in services:
        body = {**body, **service.health(for_owner=for_owner)}
    if core.access.readers.is_allowed(request):
        body["readers_only"] = core.index.is_restricted()
    if for_owner:
        body["upstream"] = core.index.upstream.url
        expiry = core.certificate.expires_at if core.certificate else None
        if core.serves_https and expiry is not None:
            day = time.strftime("%Y-%m-%d", time.gmtime(expiry))
            body["https"] = f"{core.settings.https_url}, with a certificate until {day}"
    return uncached_json(body)


async def answer_ready(core: NodeCore, request: Request) -> Response:
    """Answer 200 if the node is ready, else 503. `/readyz/database` judges by that part alone."""
    part = request["path"].removeprefix("/readyz").strip("/")
    if part and part not in PARTS:
        # A load balancer would take all servers out for the outage of any part.
        raise FileNotFound(f"a node has no part {part[:50]!r}", hint=f"use {', '.join(PARTS)}")
    readiness = await core.problems.describe(detailed=is_owner(core.owner, request), part=part)
    return uncached_json(readiness, 503 if readiness["status"] == "not-ready" else 200)
