"""From what a user writes to a `ResolveRequest`. Part of the resolver's interface.

A `ProjectReader` collects requirements, projects, groups and scripts, and `to_request` turns what
it has found into the request for one environment. The `parse_` functions and `split_group` read the
values of options. For a caller that looks at one project by itself, a `ProjectFolder` gives its
dependencies, groups, sources and settings. `read_pip_settings` and `with_pip_settings` add what
pip is configured with.
"""

from dpip.resolver.dates import date as parse_date
from dpip.resolver.dates import package_date as parse_package_date
from dpip.resolver.dates import pip_date as parse_pip_date
from dpip.resolver.formats.pyproject import PROJECT_FILE, group_names, split_group
from dpip.resolver.formats.pyproject import group as dependency_group
from dpip.resolver.formats.requirement import parse as parse_dependency
from dpip.resolver.locations import fragment
from dpip.resolver.project.pip_settings import read_pip_settings, with_pip_settings
from dpip.resolver.project.reader import (
    PROJECT_FILES,
    ProjectReader,
    dependencies_of,
    folder_of,
    is_project,
    is_script,
    request_without,
    to_request,
)
from dpip.resolver.project.settings import apply_settings
from dpip.resolver.project.setuptools_files import DynamicProject, setup_calls
from dpip.resolver.project.sources import sources_of_project
from dpip.resolver.project.workspace import ProjectFolder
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
    "PROJECT_FILES",
    "RESOLUTIONS",
    "DynamicProject",
    "FormatControl",
    "IndexRule",
    "IndexStrategy",
    "ProjectFolder",
    "ProjectReader",
    "ReleaseControl",
    "Resolution",
    "apply_settings",
    "dependencies_of",
    "dependency_group",
    "folder_of",
    "for_extras",
    "fragment",
    "group_names",
    "is_project",
    "is_script",
    "parse_date",
    "parse_dependency",
    "parse_package_date",
    "parse_pip_date",
    "read_pip_settings",
    "request_without",
    "setup_calls",
    "sources_of",
    "sources_of_project",
    "split_group",
    "to_request",
    "with_pip_settings",
]
