"""Who has sent a request. Tools differ in the pages that they need; `tools/` knows how."""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.handlers.requests import header
from dpip.tools import UserAgent, user_agent

if TYPE_CHECKING:
    from starlette.requests import Request


def agent_of(request: Request) -> UserAgent:
    """Return what is known about the client of a request."""
    return user_agent(header(request, b"user-agent") or "")
