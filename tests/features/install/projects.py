"""Wheels with every kind of file, and projects that build them."""

from __future__ import annotations

import dataclasses
import io
import stat
import tarfile
import zipfile

from tests.lib.wheels import Archive

FILES = {
    "lamp/broken.py": b"print 'old'\n",
    "lamp/nested.py": b"def outer():\n    return lambda: 1 is 1\n",
    "lamp/with, comma.py": b"",
    "lamp/run.sh": b"#!/bin/sh\n",
    "lamp-1.0.data/scripts/shipped.py": b"#!python -u\nprint()\n",
    "lamp-1.0.data/scripts/run.sh": b"#!/bin/sh\n",
    "lamp-1.0.data/scripts/light-script.py": b"",
    "lamp-1.0.data/headers/lamp.h": b"",
    "lamp-1.0.data/data/share/lamp/notes.txt": b"",
    "lamp-1.0.data/platlib/lamp_native.py": b"",
    "lamp-1.0.dist-info/entry_points.txt": (
        b"[console_scripts]\nlight = lamp.cli:App.main [red]\ngenerated.py = lamp:main\n\n"
        b"[gui_scripts]\nwindow=lamp:main\n"
    ),
}
BACKEND = """
import shutil
def build_wheel(folder, *_, **__):
    shutil.copy("{filename}", folder)
    return "{filename}"
build_editable = build_wheel
"""
PROJECT = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'


def with_modes(archive: Archive) -> Archive:
    """Return the wheel with its shell scripts marked as executable."""
    content = io.BytesIO()
    with zipfile.ZipFile(io.BytesIO(archive.content)) as old, zipfile.ZipFile(content, "w") as new:
        for member in old.infolist():
            data = old.read(member)
            mode = 0o755 if member.filename.endswith(".sh") else 0o644
            member.external_attr = (stat.S_IFREG | mode) << 16
            new.writestr(member, data)
    return dataclasses.replace(archive, content=content.getvalue())


def project_files(built: Archive) -> dict[str, bytes]:
    """Return a project whose build gives a wheel."""
    backend = BACKEND.format(filename=built.filename).encode()
    return {
        "pyproject.toml": PROJECT.encode(),
        "backend.py": backend,
        built.filename: built.content,
    }


def source_archive(name: str, built: Archive) -> Archive:
    content = io.BytesIO()
    with tarfile.open(fileobj=content, mode="w:gz") as archive:
        for path, data in project_files(built).items():
            member = tarfile.TarInfo(f"{name}/{path}")
            member.size = len(data)
            archive.addfile(member, io.BytesIO(data))
    return Archive(f"{name}.tar.gz", content.getvalue())
