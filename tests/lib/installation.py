"""Install dpip as its users have it: from its wheel, and without the libraries of the tests.

    python -m tests.lib.installation FOLDER

The dependencies are copied from the environment of the tests. So they have the locked versions,
and no index is asked. pip then installs the wheel, and fails if that needs anything else.
"""

from __future__ import annotations

import shutil
import subprocess
import sys
import sysconfig
import tempfile
import venv
import zipfile
from importlib import metadata
from pathlib import Path

from packaging.requirements import Requirement
from tests.lib.isolation import isolate
from tests.lib.programs import ROOT


def build_wheel(project: Path, output: Path) -> Path:
    """Build a project's wheel into an empty folder, with the locked setuptools."""
    pip("wheel", "--no-deps", "--no-build-isolation", "--wheel-dir", output, project)
    (wheel,) = output.iterdir()
    return wheel


def install(wheel: Path, folder: Path) -> None:
    """Create a virtual environment with only a wheel and its dependencies."""
    venv.create(folder, clear=True, symlinks=True)
    site = Path(sysconfig.get_path("purelib", "venv", {"base": str(folder)}))
    (info,) = (each for each in zipfile.Path(wheel).iterdir() if each.name.endswith(".dist-info"))
    for distribution in _dependencies(metadata.PathDistribution(info)):
        for file in distribution.files or ():
            # Scripts would start the Python of the tests.
            if ".." not in file.parts and file.suffix != ".pyc":
                (site / file).parent.mkdir(parents=True, exist_ok=True)
                shutil.copy2(file.locate(), site / file)
    pip("--python", folder, "install", "--no-index", "--no-compile", wheel)


def _dependencies(top: metadata.Distribution) -> list[metadata.Distribution]:
    """Return all that a distribution requires on this Python, also indirectly."""
    found: dict[tuple[str, str], metadata.Distribution] = {}
    waiting = [(top, "")]
    while waiting:
        parent, parents_extra = waiting.pop()
        for wanted in map(Requirement, parent.requires or ()):
            if wanted.marker and not wanted.marker.evaluate({"extra": parents_extra}):
                continue
            distribution = metadata.distribution(wanted.name)
            for extra in ("", *wanted.extras):
                if (distribution.name, extra) not in found:
                    found[distribution.name, extra] = distribution
                    waiting.append((distribution, extra))
    return list(found.values())


def pip(*argv: str | Path) -> None:
    options = ("--quiet", "--disable-pip-version-check")
    subprocess.run([sys.executable, "-m", "pip", *options, *argv], check=True)


if __name__ == "__main__":
    isolate()
    with tempfile.TemporaryDirectory() as scratch:
        install(build_wheel(ROOT, Path(scratch)), Path(sys.argv[1]).absolute())
