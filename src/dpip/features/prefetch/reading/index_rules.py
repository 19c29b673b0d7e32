"""The rule by which each package tool chooses among several indexes.

    pip, pipenv    The best version on any index. Among equal files, that of the last index.
    uv             Its `index-strategy`; by default, the first index that has the project.
    poetry         The best version on the primary sources. A supplemental source is asked only
                   if those before it have no version that meets a requirement.
    pdm            The best version on any source, within `include_packages` and `exclude_packages`.
                   With `respect-source-order`, each source is like a supplemental one of poetry.

Most lock files name the index of each package, and then the rule matters only for builds. pdm.lock
names none.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple

from dpip.base.http.urls import index_root
from dpip.resolver.inputs import INDEX_STRATEGIES, PROJECT_FILE, IndexRule
from dpip.simple.names import normalize
from dpip.tools.files import read_toml, rows, table
from dpip.tools.pdm import pdm_sources
from dpip.tools.pipenv import PIPENV
from dpip.tools.poetry import names_from_pypi

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping
    from pathlib import Path

    from dpip.resolver.inputs import IndexStrategy
    from dpip.tools.uv_merge import UvSettings

PIP_RULE = IndexRule("unsafe-best-match", mixes_files=True, skips_forbidden=True)


class ToolIndexes(NamedTuple):
    """How a tool chooses among indexes."""

    rule: IndexRule = IndexRule()
    urls: tuple[str, ...] = ()
    """All indexes in order of priority; empty for the extra ones, and then the default one."""
    is_for_locked: bool = False
    """Whether locked packages are looked for on these indexes too."""


def uv_strategy(settings: UvSettings) -> IndexStrategy | None:
    """Return uv's `index-strategy`; None if it is not set, or invalid."""
    value = settings.value("index-strategy")
    return next((each for each in INDEX_STRATEGIES if each == value), None)


def of_poetry(folder: Path, public_index: str) -> ToolIndexes:
    """Return the sources of a poetry project."""
    settings = table(read_toml(folder / PROJECT_FILE), "tool", "poetry")
    sources = rows(settings, "source")

    def with_priority(*priorities: str) -> tuple[str, ...]:
        # Only PyPI is listed without a URL.
        return index_roots(
            source.get("url", public_index)
            for priority in priorities
            for source in sources
            if source.get("priority", "primary") == priority
        )

    primary = with_priority("default", "primary")
    if not primary and all("url" in source for source in sources):
        primary = (public_index,)
    supplemental = with_priority("supplemental")
    urls = index_roots((*primary, *with_priority("secondary"), *supplemental))
    # The resolver knows the other values of `source`, which name an index with a URL.
    from_pypi = tuple((public_index, normalize(name)) for name in names_from_pypi(settings))
    explicit = (public_index,) if from_pypi and public_index not in urls else ()
    rule = IndexRule(
        "unsafe-best-match",
        supplemental=frozenset(supplemental),
        included=from_pypi,
        excluded=tuple((url, "*") for url in explicit),
    )
    return ToolIndexes(rule, (*urls, *explicit))


def of_pdm(folder: Path, default_index: str, environ: Mapping[str, str]) -> ToolIndexes:
    """Return the sources of a pdm project, and those in pdm's own configuration."""
    settings = table(read_toml(folder / PROJECT_FILE), "tool", "pdm")
    sources = rows(settings, "source")
    configured = list(pdm_sources(folder, environ))
    ignored = [environ.get("PDM_IGNORE_STORED_INDEX")]
    ignored += [each.get("ignore_stored_index") for each in configured]
    if not any(str(value).lower() in {"1", "true", "yes"} for value in ignored):
        if all(source.get("name") != "pypi" for source in sources):
            sources.insert(0, {"url": default_index})
        # The named sources are the tables inside `[pypi]`.
        sources += [table(value) for each in configured for value in each.values()]

    def patterns(key: str) -> tuple[tuple[str, str], ...]:
        return tuple(
            (index_root(str(source.get("url"))) or "", str(pattern))
            for source in sources
            if isinstance(source.get(key), list)
            for pattern in source[key]
        )

    urls = index_roots(source.get("url") for source in sources)
    is_ordered = bool(table(settings, "resolution").get("respect-source-order"))
    rule = IndexRule(
        "unsafe-best-match",
        mixes_files=not is_ordered,
        skips_forbidden=True,
        supplemental=frozenset(urls if is_ordered else ()),
        included=patterns("include_packages"),
        excluded=patterns("exclude_packages"),
    )
    return ToolIndexes(rule, urls, is_for_locked=True)


def of_pipenv(folder: Path) -> ToolIndexes:
    """Return the sources of a Pipfile. By default, a package is looked for on one of them only."""
    document = read_toml(folder / PIPENV.project_file)
    if not table(document, "pipenv").get("install_search_all_sources"):
        return ToolIndexes(PIP_RULE)
    urls = index_roots(source.get("url") for source in reversed(rows(document, "source")))
    return ToolIndexes(PIP_RULE, urls, is_for_locked=True)


def index_roots(urls: Iterable[object]) -> tuple[str, ...]:
    """Return the valid ones of some indexes, each once and without its credentials."""
    roots = filter(None, (index_root(str(url)) for url in urls))
    return tuple(dict.fromkeys(roots))
