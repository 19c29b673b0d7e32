"""Prepares the files of each new package in the staging folder, exactly as they are going to be.

A wheel is unpacked into a tree of its own, which looks like an environment that has nothing else.
Then the bytecode is added.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple

from dpip.features.install.bytecode import Compiler, InstalledFiles
from dpip.features.install.fetching import AwaitedPackages, progress
from dpip.features.install.known_pips import script_template
from dpip.features.install.options import FallbackToPip
from dpip.features.install.workers import Workers

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

    from dpip.features.install.destination import Destination
    from dpip.features.install.distributions import PackageMetadata
    from dpip.features.install.environment import ExaminedCommand, Scheme


class NewWheel(NamedTuple):
    """A wheel that is to be installed."""

    package: PackageMetadata
    sha256: str
    """Empty for one that pip has handed over."""
    spellings: Sequence[str]
    """The names that pip may call it by (`spelling.py`)."""
    is_requested: bool
    direct_url: str
    """The text of direct_url.json; empty for a release from an index."""


def prepare(
    wheels: Mapping[str, NewWheel],
    examined: ExaminedCommand,
    destination: Destination,
    folder: Path,
) -> dict[str, Path]:
    """Unpack and compile wheels on all cores; return their trees in `folder` by project.

    Raises FallbackToPip and OSError.
    """
    command, options, python, pip = examined
    template = script_template(pip)
    with Path(python.executable).open("rb") as program:
        is_wrapper = program.read(2) == b"#!"
    if not template or is_wrapper or "ENSUREPIP_OPTIONS" in command.environ:
        raise FallbackToPip("dpip does not know which scripts this pip writes")
    layouts = {name: _layout(wheel, destination.scheme) for name, wheel in wheels.items()}
    # The workers of a command that was killed may still be writing to their own trees.
    trees = {name: folder / os.urandom(4).hex() for name in wheels}
    # `mamba env export` leaves out the packages of installers that it does not know.
    installer = "pip" if (destination.root / "conda-meta").is_dir() else "dpip"
    # The largest first, so that it does not come last and alone.
    names = sorted(wheels, key=lambda name: -wheels[name].package.path.stat().st_size)
    with (
        progress(options, "installing") as line,
        Workers(python.executable, command.environ) as workers,
    ):
        compiler = Compiler(workers, python, command.environ)
        awaited = AwaitedPackages(line, names)

        def prepare_one(name: str) -> None:
            wheel = wheels[name]
            trees[name].mkdir()
            workers.submit(
                "unpack",
                wheel=str(wheel.package.path),
                tree=str(trees[name]),
                layout=layouts[name],
                scripts=[python.executable, pip.folder, template],
                is_requested=wheel.is_requested,
                direct_url=wheel.direct_url,
                installer=installer,
            ).result()
            if options.get("compile", "1"):
                (record,) = (trees[name] / layouts[name][0]).glob("*.dist-info/RECORD")
                compiler.compile(
                    InstalledFiles(record, trees[name], destination.root), wheel.sha256
                )
            awaited.finish(name)

        workers.for_each(names, prepare_one)
    return trees


def _layout(wheel: NewWheel, scheme: Scheme) -> list[str]:
    """Return the fields of the installer's `Layout`."""
    name = wheel.spellings[0]
    if wheel.package.has_headers and not scheme.include:
        raise FallbackToPip(f"the headers of {name} go outside {scheme.root}")
    if wheel.package.has_headers and len(set(wheel.spellings)) > 1:
        raise FallbackToPip(
            f"the folder for the headers of {name} depends on the order of pip's work"
        )
    site = scheme.purelib if wheel.package.is_purelib else scheme.platlib
    return [site, scheme.scripts, f"{scheme.include}/{name}", scheme.purelib, scheme.platlib]
