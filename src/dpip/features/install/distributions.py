"""The metadata of distributions: of those that are installed, and of those that are to be."""

from __future__ import annotations

import json
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Self

from dpip.features.install.options import FallbackToPip
from dpip.resolver.installing import dependencies_in, parse_metadata
from dpip.simple.names import normalize

if TYPE_CHECKING:
    from collections.abc import Iterable

    from dpip.resolver.installing import CoreMetadata
    from dpip.resolver.search.facts import Dependencies


class PackageMetadata(NamedTuple):
    """What a distribution says about itself. `path` is its .dist-info folder, or its archive."""

    written: CoreMetadata
    record: Dependencies
    path: Path
    has_headers: bool = False
    """Whether it is a wheel with C headers."""

    @classmethod
    def parse(cls, text: bytes, path: Path) -> Self:
        """Parse METADATA. Raises BadMetadata."""
        written = parse_metadata(text, path.name)
        return cls(written=written, record=dependencies_in(written, path.name), path=path)

    def direct_url(self) -> str:
        """Return the path or URL that it was installed from (PEP 610), or an empty string."""
        try:
            return str(json.loads((self.path / "direct_url.json").read_bytes())["url"])
        except (OSError, ValueError, LookupError, TypeError):
            return ""


def installed_in(folders: Iterable[str]) -> dict[str, PackageMetadata]:
    """Return the distributions in some folders by name; of two, that in the earlier folder.

    Raises FallbackToPip for those that pips would read in different ways, BadMetadata and OSError.
    """
    distributions: dict[str, PackageMetadata] = {}
    for folder in map(Path, folders):
        if folder.suffix == ".egg" or folder.is_file():
            raise FallbackToPip(f"packages are imported from {folder.name}")
        entries = sorted(folder.iterdir()) if folder.is_dir() else []
        for path in (each for each in entries if each.suffix.lower() == ".dist-info"):
            package = PackageMetadata.parse((path / "METADATA").read_bytes(), path)
            name = package.record.name
            first = distributions.setdefault(name, package)
            is_twice = first.path != path and first.path.parent == folder
            if is_twice or package.record.repaired or not normalize(path.stem).startswith(name):
                raise FallbackToPip(f"the installed {path.name} is not in order")
        for path in (each for each in entries if each.suffix.lower() in {".egg-info", ".egg-link"}):
            # An editable install by setuptools leaves one in the project, which pip passes over.
            if (
                normalize(path.stem.partition("-")[0]) not in distributions
                or folder.name == "site-packages"
            ):
                raise FallbackToPip(f"{path.name} was installed in an old way")
    return distributions
