"""Which indexes a task asks: those of its tool. A file of pip may also be installed by `uv pip`."""

from __future__ import annotations

import os
from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

from dpip.base.http.credentials import split_policy
from dpip.base.http.own_urls import is_of_any_setup
from dpip.base.http.urls import index_root, without_credentials
from dpip.base.pip.indexes import is_public_index, public_index_url
from dpip.base.pip.program import PipMissing
from dpip.client.node.own_urls import index_behind_pip, own_urls
from dpip.features.prefetch.reading.needs import Installer
from dpip.projects import uv
from dpip.projects.indexes import configured_indexes, credentials_in, known_logins
from dpip.projects.model import Indexes, NamedIndex
from dpip.settings import load as load_settings

if TYPE_CHECKING:
    from dpip.features.prefetch.reading.needs import Needs
    from dpip.projects.project import UserProject


def with_indexes(needs: Needs, project: UserProject) -> Needs:
    """Add the indexes of a project, with their credentials. Raises UsageError."""
    public = ""
    with suppress(PipMissing):
        public = public_index_url()
    project.reader.check_no_mirror(project.path.absolute().parent, os.environ)
    if project.tool.project_file:
        needs = replace(needs, indexes=project.indexes.with_public(public))
    else:
        default = index_behind_pip(load_settings(), os.environ) or public
        needs = _for_file_of_pip(needs, project, project.indexes.with_public(default))

    settings = project.settings
    parts = project.requirements if needs.requirements else []
    sources = [x.index for inputs, _ in parts for x in inputs.sources if x.index]
    more = [NamedIndex(url, is_explicit=True) for url in sources]
    pages = [NamedIndex(url, is_flat=True) for url in settings.find_links if is_link_page(url)]
    more += map(_without_unread_login, pages)

    def completed(indexes: Indexes) -> Indexes:
        used = (each for each in indexes.declared if each.is_default or not each.is_explicit)
        return indexes._replace(declared=(*used, *more), no_index=settings.no_index)

    configured = configured_indexes(project.path.absolute().parent, os.environ)
    # Scripts and members have rows of their own, which only their sources name.
    policies = (split_policy(url) for inputs, _ in parts for url in inputs.credentials)
    of_sources = [NamedIndex(url, authenticate=policy) for url, policy in policies]
    declared = (*of_sources, *configured, *project.indexes.declared, *more, *pages)
    known = known_logins((*needs.indexes.declared, *declared), os.environ)
    for inputs, _ in parts:
        known |= inputs.known_logins
    return replace(
        needs,
        known_logins=known,
        indexes=completed(needs.indexes),
        indexes_of_uv_pip=needs.indexes_of_uv_pip and completed(needs.indexes_of_uv_pip),
        credentials=credentials_in(declared),
    )


def has_indexes_of_pip(project: UserProject) -> bool:
    """Return whether a project's tool asks only the index that pip would ask. Raises DpipError."""
    public = ""
    with suppress(PipMissing):
        public = public_index_url()
    settings = load_settings()

    def answering(url: str) -> str | None:
        return index_root((settings.index_url or public) if _stands_for_pypi(url) else url)

    of_pip = answering(index_behind_pip(settings, os.environ) or public)
    return all(answering(url) == of_pip for url in project.indexes.with_public(public).urls)


def is_link_page(url: str) -> bool:
    """Return whether a page of --find-links is taken into account.

    The node keeps none with a query. One with a variable counts all the same: it may have private
    names, so the lack of its login must stop the project.
    """
    return bool(index_root(url)) and ("${" in url or "?" not in url)


def _without_unread_login(page: NamedIndex) -> NamedIndex:
    return page._replace(url=without_credentials(page.url)) if "${" in page.url else page


def _for_file_of_pip(needs: Needs, project: UserProject, of_pip: Indexes) -> Needs:
    """Nothing in such a file says which tool will install it, so the indexes of both count.

    It is taken for `uv pip` if uv has a strategy, an extra index, or one in the place of pip's
    PyPI, because pip's rule could replace a package of that index by a stranger's.
    """
    settings = uv.settings_of_uv_pip(project.path.parent, os.environ)
    # A flat index in a folder is like --find-links, beside which the other indexes are asked.
    of_uv = [x for x in uv.asked_indexes(settings) if index_root(x.url) or not x.is_flat]
    first = [x for x in of_uv if not x.is_default and index_root(x.url) != of_pip.default]
    *extra, default = of_pip.asked
    replacing = [x for x in of_uv if x.is_default and is_public_index(default.url)]
    replacing = [x for x in replacing if not _stands_for_pypi(x.url)]
    last = replacing or [*(x._replace(is_default=False) for x in of_uv if x.is_default), default]
    turned_off = [x._replace(is_explicit=False) for x in of_pip.declared if x.is_explicit]
    # pip's are in reverse. uv asks those of its settings first, and then those of the file.
    in_order = [x for x in extra[::-1] if x.file] + [x for x in extra[::-1] if not x.file]
    strategy = uv.strategy_of(settings)
    as_uv = Indexes((*first, *turned_off, *in_order, *last), strategy or "first-index")
    if strategy or replacing or not all(is_public_index(each.url) for each in first):
        return replace(needs, indexes=as_uv, installer=Installer.UV_PIP)
    return replace(
        needs,
        indexes=of_pip._replace(declared=(*extra, *first, *last)),
        installer=Installer.PIP_INSTALL,
        indexes_of_uv_pip=as_uv if turned_off else None,
    )


def _stands_for_pypi(url: str) -> bool:
    return is_public_index(url) or is_of_any_setup(url) or bool(own_urls(load_settings()).find(url))
