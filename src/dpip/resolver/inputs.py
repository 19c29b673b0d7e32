"""The parts of a `ResolveRequest`, and the parsers of options. Part of the resolver's interface."""

from dpip.resolver.dates import date as parse_date
from dpip.resolver.dates import package_date as parse_package_date
from dpip.resolver.dates import pip_date as parse_pip_date
from dpip.resolver.formats.pyproject import PROJECT_FILE, group_names, split_group
from dpip.resolver.formats.pyproject import group as dependency_group
from dpip.resolver.formats.requirement import parse as parse_dependency
from dpip.resolver.locations import fragment
from dpip.resolver.search.index_rule import INDEX_STRATEGIES, IndexRule, IndexStrategy
from dpip.resolver.search.request import (
    ALL,
    RESOLUTIONS,
    FormatControl,
    ReleaseControl,
    Resolution,
)
from dpip.resolver.search.sources import for_extras, sources_of

__all__ = [
    "ALL",
    "INDEX_STRATEGIES",
    "PROJECT_FILE",
    "RESOLUTIONS",
    "FormatControl",
    "IndexRule",
    "IndexStrategy",
    "ReleaseControl",
    "Resolution",
    "dependency_group",
    "for_extras",
    "fragment",
    "group_names",
    "parse_date",
    "parse_dependency",
    "parse_package_date",
    "parse_pip_date",
    "sources_of",
    "split_group",
]
