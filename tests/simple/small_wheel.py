"""A wheel on disk, whose members a test can choose freely."""

from __future__ import annotations

import zipfile
from pathlib import Path

METADATA = (
    b"Metadata-Version: 2.1\nName: Small.Thing\nVersion: 1.0\nRequires-Python: >=3.8\n\ntext\n"
)


def write_wheel(
    path: Path, metadata: bytes = METADATA, folder: str = "small_thing-1.0.dist-info"
) -> Path:
    with zipfile.ZipFile(path, "w") as archive:
        archive.writestr("small_thing/__init__.py", "")
        archive.writestr("vendored/other-1.dist-info/METADATA", "Name: other\nVersion: 1\n")
        archive.writestr(f"{folder}/METADATA", metadata)
        archive.writestr(f"{folder}/WHEEL", "Wheel-Version: 1.0\n")
    return path
