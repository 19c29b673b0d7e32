"""Entries of the install cache."""

from __future__ import annotations

import tempfile
from collections.abc import Mapping
from pathlib import Path

from dpip.installer.wheel_install import FLAT, InstallPlan, PlannedFile
from dpip.store.archives.prepared_wheel import (
    EntryManifest,
    EntryWriter,
)


def write_entry(
    folder: Path, name: str, contents: Mapping[str, bytes], link_mode: str = "hardlink"
) -> None:
    """Fill an empty folder with a wheel of the project `name`, as a first install would."""
    files = [PlannedFile(path, path, len(content), 0) for path, content in contents.items()]
    plan = InstallPlan(FLAT, f"{name}-1.0.dist-info", files, [], {}, [], [])
    writer = EntryWriter(str(folder), EntryManifest(name, link_mode, b"", plan))
    with tempfile.TemporaryDirectory(dir=folder) as tree:
        for file in files:
            writer.write(file, f"{tree}/{file.path}", [contents[file.name]])
    writer.finish(f"{name}-1.0-py3-none-any.whl")
