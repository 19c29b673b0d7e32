"""Works out where pip would install: into the environment, the user's site, a prefix or a target.

`fast_path.py` calls `destination_of` when dpip installs without pip. If pip would refuse the
command, or would do something that dpip does not imitate, FallbackToPip hands the command to pip.
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING, Literal, NamedTuple

from dpip.features.install.pip_command.option_names import Option
from dpip.features.install.pip_command.options import FallbackToPip

if TYPE_CHECKING:
    from dpip.features.install.choosing.distributions import PackageMetadata
    from dpip.features.install.pip_command.environment import ExaminedCommand, PythonFacts, Scheme

Kind = Literal["environment", "user", "prefix", "target"]
_OPTIONS: dict[Kind, Option] = {
    "user": Option.USER,
    "prefix": Option.PREFIX,
    "target": Option.TARGET,
}


class Destination(NamedTuple):
    """The folders that an install writes to. Nothing outside `root` is changed."""

    kind: Kind
    root: Path
    """Spelled as pip would, with links unresolved, because bytecode has the paths of sources."""
    scheme: Scheme
    """The folders for modules, scripts and headers, relative to `root`."""

    def sites(self) -> list[Path]:
        """Return the real paths of the folders that get modules and .dist-info folders."""
        # With --target, modules go into the root itself.
        names = [""] if self.kind == "target" else [self.scheme.purelib, self.scheme.platlib]
        return list(dict.fromkeys((self.root / name).resolve() for name in names))

    def uninstalls(self, old: PackageMetadata, python: PythonFacts) -> bool:
        """Return whether pip removes an installed package when it installs another version here.

        Raises FallbackToPip if pip would remove it, but dpip cannot.
        """
        folder = old.path.parent.resolve()
        # pip compares these paths as strings, so it takes /opt/venv-2 to be inside /opt/venv.
        if python.is_virtual and not str(folder).startswith(os.path.realpath(python.prefix)):
            return False  # It is a system package, which the new version only shadows.
        if folder not in self.sites():
            if self.kind == "user":
                return False  # The user's site shadows the other folders.
            raise FallbackToPip(f"{old.parsed.name} has to be removed from {folder}")
        if old.path.suffix != ".dist-info" or not (old.path / "RECORD").is_file():
            raise FallbackToPip(f"{old.path.name} has to be replaced, and has no RECORD")
        if os.name == "nt":
            # On Windows, a file that a program has open cannot be moved, so an undo could fail.
            raise FallbackToPip(f"{old.parsed.name} has to be replaced, on Windows")
        return True


def destination_of(examined: ExaminedCommand) -> Destination:
    """Return where a command installs. Raises FallbackToPip, also if pip would refuse."""
    options, python = examined.options, examined.python
    kinds = [kind for kind, option in _OPTIONS.items() if options.get(option)]
    if len(kinds) > 1:
        raise FallbackToPip(f"--{kinds[0]} is combined with --{kinds[1]}")
    destination = _destination(kinds[0] if kinds else "environment", examined)
    if destination.kind in {"prefix", "target"}:
        return destination
    is_externally_managed = python.is_managed and not python.is_virtual  # PEP 668
    if is_externally_managed and not options.get(Option.BREAK_SYSTEM_PACKAGES):
        raise FallbackToPip("the Python is externally managed")
    # Unless --user or --no-user is given, pip turns to the user's site if it cannot write here.
    if not options.values(Option.USER) and not all(map(_is_writable, destination.sites())):
        return _destination("user", examined)
    return destination


def _destination(kind: Kind, examined: ExaminedCommand) -> Destination:
    """Return the destination of one kind, from the schemes that the user's Python has reported.

    For --prefix and --target, a scheme's root is relative to the option's value, so "." is that
    folder itself. For the other kinds it is absolute.
    """
    scheme = examined.pip.schemes.get(kind)
    if kind == "user" and (scheme is None or examined.python.is_virtual):
        raise FallbackToPip("the environment is not writable, or --user may not work in it")
    if scheme is None or (kind == "target" and scheme.root != "."):
        raise FallbackToPip("dpip does not know the folders of this Python")
    base = examined.options.get(_OPTIONS[kind]) if kind in {"prefix", "target"} else ""
    if base.startswith("~"):
        raise FallbackToPip(f"pip may or may not expand the ~ of --{kind}")
    return Destination(kind, Path(os.path.normpath(Path(base, scheme.root))), scheme)


def _is_writable(folder: Path) -> bool:
    """Return whether a folder can be written to, or be created."""
    existing = next(path for path in (folder, *folder.parents) if os.access(path, os.F_OK))
    return os.access(existing, os.W_OK)
