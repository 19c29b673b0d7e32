"""An upload that has been received, without a file behind it."""

from __future__ import annotations

import hashlib
from pathlib import Path

from dpip.simple.archive_metadata import Distribution
from dpip.simple.upload import Upload

NOW = "2026-01-01T00:00:00Z"


def upload(filename: str = "tool-1-py3-none-any.whl", content: bytes = b"1") -> Upload:
    made = Distribution(filename, "tool", "1", True, b"Name: tool\n", ">=3.9")
    return Upload(made, Path("x"), len(content), hashlib.sha256(content).hexdigest(), "me", "[]")
