"""The multipart form of an upload, written and parsed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

from dpip.simple.upload import (
    UploadForm,
    read_form,
)

BOUNDARY = "b0und4ry"
CONTENT_TYPE = f'multipart/form-data; boundary="{BOUNDARY}"'
WHEEL = "small_thing-1.0-py3-none-any.whl"


def encode(fields: list[tuple[str, str]], filename: str = WHEEL, content: bytes = b"data") -> bytes:
    parts = [
        f'--{BOUNDARY}\r\nContent-Disposition: form-data; name="{name}"\r\n\r\n{value}\r\n'.encode()
        for name, value in fields
    ]
    disposition = f'form-data; name="content"; filename="{filename}"'
    parts.append(f"--{BOUNDARY}\r\nContent-Disposition: {disposition}\r\n\r\n".encode())
    return b"".join(parts) + content + f"\r\n--{BOUNDARY}--\r\n".encode()


async def pieces(data: bytes, size: int) -> AsyncIterator[bytes]:
    for start in range(0, len(data), size):
        yield data[start : start + size]


def parse(body: bytes, into: Path, *, size: int = 50, limit: int = 2**20) -> UploadForm:
    return asyncio.run(read_form(pieces(body, size), CONTENT_TYPE, into, max_file_size=limit))
