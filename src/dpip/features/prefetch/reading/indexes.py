"""Adds to the indexes in a project's file those that its tool has from variables and settings."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.http.urls import index_root, split_credentials
from dpip.client.command.project_indexes import (
    SETUP_INDEX_PREFIX,
    project_indexes,
    user_indexes,
    uv_indexes,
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
from dpip.tools import IndexChoice, is_lock
from dpip.tools.pdm import pdm_sources
from dpip.tools.uv import UV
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
            indexes = _as_uv(indexes, project, more)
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


def _as_uv(indexes: IndexSettings, project: LocalProject, more: Sequence[str]) -> IndexSettings:
    """Add uv's rule. Of `more` indexes, it asks those in its variables before all others."""
    of_script = None
    if is_script(project.path):
        of_script = indexes.strategy
    folder = project.folder.absolute()
    strategy = uv_strategy(folder, os.environ, for_uv_pip=False, of_script=of_script)
    variables = " ".join(os.environ.get(name, "") for name in ("UV_INDEX", "UV_EXTRA_INDEX_URL"))
    first = [url for url in more if url in variables]
    return replace(
        indexes,
        of_tool=ToolIndexes(IndexRule(strategy or "first-index")),
        extra=index_roots([*first, *indexes.extra]),
    )


def _as_pip(
    indexes: IndexSettings, folder: Path, of_pip: Sequence[str]
) -> tuple[IndexSettings, list[str]]:
    """Add the rule for a file of pip, and also return the extra indexes that settings add to it.

    `uv pip` installs such files too. It is taken to be the tool if uv has a strategy or an extra
    index, because pip's rule could replace a package of that index by a stranger's.
    """
    configured = uv_indexes(settings_of_uv((), folder, os.environ), os.environ)
    of_uv = [each for each in configured if each.for_all_names]
    defaults = {indexes.default, default_index(UV, folder, os.environ)}
    has_extra_index = any(
        index_root(each.url) not in defaults and not each.name.startswith(SETUP_INDEX_PREFIX)
        for each in of_uv
    )
    strategy = uv_strategy(folder, os.environ, for_uv_pip=True)
    if strategy or has_extra_index:
        indexes = _with_rule_of_uv_pip(indexes, strategy or "first-index")
    else:
        # Among equal files, pip takes that of its last index.
        indexes = replace(indexes, of_tool=ToolIndexes(PIP_RULE), extra=indexes.extra[::-1])
        of_pip = of_pip[::-1]
    return replace(indexes, is_for_pip=True), [*of_pip, *(each.url for each in of_uv)]
