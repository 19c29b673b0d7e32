"""Writes packed executables: a zip archive with a launcher, a lock, and the included wheels.

The same plan gives the same bytes. The lock, `lock.json`, is read only by the launcher beside it:

    environments    in order of preference: Python versions, marker variables, hashes and
                    tags of the wheels, program
    files           name, size and, unless it is included, URL of each wheel, by hash; and
                    whether that URL needs a login
    supported       where the archive runs, in words
    system_packages whether the program also sees the packages of the Python that starts it
"""

from __future__ import annotations

import inspect
import io
import json
import zipfile
from hashlib import sha256
from typing import TYPE_CHECKING, Any

from dpip.features.pack.errors import CannotPack
from dpip.installer import compatibility, download, install, launcher, places, wheel_install
from dpip.installer.download import WHEELS
from dpip.installer.install import LOCK, MAIN

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.features.pack.plan import PackPlan

EPOCH = (1980, 1, 1, 0, 0, 0)
PACKAGE = "_dpip_pack"
SHEBANG = b"#!/usr/bin/env python3\n"
# Any Python can read this, also 2.7.
_MAIN = """\
import os, sys
if sys.version_info < (3, 9):
    sys.exit("error: this program needs " + {supported!a})
from {package} import launcher
sys.exit(launcher.main(os.path.dirname(__file__), {key!r}, {shares!r}))
"""


def launcher_sources() -> dict[str, str]:
    """Return the code that a packed program carries, by module name. `launcher` is its entry."""
    modules = (launcher, places, install, compatibility, download, wheel_install)
    return {module.__name__.rpartition(".")[2]: inspect.getsource(module) for module in modules}


def is_packed(path: Path) -> bool:
    """Return whether a file is an archive that `pack` has made."""
    try:
        with zipfile.ZipFile(path) as archive:
            return f"{PACKAGE}/__init__.py" in archive.namelist()
    except (OSError, ValueError, NotImplementedError, zipfile.BadZipFile):
        return False


def pack(plan: PackPlan, *, system_packages: bool = False, script: Path | None = None) -> bytes:
    """Return the archive for a plan, with the user's `script`. Raises CannotPack and OSError."""
    members = {f"{PACKAGE}/__init__.py": b""}
    for name, source in launcher_sources().items():
        members[f"{PACKAGE}/{name}.py"] = source.encode()
    if script is not None:
        members[f"{MAIN}/{script.name}"] = script.read_bytes()
    lock: dict[str, Any] = _lock(plan) | {"system_packages": system_packages}
    members[LOCK] = json.dumps(lock, indent=1, sort_keys=True).encode()
    key = sha256(b"".join(members.values())).hexdigest()[:24]
    supported = "; or ".join(lock["supported"])
    main = _MAIN.format(supported=supported, package=PACKAGE, key=key, shares=system_packages)
    members["__main__.py"] = main.encode()

    buffer = io.BytesIO()
    buffer.write(SHEBANG)
    with zipfile.ZipFile(buffer, "w") as archive:
        for name, content in members.items():
            archive.writestr(_member(name), content, zipfile.ZIP_DEFLATED)
        wheels = {wheel.sha256: wheel for each in plan.environments for wheel in each.wheels}
        for digest, wheel in wheels.items():
            if wheel.path is not None:
                content = wheel.path.read_bytes()
                if sha256(content).hexdigest() != digest:
                    raise CannotPack(f"{wheel.path} has changed while it was packed")
                archive.writestr(_member(f"{WHEELS}{digest}/{wheel.filename}"), content)
    return buffer.getvalue()


def _member(name: str) -> zipfile.ZipInfo:
    member = zipfile.ZipInfo(name, EPOCH)
    member.create_system = 3  # Unix, wherever it is packed
    return member


def _lock(plan: PackPlan) -> dict[str, Any]:
    files = {
        wheel.sha256: {"filename": wheel.filename, "size": wheel.size}
        | ({"url": wheel.url} if wheel.url else {})
        | ({"needs_login": True} if wheel.needs_login else {})
        for environment in plan.environments
        for wheel in environment.wheels
    }
    environments = [
        {
            "first_python": environment.first_python,
            "python_below": environment.python_below,
            "variables": environment.variables,
            "files": [wheel.sha256 for wheel in environment.wheels],
            "tags": environment.tags,
            "program": environment.program._asdict(),
        }
        for environment in plan.environments
    ]
    return {"environments": environments, "files": files, "supported": plan.supported()}
