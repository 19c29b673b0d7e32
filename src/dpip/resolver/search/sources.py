"""Selects among the sources of packages: by name, and by extra."""

from __future__ import annotations

from fnmatch import fnmatchcase
from typing import TYPE_CHECKING

from msgspec.structs import replace

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Iterator

    from dpip.resolver.search.facts import PackageSource


def sources_of(name: str, sources: Iterable[PackageSource]) -> list[PackageSource]:
    """Return the sources that are for a normalized name. Their names may be shell patterns."""
    # A large workspace has a source for each member, and few of them are patterns.
    return [
        x
        for x in sources
        if x.name == name
        or (("*" in x.name or "?" in x.name or "[" in x.name) and fnmatchcase(name, x.name))
    ]


def for_extras(
    sources: Iterable[PackageSource], extras: Collection[str]
) -> Iterator[PackageSource]:
    """Yield the sources that apply with some extras, with markers that name no extra.

    `extras` are the normalized names of the project's extras that are installed.
    """
    for source in sources:
        if "extra" not in source.marker:
            yield source
            continue
        # Imported on demand: most resolves are for one environment, and need no algebra.
        from dpip.resolver.markers import algebra  # noqa: PLC0415 - rarely needed

        written = algebra.from_text(source.marker)
        meaning = algebra.any_of(algebra.given_extra(written, extra) for extra in extras or ("",))
        if algebra.is_possible(meaning):
            yield replace(source, marker=algebra.text(meaning))
