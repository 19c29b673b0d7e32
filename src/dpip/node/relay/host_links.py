"""The links on a page that the node sends in the place of a host. Each client needs its own.

    the proxy of a command       upstream's URLs, which the tool may write into its lock file
    plain `pip lock`             the same; only the page comes from the node
    plain uv, by a proxy index   links below `/upstream/`, which uv writes down as the public URLs

A file that has no URL which the client may see gets a link to the node's `/files/`.

uv's proxy indexes and their `artifact-base-url`: https://github.com/astral-sh/uv/pull/20790
What `pip lock` writes: https://github.com/pypa/pip/blob/main/src/pip/_internal/utils/pylock.py

A lock file must not say that a private name comes from the public index, where it may belong to a
stranger. So only tools that write no lock file see private packages here, and dpip's own commands,
which write down their true source. The same holds for the uploads of an extended project.

A file that only a followed index has gets a URL on the host of its page, below `FOLLOWED_FILES`.
Unlike one of this node, that works for everybody who follows the index and uses `dpip run`. A
file that the publisher has from the public index gets its URL there, which works for everybody.

Links depend only on a page and a `LinkNeeds`, so a rendered page is kept under these two. This
module must therefore read no request, setting or catalog.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote, urlsplit

from dpip.base.http.urls import is_on_web, location_of, without_credentials
from dpip.ipc.relay_protocol import FOLLOWED_FILES
from dpip.node.index.default_indexes import is_at_index
from dpip.simple.codecs import served_urls
from dpip.store.catalog.digest_paths import split_claim

if TYPE_CHECKING:
    from collections.abc import Container

    from dpip.base.pip.indexes import PublicIndex
    from dpip.base.secrets.url_secrets import IndexTokens
    from dpip.simple.model import File, Project

_PACKAGES = re.compile(r"/(packages/[0-9a-f]{2}/[0-9a-f]{2}/[0-9a-f]{60}/[^/]+)$")
"""Where the public index has its files, and many mirrors, too."""


class LinkNeeds(NamedTuple):
    """All that the links on a page depend on, besides that page."""

    location: str
    """The host and the path of the page. Empty for the JSON API: its links are absolute."""
    public: PublicIndex | None
    node: str
    """The start of links to the node's `/files/`."""
    prefix: str
    """The link to the node's `/upstream/`."""
    has_fallback: bool
    """Whether snapshots answer for the host."""
    is_for_pip_lock: bool

    is_private: bool = False
    """Whether the name has another source than upstream, and the client may know that."""
    uploads: frozenset[str] | None = None
    """The URLs of an extended project's uploads, if the client gets them."""
    tokens: IndexTokens | None = None
    """What the client must not see in a link; None if it may see all."""

    # For a client without the proxy

    is_plain_uv_install: bool = False
    builds_in_outage: bool = False
    listed_files: str | None = None
    """The `artifact-base-url` of the asked index, if the setting `public_hosts` names it."""

    # For a client behind the proxy

    has_proxy: bool = False
    followed: str = ""
    """The start of links to the files that only a followed index has."""
    is_own_command: bool = False
    writes_pylock: bool = False
    keeps_no_lock_file: bool = False
    may_write_lock: bool = False


class LinkFacts(NamedTuple):
    """What holds for the links on a page as a whole."""

    has_followed_files: bool = False
    has_other_urls: bool = False
    """The host that the client has asked has other URLs, so these are wrong for a lock file."""
    has_only_mirror_urls: bool = False
    """A plain tool gets links to a mirror, and none of them has a URL at the public index."""


class Links(NamedTuple):
    """A URL for each file on a page."""

    urls: list[str]
    facts: LinkFacts = LinkFacts()


def choose_links(needs: LinkNeeds, project: Project) -> Links | None:
    """Return the links for a page; None if the client must not get its private files. Blocks."""
    if needs.is_private:
        links = _private_links(needs, project)
    elif needs.has_fallback and not needs.has_proxy:
        links = _listed_index_links(needs, project)
    else:
        links = _public_links(needs, project)
    if links is None or needs.uploads is None:
        return links
    uploads = tuple(file for file in project.files if file.url in needs.uploads)
    if (private := _private_links(needs, replace(project, files=uploads))) is None:
        return None
    by_url = {file.url: link for file, link in zip(uploads, private.urls, strict=True)}
    pairs = zip(project.files, links.urls, strict=True)
    return links._replace(urls=[by_url.get(file.url, link) for file, link in pairs])


def _private_links(needs: LinkNeeds, project: Project) -> Links | None:
    """Return the links for a name with another source than upstream."""
    # Uploads to this node have no URL but its own, which works on no other machine.
    urls = {file.filename: without_credentials(file.url) for file in project.files}
    if needs.is_own_command or (needs.writes_pylock and all(map(is_on_web, urls.values()))):
        # The lock file gets the URLs of a route's index, or the team's.
        return Links(_links(needs, project, urls))
    if needs.is_plain_uv_install and needs.public:
        # uv accepts only links below the `artifact-base-url` that `dpip setup` has written.
        base = f"{needs.prefix}{needs.public.files}/packages"
        return Links([base + url.removeprefix("../..") for url in served_urls(project.files)])
    if needs.keeps_no_lock_file and not needs.writes_pylock:
        return Links(_links(needs, project, {}))
    if needs.has_proxy and needs.has_fallback:
        # The project names this index, and a snapshot has brought the package from there.
        filenames = {file.filename for file in project.files}
        return Links(_links(needs, project, {}, filenames), LinkFacts(has_followed_files=True))
    return None


def _public_links(needs: LinkNeeds, project: Project) -> Links:
    """Return the links for a project of upstream."""
    urls = of_upstream = {file.filename: file.url for file in project.files}
    canonical = _canonical_urls(needs, of_upstream)
    followed: set[str] = set()
    has_only_mirror_urls = False
    if not needs.has_proxy:
        others = (file for file in project.files if file.filename not in canonical)
        urls = {file.filename: _plain_tool_url(needs, file) for file in others}
        if not (canonical or (needs.is_plain_uv_install and needs.public)):
            has_only_mirror_urls = any(url.startswith("http") for url in of_upstream.values())
    elif needs.may_write_lock:
        followed = {
            file.filename
            for file in project.files
            if _is_only_followed(file) and not _has_public_url(file, canonical)
        }
    facts = LinkFacts(
        # A tool takes a yanked file only for an exact version, and then prints the reason.
        has_followed_files=bool(followed)
        and any(file.filename in followed and file.yanked is None for file in project.files),
        has_other_urls=bool(urls.keys() - canonical.keys() - followed),
        has_only_mirror_urls=has_only_mirror_urls,
    )
    return Links(_links(needs, project, _without_tokens(needs, urls | canonical), followed), facts)


def _canonical_urls(needs: LinkNeeds, urls: dict[str, str]) -> dict[str, str]:
    """Return the URLs of files by name, as far as the asked host itself has them.

    The public index has a file at the same path as most mirrors.
    """
    public = needs.public
    if public is None or not needs.location.startswith(f"{urlsplit(public.url).netloc}/"):
        return urls
    own = f"https://{public.files}/packages/"
    if all(url.startswith(own) and "?" not in url for url in urls.values()):
        return urls
    paths = ((name, _PACKAGES.search(location_of(url))) for name, url in urls.items())
    return {name: f"https://{public.files}/{path[1]}" for name, path in paths if path}


def _plain_tool_url(needs: LinkNeeds, file: File) -> str:
    """Return the URL of a file for a tool without the proxy, which may be a made-up one."""
    if needs.public is None:
        return file.url
    # As for private files: uv refuses any link that is not below this.
    base = f"https://{needs.public.files}/packages/"
    if needs.is_plain_uv_install and file.url.startswith("http"):
        return base + quote(file.filename)
    # In a closed network, even `uv sync --locked` needs a snapshot's page for each build.
    # `pip lock` would write a link to the node down. This URL at least works for all followers.
    may_make_up = needs.is_plain_uv_install or needs.builds_in_outage or needs.is_for_pip_lock
    if may_make_up and _is_only_followed(file):
        return _followed_url(base, file)
    return file.url


def _listed_index_links(needs: LinkNeeds, project: Project) -> Links:
    """Return the links of a snapshot that answers for an index in `public_hosts`."""
    urls = {}
    # uv accepts only links below the `artifact-base-url` of that index. Its commands that are
    # meant to write a lock file refuse the others, as they should.
    if needs.listed_files and (needs.is_plain_uv_install or needs.builds_in_outage):
        urls = {file.filename: _followed_url(needs.listed_files, file) for file in project.files}
    return Links(_links(needs, project, urls))


def _without_tokens(needs: LinkNeeds, urls: dict[str, str]) -> dict[str, str]:
    """Return the URLs of files that the client may see."""
    if (tokens := needs.tokens) is None or tokens.is_empty:
        return urls
    return {
        filename: url
        for filename, url in urls.items()
        if not tokens.are_in(url) or is_at_index(location_of(url), needs.public)
    }


def _links(
    needs: LinkNeeds, project: Project, urls: dict[str, str], followed: Container[str] = ()
) -> list[str]:
    """Return a link for each file. `urls` has those at their hosts, by file name.

    A file without a URL on the web gets a link to the node, unless it is `followed`.
    """
    keeps_urls, prefix = needs.has_proxy or needs.is_for_pip_lock, needs.prefix
    links = []
    for file in project.files:
        url = urls.get(file.filename, "")
        if file.filename in followed:
            links.append(needs.followed + served_urls([file])[0].removeprefix("../../files/"))
        elif not url.startswith("http"):
            links.append(needs.node + served_urls([file])[0].removeprefix("../.."))
        else:
            links.append(url if keeps_urls else prefix + location_of(url))
    return links


def _is_only_followed(file: File) -> bool:
    return file.url.startswith("ipfs://")


def _has_public_url(file: File, canonical: dict[str, str]) -> bool:
    return bool(split_claim(file.url)[1]) and is_on_web(canonical.get(file.filename, ""))


def _followed_url(base: str, file: File) -> str:
    """Return the made-up URL, below a `base`, of a file that only a followed index has."""
    return f"{base.rstrip('/')}{FOLLOWED_FILES}{file.sha256}/{quote(file.filename)}"
