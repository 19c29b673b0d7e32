"""Reads the metadata of installed distributions, for installs that dpip does without pip.

`installed_in` finds the distributions on a Python's `sys.path`. `PackageMetadata` describes one of
them, or a wheel that is about to be installed (`wheels.py`). Where dpip cannot be sure what pip
would see, it raises FallbackToPip, which hands the command to pip.
"""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from msgspec.structs import replace

from dpip.features.install.pip_command.options import FallbackToPip
from dpip.resolver.installing import dependencies_in, parse_metadata, parse_requires_txt
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.resolver.installing import CoreMetadata
    from dpip.resolver.search.facts import Dependencies

_IGNORED_BY_PIP = frozenset({"python", "wsgiref", "argparse"})
"""Old Pythons had metadata for these, so pip never takes them to be installed."""


class DirectUrl(NamedTuple):
    """What the direct_url.json (PEP 610) of an installed distribution says."""

    url: str
    is_editable: bool


class PackageMetadata(NamedTuple):
    """The metadata of an installed distribution or of a wheel."""

    raw: CoreMetadata
    """The fields of METADATA as they are written, unparsed."""
    parsed: Dependencies
    """The normalized name and version and the parsed requirements."""
    path: Path
    """Its .dist-info or .egg-info, or the archive of a wheel."""
    has_headers: bool = False
    """Whether it is a wheel with C headers."""
    is_purelib: bool = True
    """Whether it is a wheel whose modules go to `purelib`, and not to `platlib`."""
    unpacked_size: int = 0
    """For a wheel, the bytes of its files."""
    is_ambiguous: bool = False
    """Whether versions of pip may read this installed distribution differently. That is so if it is
    installed twice in one folder, has an .egg-link, or has invalid requirements.
    """

    @classmethod
    def parse(cls, text: bytes, path: Path) -> Self:
        """Parse METADATA. Raises BadMetadata."""
        raw = parse_metadata(text, path.name)
        return cls(raw=raw, parsed=dependencies_in(raw, path.name), path=path)

    def direct_url(self) -> DirectUrl:
        """Return where it was installed from. The URL is empty for a release from an index."""
        try:
            fields = json.loads((self.path / "direct_url.json").read_bytes())
            return DirectUrl(str(fields["url"]), bool(fields.get("dir_info", {}).get("editable")))
        except (OSError, ValueError, LookupError, TypeError, AttributeError):
            return DirectUrl("", is_editable=False)


def installed_in(folders: Iterable[str]) -> dict[str, PackageMetadata]:
    """Return the distributions in the folders of a `sys.path`, by normalized name.

    If several folders have a project, the first one wins, as it does for imports. Raises
    BadMetadata, OSError, and FallbackToPip for forms that dpip does not read, such as eggs.
    """
    distributions: dict[str, PackageMetadata] = {}
    ambiguous = set()
    for folder in map(Path, dict.fromkeys(folders)):
        if folder.suffix == ".egg" or folder.is_file():
            raise FallbackToPip(f"packages are imported from {folder.name}")
        if not folder.is_dir():
            continue
        for path in sorted(folder.iterdir()):
            if path.suffix.lower() == ".egg-link":
                ambiguous.add(normalize(path.stem))
            elif path.suffix.lower() in {".dist-info", ".egg-info"}:
                package = _read_installed(path)
                name = package.parsed.name
                if not normalize(path.stem).startswith(name):
                    raise FallbackToPip(f"the installed {path.name} is not in order")
                first = distributions.setdefault(name, package)
                # `repaired` lists the invalid requirements that the parser has had to correct.
                has_invalid_requirements = bool(first.parsed.repaired)
                is_twice_in_folder = first.path != path and first.path.parent == folder
                if has_invalid_requirements or is_twice_in_folder:
                    ambiguous.add(name)
    dangling_links = ambiguous - distributions.keys()
    if dangling_links:
        raise FallbackToPip(f"the project that {min(dangling_links)}.egg-link names is not in use")
    return {
        name: package._replace(is_ambiguous=name in ambiguous)
        for name, package in distributions.items()
        if name not in _IGNORED_BY_PIP
    }


def _read_installed(path: Path) -> PackageMetadata:
    if path.suffix.lower() == ".dist-info":
        return PackageMetadata.parse((path / "METADATA").read_bytes(), path)
    # distutils wrote a single file, and setuptools writes a folder.
    written = parse_metadata((path / "PKG-INFO" if path.is_dir() else path).read_bytes(), path.name)
    if (path / "requires.txt").is_file():
        requirements, extras = parse_requires_txt((path / "requires.txt").read_text("utf-8"))
        written = replace(
            written,
            requires_dist=written.requires_dist or tuple(requirements),
            provides_extra=written.provides_extra or tuple(extras),
        )
    return PackageMetadata(written, dependencies_in(written, path.name), path)
