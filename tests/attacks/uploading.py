"""Uploads as twine sends them, with any bytes in them."""

from __future__ import annotations

import urllib.error
import urllib.request

from tests.lib.nodes import AnyNode
from tests.lib.wheels import Archive


def post(url: str, body: bytes, **headers: str) -> int:
    request = urllib.request.Request(url, body, headers)
    try:
        with urllib.request.urlopen(request, timeout=100) as answer:
            answer.read()
            return int(answer.status)
    except urllib.error.HTTPError as error:
        with error:
            return error.code


def upload(running: AnyNode, token: str, archive: Archive) -> int:
    """Upload as twine does; return the status."""
    fields = {":action": "file_upload", "name": archive.filename.partition("-")[0]}
    parts = [
        f'--limit\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'.encode()
        for name, value in fields.items()
    ]
    last = f'form-data; name="content"; filename="{archive.filename}"'
    parts.append(f"--limit\r\nContent-Disposition: {last}\r\n\r\n".encode())
    body = b"".join(parts) + archive.content + b"\r\n--limit--\r\n"
    kind = "multipart/form-data; boundary=limit"
    headers = {"Content-Type": kind, "Authorization": f"Bearer {token}"}
    return post(f"{running.url}/legacy/", body, **headers)
