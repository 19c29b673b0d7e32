"""Makes backups that dpip would never write."""

from __future__ import annotations

import hashlib
import io
import json
import tarfile
from datetime import UTC, datetime
from pathlib import Path

from dpip.store.backup.manifest import MANIFEST


def manifest_of(files: dict[str, bytes], indent: int | None = 2, **others: object) -> bytes:
    """Return a `manifest.json` by the rules of its format, without dpip's code."""
    digests = {
        name: {"size": len(content), "sha256": hashlib.sha256(content).hexdigest()}
        for name, content in files.items()
    }
    created = f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S}Z"
    fields = {"created": created, "files": digests, "lost_uploads": [], "left_out": [], **others}
    compact = json.dumps(fields, sort_keys=True, separators=(",", ":"), ensure_ascii=False)
    checksum = hashlib.sha256(compact.encode()).hexdigest()
    return json.dumps({**fields, "checksum": checksum}, indent=indent, ensure_ascii=False).encode()


def pack_with_manifest(
    path: Path, files: dict[str, bytes], packed: dict[str, bytes] | None = None
) -> None:
    """Write a backup that lists `files`. It passes `verify`, unless others are `packed`."""
    with tarfile.open(path, "w") as archive:
        for name, content in {**(packed or files), MANIFEST: manifest_of(files)}.items():
            member = tarfile.TarInfo(name)
            member.size = len(content)
            archive.addfile(member, io.BytesIO(content))
