"""Adds to the indexes in a project's file those that its tool has from variables and settings."""

from __future__ import annotations

import os
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.http.urls import index_root, split_credentials
from dpip.base.secrets.url_secrets import hide_secrets
from dpip.client.command.project_indexes import (
    project_indexes,
    user_indexes,
)
from dpip.client.node.own_urls import own_urls
from dpip.features.prefetch.reading.index_rules import (
    PIP_RULE,
    ToolIndexes,
    index_roots,
    of_pdm,
    of_pipenv,
    of_poetry,
    uv_strategy,
)
from dpip.features.prefetch.reading.needs import Installer
from dpip.features.prefetch.reading.tools import (
    default_index,
    metadata_of,
    named_defaults,
    script_of,
    tool_of,
)
from dpip.resolver.inputs import IndexRule
from dpip.settings import load as load_settings
from dpip.tools import IndexChoice, is_lock
from dpip.tools.files import table
from dpip.tools.pdm import pdm_sources
from dpip.tools.uv import UV
from dpip.tools.uv_merge import UvSettings
from dpip.tools.uv_settings import settings_of_uv

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Sequence

    from dpip.features.prefetch.reading.needs import IndexSettings, LocalProject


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


def with_not_followed(indexes: IndexSettings, urls: Iterable[str]) -> IndexSettings:
    """Note those of a tool's indexes that dpip cannot ask, so that no other one stands in."""
    unusable = (hide_secrets(url) for url in urls if url and not index_root(url))
    return replace(indexes, not_followed=(*indexes.not_followed, *unusable))


def _with_credentials(indexes: IndexSettings, urls: Iterable[str]) -> IndexSettings:
    return replace(indexes, credentials={**indexes.credentials, **credentials_in(urls)})


def with_indexes_of_tool(
    project: LocalProject, of_file: IndexSettings, of_pip: Sequence[str]
) -> IndexSettings:
    """Return all indexes for a file, with the rule by which its tool chooses among them.

    `of_pip` are the extra indexes in pip's settings.
    """
    tool, folder = tool_of(project.path), project.folder.absolute()
    indexes = _with_credentials(of_file, [each.url for each in user_indexes(folder, os.environ)])
    if not indexes.default:
        indexes = replace(indexes, default=default_index(tool, folder, os.environ))
        indexes = with_not_followed(indexes, named_defaults(tool, folder, os.environ)[:1])
    if tool.index_choice is IndexChoice.BY_STRATEGY:
        return _as_uv_sync(indexes, project)
    if tool.project_file:
        return _as_other_tool(indexes, project)

    of_pip = [url for url in of_pip if index_root(url) not in indexes.turned_off_in_settings]
    settings = settings_of_uv((), folder, os.environ).for_pip()
    if _suggests_uv_pip(settings, {indexes.default, default_index(UV, folder, os.environ)}):
        indexes = _as_uv_pip(indexes, settings)
    else:
        # Among equal files, pip takes that of its last index.
        indexes, of_pip = replace(indexes, extra=indexes.extra[::-1]), of_pip[::-1]
        indexes = replace(indexes, installer=Installer.PIP_INSTALL, of_tool=ToolIndexes(PIP_RULE))
    # A flat index in a folder is like --find-links, beside which the other indexes are asked.
    of_uv = (each.url for each in settings.indexes if index_root(each.url) or not each.is_flat)
    return _with_configured(indexes, project, [*of_pip, *of_uv])


def _with_configured(
    indexes: IndexSettings, project: LocalProject, urls: Sequence[str]
) -> IndexSettings:
    """Add the indexes in a tool's settings. A lock file leaves only the builds to them."""
    indexes = with_not_followed(indexes, urls)
    if is_lock(project.path.name):
        return replace(indexes, for_builds=index_roots(urls))
    return with_extra_indexes(indexes, urls)


def _suggests_uv_pip(settings: UvSettings, defaults: Collection[str]) -> bool:
    """Return whether a file of pip is taken to be installed with `uv pip`.

    That is so if uv has a strategy or an extra index, because pip's rule could replace a package of
    that index by a stranger's.
    """
    has_extra_index = any(index_root(each.url) not in defaults for each in settings.indexes)
    return bool(uv_strategy(settings)) or has_extra_index


def _as_uv_pip(indexes: IndexSettings, settings: UvSettings) -> IndexSettings:
    # uv asks the extra indexes of its settings before those of the file.
    first = [each.url for each in settings.indexes if not each.is_default]
    return replace(
        indexes,
        installer=Installer.UV_PIP,
        of_tool=ToolIndexes(IndexRule(uv_strategy(settings) or "first-index")),
        extra=index_roots([*first, *indexes.only_for_uv, *indexes.extra]),
        only_for_uv=(),
    )


def indexes_of_uv_pip(of_pip: IndexSettings) -> IndexSettings:
    """Return where `uv pip` looks for a file that has indexes `only_for_uv`, given pip's."""
    # pip's are in reverse.
    in_order = replace(of_pip, extra=of_pip.extra[::-1])
    return replace(_as_uv_pip(in_order, UvSettings({}, {})), installer=Installer.UV_PIP_TOO)


def _as_uv_sync(indexes: IndexSettings, project: LocalProject) -> IndexSettings:
    """Return the indexes and the rule of `uv sync`. They replace those of the file alone."""
    folder = project.folder.absolute()
    settings = settings_of_uv((), folder, os.environ)
    if script := script_of(project.path):
        # Its own table comes before all files.
        own = table(metadata_of(script), "tool", "uv")
        settings = UvSettings({script: own, **settings.files}, os.environ)
    named = settings.default_index
    default = (named and index_root(named.url)) or default_index(UV, folder, os.environ)
    written = [each.url for each in settings.indexes if not each.is_flat]
    urls = index_roots(written)
    # The default index is not asked last if it is also an earlier one, as PyPI often is.
    order = urls if default in urls[:-1] else ()
    indexes = replace(
        _with_credentials(indexes, [each.url for each in settings.indexes]),
        default=default,
        extra=(),
        of_tool=ToolIndexes(IndexRule(uv_strategy(settings) or "first-index"), order),
    )
    return _with_configured(indexes, project, written)


def _as_other_tool(indexes: IndexSettings, project: LocalProject) -> IndexSettings:
    """Return the indexes and the rule of poetry, pdm or pipenv."""
    tool, folder = tool_of(project.path), project.folder.absolute()
    if tool.index_choice is IndexChoice.BY_PRIORITY:
        of_tool = of_poetry(folder, default_index(tool, folder, os.environ))
    elif tool.index_choice is IndexChoice.BY_PATTERNS:
        of_tool = of_pdm(folder, indexes.default, os.environ)
        sources = pdm_sources(folder, os.environ)
        indexes = _with_credentials(indexes, [str(each.get("url")) for each in sources])
    else:
        of_tool = of_pipenv(folder)
    is_node = own_urls(load_settings()).is_node
    configured = [
        each
        for each in user_indexes(folder, os.environ)
        if (tool.reads_pip_settings or each.read_by == tool.name) and not is_node(each.url)
    ]
    if is_lock(project.path.name):
        configured += project_indexes(folder)
    urls = [each.url for each in configured if each.for_all_names]
    return _with_configured(replace(indexes, of_tool=of_tool), project, urls)
