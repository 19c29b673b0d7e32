"""PyTorch's index, with all its habits at once.

It is a bucket behind a CDN. So its pages are HTML only, and whatever it lacks is answered with 403.
Links spell `+` as `%2B`, and announce metadata files under both names. Its own builds are on a
second host. It also has old copies of packages of PyPI, in a folder that all its indexes share.
See https://github.com/pytorch/pytorch/issues/153469 and https://github.com/astral-sh/uv/issues/2775
"""

from __future__ import annotations

import hashlib
from dataclasses import dataclass
from urllib.parse import quote, unquote_plus

from tests.lib.network import TORCH, TORCH_FILES, Request, Response
from tests.lib.wheels import Wheel

INDEX = f"https://{TORCH}/whl/cpu"
_DENIED = b"<Error><Code>AccessDenied</Code><Message>Access Denied</Message></Error>"


def url_of(wheel: Wheel) -> str:
    """Return where the index has a wheel. One without a local version is a copy from PyPI."""
    folder = f"{TORCH_FILES}/whl/cpu" if "+" in wheel.version else f"{TORCH}/whl"
    return f"https://{folder}/{quote(wheel.filename)}"


@dataclass
class PyTorchIndex:
    """Answers for both TORCH and TORCH_FILES."""

    wheels: list[Wheel]

    def __call__(self, request: Request) -> Response:
        if listed := [each for each in self.wheels if request.path == f"/whl/cpu/{each.name}/"]:
            page = f"<!DOCTYPE html><html><body>{''.join(map(_link, listed))}</body></html>"
            return _object(request, page.encode(), "text/html")
        # The bucket reads a plain `+` as a space.
        wanted = unquote_plus(request.origin + request.path)
        for wheel in self.wheels:
            for suffix, body in (("", wheel.content), (".metadata", wheel.metadata)):
                if wanted == unquote_plus(url_of(wheel)) + suffix:
                    return _object(request, body, "binary/octet-stream")
        return Response(403, _DENIED, {"Content-Type": "application/xml"})


def _link(wheel: Wheel) -> str:
    url = url_of(wheel).removeprefix(f"https://{TORCH}")
    metadata = f"sha256={hashlib.sha256(wheel.metadata).hexdigest()}"
    return (
        f'<a href="{url}#sha256={hashlib.sha256(wheel.content).hexdigest()}"'
        f' data-dist-info-metadata="{metadata}" data-core-metadata="{metadata}">'
        f"{wheel.filename}</a><br/>\n"
    )


def _object(request: Request, body: bytes, content_type: str) -> Response:
    etag = f'"{hashlib.sha256(body).hexdigest()[:32]}"'
    if request.headers.get("If-None-Match") == etag:
        return Response(304, headers={"ETag": etag})
    return Response(200, body, {"ETag": etag, "Content-Type": content_type})
