"""Adds to the `Needs` of a file the indexes that its tool asks, and their credentials.

A *file of pip*, such as requirements.txt, belongs to no tool like uv or poetry. pip or `uv pip` may
install it, so the indexes of both count. `NamedIndex` explains default, explicit and flat indexes.
"""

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
    public = _public_index()
    project.reader.check_no_mirror(project.path.absolute().parent, os.environ)
    if project.tool.project_file:
        needs = replace(needs, indexes=project.indexes.with_public(public))
    else:
        default = index_behind_pip(load_settings(), os.environ) or public
        needs = _for_file_of_pip(needs, project, project.indexes.with_public(default))

    settings = project.settings
    parts = [inputs for inputs, _ in project.requirements] if needs.requirements else []
    source_urls = [source.index for part in parts for source in part.sources if source.index]
    link_pages = [NamedIndex(url, is_flat=True) for url in settings.find_links if is_link_page(url)]
    added = [NamedIndex(url, is_explicit=True) for url in source_urls]
    added += map(_without_unread_login, link_pages)

    def completed(indexes: Indexes) -> Indexes:
        """Replace the explicit indexes by those that packages use, and add the link pages."""
        used = (index for index in indexes.declared if index.is_default or not index.is_explicit)
        return indexes._replace(declared=(*used, *added), no_index=settings.no_index)

    configured = configured_indexes(project.path.absolute().parent, os.environ)
    # Logins are looked up for every index that is declared anywhere. That includes those which a
    # script or a member declares for its own sources, and which `project.indexes` lacks.
    policies = (split_policy(url) for part in parts for url in part.credentials)
    of_sources = [NamedIndex(url, authenticate=policy) for url, policy in policies]
    declared = (*of_sources, *configured, *project.indexes.declared, *added, *link_pages)
    logins = known_logins((*needs.indexes.declared, *declared), os.environ)
    for part in parts:
        logins |= part.known_logins
    return replace(
        needs,
        known_logins=logins,
        indexes=completed(needs.indexes),
        indexes_of_uv_pip=completed(needs.indexes_of_uv_pip) if needs.indexes_of_uv_pip else None,
        credentials=credentials_in(declared),
    )


def has_indexes_of_pip(project: UserProject) -> bool:
    """Return whether a project's tool asks only the index that pip would ask. Raises DpipError."""
    public = _public_index()
    settings = load_settings()

    def answering(url: str) -> str | None:
        """Return the index that in the end answers the requests to a URL."""
        if _stands_for_pypi(url):
            return index_root(settings.index_url or public)
        return index_root(url)

    of_pip = answering(index_behind_pip(settings, os.environ) or public)
    return all(answering(url) == of_pip for url in project.indexes.with_public(public).urls)


def _public_index() -> str:
    """Return the URL of PyPI. Without pip it is "", which stands for PyPI in `Indexes`."""
    with suppress(PipMissing):
        return public_index_url()
    return ""


def is_link_page(url: str) -> bool:
    """Return whether a value of --find-links is a web page that is taken into account.

    A URL with a query is not, because the node keeps no such page. But a URL with an unexpanded
    `${VARIABLE}` always is. Its page may list private packages, so the lack of its login must stop
    the project, rather than let dpip look for those names elsewhere.
    """
    return bool(index_root(url)) and ("${" in url or "?" not in url)


def _without_unread_login(page: NamedIndex) -> NamedIndex:
    """Return a page without its credentials, if its URL has a variable that is not expanded."""
    return page._replace(url=without_credentials(page.url)) if "${" in page.url else page


def _for_file_of_pip(needs: Needs, project: UserProject, of_pip: Indexes) -> Needs:
    """Add the indexes and the installer for a file that pip or `uv pip` may install.

    Nothing in the file says which, so the indexes of both count. It is planned for `uv pip` if uv
    has an index strategy, an extra index, or an index in the place of pip's PyPI. With any of
    these, pip's rule could replace a package of that index by a stranger's.
    """
    settings = uv.settings_of_uv_pip(project.path.parent, os.environ)
    # A flat index in a folder is like --find-links, beside which the other indexes are asked.
    of_uv = [
        index for index in uv.asked_indexes(settings) if index_root(index.url) or not index.is_flat
    ]
    uv_defaults = [index for index in of_uv if index.is_default]
    uv_extras = [
        index for index in of_uv if not index.is_default and index_root(index.url) != of_pip.default
    ]
    *pip_extras, pip_default = of_pip.asked  # pip's default index is always the last.

    replacing_pypi = []
    if is_public_index(pip_default.url):
        replacing_pypi = [index for index in uv_defaults if not _stands_for_pypi(index.url)]
    if replacing_pypi:
        last = replacing_pypi
    else:
        last = [*(index._replace(is_default=False) for index in uv_defaults), pip_default]

    # In `of_pip`, "explicit" marks an index that a later --index-url turns off. uv still asks it.
    ignored_by_pip = [
        index._replace(is_explicit=False) for index in of_pip.declared if index.is_explicit
    ]
    # `of_pip` lists the extra indexes last to first. uv asks them in the order in which they are
    # written: those of its own settings first, and then those of the file.
    in_files = [index for index in reversed(pip_extras) if index.file]
    elsewhere = [index for index in reversed(pip_extras) if not index.file]
    strategy = uv.strategy_of(settings)
    in_order_of_uv = (*uv_extras, *ignored_by_pip, *in_files, *elsewhere, *last)
    for_uv_pip = Indexes(in_order_of_uv, strategy or "first-index")

    has_own_extra = not all(is_public_index(index.url) for index in uv_extras)
    if strategy or replacing_pypi or has_own_extra:
        return replace(needs, indexes=for_uv_pip, installer=Installer.UV_PIP)
    return replace(
        needs,
        indexes=of_pip._replace(declared=(*pip_extras, *uv_extras, *last)),
        installer=Installer.PIP_INSTALL,
        indexes_of_uv_pip=for_uv_pip if ignored_by_pip else None,
    )


def _stands_for_pypi(url: str) -> bool:
    """Return whether a URL is that of PyPI, or of a node that answers in its place."""
    return is_public_index(url) or is_of_any_setup(url) or bool(own_urls(load_settings()).find(url))
