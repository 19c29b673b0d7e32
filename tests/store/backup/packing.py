"""Makes backups that dpip would never write."""

from __future__ import annotations

import io
import tarfile
from datetime import UTC, datetime
from pathlib import Path

from dpip.store.backup.manifest import MANIFEST, Manifest, digest_of


def pack_with_manifest(
    path: Path, files: dict[str, bytes], packed: dict[str, bytes] | None = None
) -> None:
    """Write a backup that lists `files`. It passes `verify`, unless others are `packed`."""
    digests = {name: digest_of(io.BytesIO(content)) for name, content in files.items()}
    manifest = Manifest(datetime.now(UTC), digests)
    with tarfile.open(path, "w") as archive:
        for name, content in {**(packed or files), MANIFEST: manifest.encode()}.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
