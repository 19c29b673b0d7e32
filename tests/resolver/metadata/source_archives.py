"""Source archives that have to be built for their metadata."""

from __future__ import annotations

import io
import json
import tarfile

from tests.lib.wheels import Archive

BACKEND = """
import os

def prepare_metadata_for_build_wheel(directory, config_settings=None):
    name, _, version = os.path.basename(os.getcwd()).rpartition("-")
    made = f"{name}-{version}.dist-info"
    os.makedirs(os.path.join(directory, made))
    with open(os.path.join(directory, made, "METADATA"), "w") as out:
        out.write(f"Metadata-Version: 2.1\\nName: {name}\\nVersion: {version}\\n")
    return made
"""


def source(name: str, requires: list[str], backend: str = BACKEND) -> Archive:
    """Return a source archive that has to be built for its metadata."""
    table = f"[build-system]\nrequires = {json.dumps(requires)}\nbuild-backend = 'backend'\n"
    files = {
        "PKG-INFO": f"Metadata-Version: 2.1\nName: {name}\nVersion: 1.0\n",
        "pyproject.toml": table + "backend-path = ['.']\n",
        "backend.py": backend,
    }
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w:gz") as archive:
        for path, text in files.items():
            member = tarfile.TarInfo(f"{name}-1.0/{path}")
            member.size = len(text.encode())
            archive.addfile(member, io.BytesIO(text.encode()))
    return Archive(f"{name}-1.0.tar.gz", out.getvalue())
