"""Adds to the indexes in a project's file those that its tool has from variables and settings."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.http.urls import index_root, split_credentials
from dpip.client.command.project_indexes import (
    SETUP_INDEX_PREFIX,
    project_indexes,
    user_indexes,
)
from dpip.features.prefetch.reading.index_rules import (
    PIP_RULE,
    ToolIndexes,
    index_roots,
    of_pdm,
    of_pipenv,
    of_poetry,
    uv_strategy,
)
from dpip.features.prefetch.reading.tools import default_index, tool_of
from dpip.resolver.inputs import IndexRule, is_script
from dpip.resolver.project_files import ProjectFiles, script_metadata
from dpip.tools import IndexChoice, is_lock
from dpip.tools.files import table
from dpip.tools.pdm import pdm_sources
from dpip.tools.uv import UV
from dpip.tools.uv_merge import UvSettings
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence
    from pathlib import Path

    from dpip.features.prefetch.reading.needs import IndexSettings, LocalProject
    from dpip.resolver.inputs import IndexStrategy


def credentials_in(urls: Iterable[str]) -> dict[str, tuple[str, str]]:
    """Return the user names and passwords in URLs, by index. Variables are not expanded."""
    found = {}
    for url in urls:
        root = index_root(url)
        if root and "${" not in url and (credentials := split_credentials(url)[1]):
            found[root] = credentials
    return found


def with_extra_indexes(indexes: IndexSettings, urls: Sequence[str]) -> IndexSettings:
    """Add extra indexes after the others, with their credentials."""
    return replace(_with_credentials(indexes, urls), extra=index_roots([*indexes.extra, *urls]))


def _with_credentials(indexes: IndexSettings, urls: Iterable[str]) -> IndexSettings:
    return replace(indexes, credentials={**indexes.credentials, **credentials_in(urls)})


def with_indexes_of_tool(
    project: LocalProject, of_file: IndexSettings, of_pip: Sequence[str]
) -> IndexSettings:
    """Return all indexes for a file, with the rule by which its tool chooses among them.

    `of_pip` are the extra indexes in pip's settings.
    """
    tool, folder = tool_of(project.path), project.folder.absolute()
    configured = list(user_indexes(folder, os.environ))
    indexes = _with_credentials(of_file, [each.url for each in configured])
    if not indexes.default:
        indexes = replace(indexes, default=default_index(tool, folder, os.environ))
    # The other tools do not read pip's configuration.
    more = [
        each.url
        for each in configured
        if each.for_all_names and (tool.reads_pip_settings or each.read_by == tool.name)
    ]
    match tool.index_choice:
        case IndexChoice.BEST_VERSION:
            of_pip = [x for x in of_pip if index_root(x) not in of_file.turned_off_in_settings]
            indexes, more = _as_pip(indexes, folder, of_pip)
        case IndexChoice.BY_STRATEGY:
            return _as_uv(indexes, project)
        case IndexChoice.BY_PRIORITY:
            public = default_index(tool, folder, os.environ)
            indexes = replace(indexes, of_tool=of_poetry(folder, public))
        case IndexChoice.BY_PATTERNS:
            urls = [str(each.get("url")) for each in pdm_sources(folder, os.environ)]
            indexes = _with_credentials(indexes, urls)
            indexes = replace(indexes, of_tool=of_pdm(folder, indexes.default, os.environ))
        case IndexChoice.ONE_SOURCE:
            indexes = replace(indexes, of_tool=of_pipenv(folder))
    if not is_lock(project.path.name):
        return with_extra_indexes(indexes, more)
    if tool.project_file:
        more += [each.url for each in project_indexes(folder) if each.for_all_names]
    return replace(indexes, for_builds=index_roots(more))


def indexes_of_uv_pip(of_pip: IndexSettings) -> IndexSettings:
    """Return where `uv pip` looks for a file that has indexes `only_for_uv`, given pip's."""
    # `_as_pip` has reversed them.
    indexes = replace(of_pip, extra=of_pip.extra[::-1], is_for_uv_pip=True)
    return _with_rule_of_uv_pip(indexes, "first-index")


def _with_rule_of_uv_pip(indexes: IndexSettings, strategy: IndexStrategy) -> IndexSettings:
    return replace(
        indexes,
        of_tool=ToolIndexes(IndexRule(strategy)),
        extra=index_roots([*indexes.only_for_uv, *indexes.extra]),
        only_for_uv=(),
    )


def _as_uv(indexes: IndexSettings, project: LocalProject) -> IndexSettings:
    """Return the indexes and the rule of `uv sync`. They replace those of the file alone."""
    folder = project.folder.absolute()
    settings = settings_of_uv((), folder, os.environ)
    script = project.path.with_name(project.path.name.removesuffix(".lock"))
    if is_script(script):
        # Its own table comes before all files.
        with suppress(UsageError):
            own = table(script_metadata(ProjectFiles().text(script), "").data, "tool", "uv")
            settings = UvSettings({script: own, **settings.files}, os.environ)
    named = settings.default_index
    default = (named and index_root(named.url)) or default_index(UV, folder, os.environ)
    urls = index_roots(each.url for each in settings.indexes if not each.is_flat)
    # The default index is not asked last if it is also an earlier one, as PyPI often is.
    order = urls if default in urls[:-1] else ()
    indexes = replace(
        _with_credentials(indexes, [each.url for each in settings.indexes]),
        default=default,
        of_tool=ToolIndexes(IndexRule(uv_strategy(settings) or "first-index"), order),
    )
    if is_lock(project.path.name):
        return replace(indexes, for_builds=urls)
    return replace(indexes, extra=urls)


def _as_pip(
    indexes: IndexSettings, folder: Path, of_pip: Sequence[str]
) -> tuple[IndexSettings, list[str]]:
    """Add the rule for a file of pip, and also return the extra indexes that settings add to it.

    `uv pip` installs such files too. It is taken to be the tool if uv has a strategy or an extra
    index, because pip's rule could replace a package of that index by a stranger's.
    """
    settings = settings_of_uv((), folder, os.environ).for_pip()
    of_uv = settings.indexes
    defaults = {indexes.default, default_index(UV, folder, os.environ)}
    has_extra_index = any(
        index_root(each.url) not in defaults and not each.name.startswith(SETUP_INDEX_PREFIX)
        for each in of_uv
    )
    strategy = uv_strategy(settings)
    if strategy or has_extra_index:
        indexes = _with_rule_of_uv_pip(indexes, strategy or "first-index")
        # uv asks the extra indexes of its settings before those of the file.
        first = [each.url for each in of_uv if not each.is_default]
        indexes = replace(indexes, extra=index_roots([*first, *indexes.extra]))
    else:
        # Among equal files, pip takes that of its last index.
        indexes = replace(indexes, of_tool=ToolIndexes(PIP_RULE), extra=indexes.extra[::-1])
        of_pip = of_pip[::-1]
    return replace(indexes, is_for_pip=True), [*of_pip, *(each.url for each in of_uv)]
