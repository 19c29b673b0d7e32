"""Errors of HTTP requests."""

from __future__ import annotations

from dpip.base.errors import DpipError

OWN_ERROR = "dpip-error"
"""Response header of a node: the slug of an error that is its own, and not a host's response."""


class Unreachable(DpipError):
    """No connection to a server, or no response. If `permanent`, do not retry."""

    slug = "unreachable"
    side = "theirs"
    default_hint = "check the network, the address and the proxy settings; or use --offline"

    def __init__(self, message: str, *, permanent: bool = False) -> None:
        super().__init__(message)
        self.permanent = permanent


class HostPaused(DpipError):
    """A host has asked for a pause, with the status 429 or 503, and gets no request until then."""

    slug = "host-busy"
    side = "theirs"
    default_hint = "the host limits the rate of requests; try again later"


class HttpFailure(DpipError):
    """A server responded with an unexpected HTTP status."""

    slug = "http-failure"
    side = "theirs"

    def __init__(self, url: str, status: int) -> None:
        super().__init__(f"{url} responded with status {status}", url=url, status=status)
        self.status = status


class BadAnswer(DpipError):
    """A server's response is invalid, incomplete or too large."""

    slug = "bad-answer"
    side = "theirs"


class NotOffline(DpipError):
    """dpip is offline, but a required file is not in the cache."""

    slug = "not-stored"
    default_hint = "run once without --offline"


class PrivateAddress(Exception):
    """An index at a public address leads to a private one."""
