"""A project that builds without an index, as a folder and as an archive."""

from __future__ import annotations

import io
import tarfile

BACKEND = """
import os, zipfile
NAME = "local-0.1.dist-info"
WHEEL = "Wheel-Version: 1.0\\nGenerator: t\\nRoot-Is-Purelib: true\\nTag: py3-none-any\\n"
META = "Metadata-Version: 2.1\\nName: local\\nVersion: 0.1\\nRequires-Dist: lib<2\\n"
def get_requires_for_build_wheel(config_settings=None):
    return []
get_requires_for_build_editable = get_requires_for_build_wheel
def build_wheel(directory, config_settings=None, metadata_directory=None, code=None):
    name = "local-0.1-py3-none-any.whl"
    with zipfile.ZipFile(os.path.join(directory, name), "w") as out:
        if code is None:
            out.writestr("local.py", open("local.py").read())
        else:
            out.writestr("local.pth", code)
        out.writestr(NAME + "/METADATA", META)
        out.writestr(NAME + "/WHEEL", WHEEL)
        out.writestr(NAME + "/RECORD", "")
    return name
def build_editable(directory, config_settings=None, metadata_directory=None):
    return build_wheel(directory, code=os.getcwd())
"""
PYPROJECT = """
[build-system]
requires = []
build-backend = "backend"
backend-path = ["."]
[project]
name = "local"
version = "0.1"
dependencies = ["lib<2"]
"""
FILES = {"backend.py": BACKEND, "pyproject.toml": PYPROJECT, "local.py": "WHERE = __file__\n"}


def tarball() -> bytes:
    info = "Metadata-Version: 2.1\nName: local\nVersion: 0.1\n"
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w:gz") as archive:
        for name, text in {**FILES, "PKG-INFO": info}.items():
            member = tarfile.TarInfo(f"local-0.1/{name}")
            member.size = len(text)
            archive.addfile(member, io.BytesIO(text.encode()))
    return buffer.getvalue()
