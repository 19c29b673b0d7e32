"""Makes backups that pass `verify`, but that dpip would never write."""

from __future__ import annotations

import io
import tarfile
from datetime import UTC, datetime
from pathlib import Path

from dpip.store.backup.manifest import MANIFEST, Manifest, digest_of


def pack_with_manifest(path: Path, files: dict[str, bytes]) -> None:
    digests = {name: digest_of(io.BytesIO(content)) for name, content in files.items()}
    manifest = Manifest(datetime.now(UTC), digests)
    with tarfile.open(path, "w") as archive:
        for name, content in {**files, MANIFEST: manifest.encode()}.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
