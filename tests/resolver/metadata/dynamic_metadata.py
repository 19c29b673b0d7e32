"""A source archive whose dependencies only its backend knows, and resolves with it."""

from __future__ import annotations

from tests.lib.wheels import Archive, tar_bytes

from dpip.resolver.markers.environment import current_target
from dpip.resolver.metadata.records import parse_requirement
from dpip.resolver.resolve import Resolver
from dpip.resolver.search.request import ResolveRequest, UserRequirement
from dpip.resolver.search.result import Solution

BACKEND = b"""
import os
def get_requires_for_build_wheel(config_settings=None):
    return ["helper"]
def prepare_metadata_for_build_wheel(directory, config_settings=None):
    import helper
    os.mkdir(os.path.join(directory, "x.dist-info"))
    with open(os.path.join(directory, "x.dist-info", "METADATA"), "w") as out:
        out.write("Metadata-Version: 2.1\\nName: src\\nVersion: 1.0\\nRequires-Dist: lib>1\\n")
    return "x.dist-info"
"""
PYPROJECT = b'[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'


def dynamic_sdist(backend: bytes = BACKEND) -> Archive:
    base = "src-1.0"
    info = b"Metadata-Version: 2.1\nName: src\nVersion: 1.0\n"
    members = {"PKG-INFO": info, "pyproject.toml": PYPROJECT, "backend.py": backend}
    content = tar_bytes({f"{base}/{name}": data for name, data in members.items()})
    return Archive(f"{base}.tar.gz", content)


def solve(resolver: Resolver, *lines: str) -> Solution:
    given = tuple(UserRequirement(parse_requirement(line, "test")) for line in lines)
    outcome = resolver.solve(ResolveRequest(given, current_target()))
    assert isinstance(outcome, Solution), outcome
    return outcome


def versions(solution: Solution) -> dict[str, str]:
    return {pin.name: pin.version for pin in solution.pins}
