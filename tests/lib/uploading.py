"""Uploads to a node, as publishing tools send them."""

from __future__ import annotations

import base64
import urllib.error
import urllib.request

from tests.lib.nodes import AnyNode, dpip
from tests.lib.wheels import Archive

BOUNDARY = "a-boundary-between-fields"


def token(node: AnyNode, *flags: str) -> str:
    """Make an upload token; return its secret."""
    made = dpip("private", "token", "add", "ci", *flags, DPIP_HOME=str(node.home))
    assert made.returncode == 0, made.stderr
    return made.stdout.strip()


def upload(node: AnyNode, secret: str, archive: Archive, *, timeout: float = 30) -> tuple[int, str]:
    """Upload a file; return the status and text of the answer."""
    fields = {":action": "file_upload", "sha256_digest": archive.sha256}
    head = "".join(
        f'--{BOUNDARY}\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'
        for name, value in fields.items()
    )
    head += (
        f'--{BOUNDARY}\r\nContent-Disposition: form-data; name="content"; '
        f'filename="{archive.filename}"\r\nContent-Type: application/octet-stream\r\n\r\n'
    )
    credentials = base64.b64encode(f"__token__:{secret}".encode()).decode()
    request = urllib.request.Request(
        f"{node.url}/legacy/",
        head.encode() + archive.content + f"\r\n--{BOUNDARY}--\r\n".encode(),
        {
            "Content-Type": f"multipart/form-data; boundary={BOUNDARY}",
            "Authorization": f"Basic {credentials}",
        },
    )
    try:
        with urllib.request.urlopen(request, timeout=timeout) as response:
            return response.status, response.read().decode()
    except urllib.error.HTTPError as error:
        with error:
            return error.code, error.read().decode()
