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
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote

import msgspec

from dpip.base.handlers.requests import base_path, header
from dpip.base.http.own_urls import INDEX_FOR_LOCKS
from dpip.base.http.urls import is_on_web, location_of, without_credentials
from dpip.base.secrets.url_secrets import may_hold_token
from dpip.ipc.relay_protocol import FOLLOWED_FILES, RELAY, RelayContext
from dpip.node.relay.errors import NoPublicUrls, NotOnThisIndex, PrivateIndexNotNamed
from dpip.simple.codecs import served_urls
from dpip.simple.page import LOCKED_FILES, LockedFiles
from dpip.simple.routing import uploads_of
from dpip.simple.server import agent_of
from dpip.store.catalog.digest_paths import split_claim

if TYPE_CHECKING:
    from collections.abc import Container, Iterable

    from starlette.requests import Request

    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import FallbackFiles
    from dpip.simple.model import File, Project
    from dpip.store.catalog.catalog import Catalog
    from dpip.tools import UserAgent

PREFIX = "/upstream/"


@dataclass(frozen=True)
class HostRequest:
    """A request below `/upstream/` that the node's own index answers."""

    http: Request
    location: str
    """The host and the path of a page or a file. Empty for the JSON API: its links are absolute."""
    is_owner: bool
    is_reader: bool
    fallback: FallbackFiles | None = None
    """The only files that the host has, if snapshots answer for it."""

    @cached_property
    def context(self) -> RelayContext | None:
        """What the proxy says about the request; None if no proxy has sent it."""
        try:
            return msgspec.json.decode(header(self.http, RELAY.encode()) or "", type=RelayContext)
        except msgspec.DecodeError:
            return None

    @property
    def started(self) -> float | None:
        """When the install began that the request belongs to, if it is a single one."""
        return self.context.started if self.context else None

    @property
    def locked(self) -> LockedFiles:
        """The hashes that a command of the owner allows for the requested page or file."""
        return self.http.get(LOCKED_FILES) or LockedFiles()

    @property
    def may_ask_host(self) -> bool:
        """Whether a proxy has sent the request, and can ask the host itself."""
        return self.context is not None and self.fallback is None

    @property
    def agent(self) -> UserAgent:
        """What is known about the client."""
        return agent_of(self.http)

    @property
    def is_for_pip_lock(self) -> bool:
        """Whether this is the index that `dpip setup` gives to `pip lock`."""
        return f"{PREFIX}{self.location}".startswith(INDEX_FOR_LOCKS)

    @property
    def is_own_command(self) -> bool:
        """Whether one of dpip's own commands asks. Only the owner is believed about that."""
        return self.context is not None and self.context.is_own_command and self.is_owner

    @property
    def is_uv_install(self) -> bool:
        """Whether uv asks, and will write no URLs. For a proxy index, those would be public."""
        return self.agent.uses_proxy_indexes and self.agent.only_installs

    @property
    def is_plain_uv_install(self) -> bool:
        """Whether uv asks without the proxy, and will write no URLs."""
        return self.context is None and self.is_uv_install

    @property
    def takes_uploads(self) -> bool:
        """Whether the client gets the uploads of extended projects in the place of a host."""
        if not (self.is_reader and self.location):
            return False
        is_install_by_proxy = self.context is not None and self.agent.only_installs
        return self.is_own_command or self.is_plain_uv_install or is_install_by_proxy


class Links(NamedTuple):
    """A URL for each file on a page."""

    urls: list[str]
    has_followed_files: bool = False
    are_wrong_for_lock: bool = False
    """The client may write a lock file, and the host that it has asked has other URLs."""


class HostLinks:
    """Chooses links. Its methods block."""

    def __init__(self, defaults: DefaultIndexes, catalog: Catalog) -> None:
        self._defaults = defaults
        self._catalog = catalog

    def of_private(self, request: HostRequest, project: Project) -> Links:
        """Return the links for a name with another source than upstream. Raises NotOnThisIndex."""
        # Uploads to this node have no URL but its own, which works on no other machine.
        urls = {file.filename: without_credentials(file.url) for file in project.files}
        writes_pylock = request.context is not None and request.context.writes_pylock
        if request.is_own_command or (writes_pylock and all(map(is_on_web, urls.values()))):
            # The lock file gets the URLs of a route's index, or the team's.
            return Links(_links(request, project, urls))
        if request.is_plain_uv_install and (public := self._defaults.public):
            # uv accepts only links below the `artifact-base-url` that `dpip setup` has written.
            base = f"{_prefix(request)}{public.files}/packages"
            return Links([base + url.removeprefix("../..") for url in served_urls(project.files)])
        if request.context is not None and request.agent.keeps_no_lock_file and not writes_pylock:
            return Links(_links(request, project, {}))
        if request.context is not None and request.fallback is not None:
            # The project names this index, and a snapshot has brought the package from there.
            filenames = {file.filename for file in project.files}
            return Links(_links(request, project, {}, filenames), has_followed_files=True)
        raise self._refusal(request, project.name)

    def _refusal(self, request: HostRequest, name: str) -> NotOnThisIndex:
        """Return the error for a private name, with how the client can name its index."""
        message = f"{name!r} is private: a lock file must not name this index for it"
        of_team = self._defaults.team_index_of(name)
        if advice := request.agent.private_index_advice:
            index = of_team or f"{request.http.base_url}private/"
            prefix = "" if request.context is None else "dpip run -- "
            hint = f"name its own with {advice.format(index=index, name=name, prefix=prefix)}"
            if request.context is None:
                # No command of dpip explains this afterwards, and uv shows only the message.
                return PrivateIndexNotNamed(f"{message}; {hint}")
        elif of_team:
            hint = f"name the team's index in the project: {of_team}"
        else:
            hint = "name the node as an index, see docs/manual/private-packages.md"
        return NotOnThisIndex(message, hint=hint)

    def with_uploads(self, request: HostRequest, project: Project, links: Links) -> Links:
        """Return the links `of_public` for an extended project, with private ones for uploads."""
        uploaded = set(self._catalog.file_urls(uploads_of(project.name)).values())
        uploads = tuple(file for file in project.files if file.url in uploaded)
        private = self.of_private(request, replace(project, files=uploads)).urls
        by_url = {file.url: link for file, link in zip(uploads, private, strict=True)}
        pairs = zip(project.files, links.urls, strict=True)
        return links._replace(urls=[by_url.get(file.url, link) for file, link in pairs])

    def of_public(self, request: HostRequest, project: Project, *, is_outage: bool) -> Links:
        """Return the links for a project of upstream. Raises NoPublicUrls."""
        if request.context is None and request.fallback is not None:
            return self._for_listed_index(request, project)
        of_upstream = {file.filename: file.url for file in project.files}
        # These are the URLs that the host itself has, where upstream is a mirror of it.
        canonical = self._defaults.canonical(request.location, of_upstream)
        followed: set[str] = set()
        if request.context is None:
            if request.agent.needs_files and not (canonical or self._may_make_up_urls(request)):
                _refuse_other_paths(project.name, of_upstream.values())
            urls = {
                x.filename: self._for_plain_tool(request, x, is_outage=is_outage)
                for x in project.files
            }
        else:
            urls = of_upstream
            if request.started is None and not request.is_uv_install:  # It may write a lock file.
                followed = {
                    file.filename
                    for file in project.files
                    if _is_only_followed(file) and not _has_public_url(file, canonical)
                }
        visible = self._without_tokens(request, project.name, urls | canonical)
        may_get_any_source = request.is_own_command or request.agent.keeps_no_lock_file
        has_other_urls = bool(urls.keys() - canonical.keys() - followed)
        return Links(
            _links(request, project, visible, followed),
            # A tool takes a yanked file only for an exact version, and then prints the reason.
            has_followed_files=any(
                file.filename in followed and file.yanked is None for file in project.files
            ),
            are_wrong_for_lock=has_other_urls and not may_get_any_source,
        )

    def _may_make_up_urls(self, request: HostRequest) -> bool:
        return request.is_plain_uv_install and self._defaults.public is not None

    def _for_plain_tool(self, request: HostRequest, file: File, *, is_outage: bool) -> str:
        """Return the URL of a file for a tool without the proxy, which may be a made-up one."""
        if (public := self._defaults.public) is None:
            return file.url
        # As for private files: uv refuses any link that is not below this.
        base = f"https://{public.files}/packages/"
        if file.url.startswith("http") and request.is_plain_uv_install:
            return base + quote(file.filename)
        # In a closed network, even `uv sync --locked` needs a snapshot's page for each build.
        may_build = is_outage and request.agent.builds
        # `pip lock` would write a link to the node down. This URL at least works for all followers.
        may_make_up = request.is_plain_uv_install or may_build or request.is_for_pip_lock
        if _is_only_followed(file) and may_make_up:
            return _followed_url(base, file)
        return file.url

    def _for_listed_index(self, request: HostRequest, project: Project) -> Links:
        """Return the links of a snapshot that answers for an index in `public_hosts`."""
        urls = {}
        # uv accepts only links below the `artifact-base-url` of that index. Its commands that are
        # meant to write a lock file refuse the others, as they should.
        if request.is_plain_uv_install or request.agent.builds:
            root = request.http["path"].removeprefix(PREFIX).removesuffix(f"{project.name}/")
            for index, base in self._defaults.public_hosts.indexes.items():
                if location_of(index) == root:
                    urls = {file.filename: _followed_url(base, file) for file in project.files}
        return Links(_links(request, project, urls))

    def _without_tokens(
        self, request: HostRequest, name: str, urls: dict[str, str]
    ) -> dict[str, str]:
        """Return the URLs of files that a request may see."""
        # Plain `pip lock` writes the URLs of files, and never has the owner's token.
        may_see_all = (request.is_reader and request.is_for_pip_lock) or request.is_owner
        if may_see_all or (record := self._catalog.page_record(name)) is None:
            return urls
        index = record.origin or self._defaults.roots[0]
        return {
            filename: url
            for filename, url in urls.items()
            if not may_hold_token(url, index) or self._defaults.is_at_public_index(location_of(url))
        }


def _links(
    request: HostRequest, project: Project, urls: dict[str, str], followed: Container[str] = ()
) -> list[str]:
    """Return a link for each file. `urls` has those at their hosts, by file name.

    A file without a URL on the web gets a link to the node, unless it is `followed`.
    """
    if request.context is not None:
        node = f"http://{header(request.http, b'host')}"
        # The host that the tool has asked: the relay may have upstream's page answer for it.
        host = request.http["raw_path"].decode("latin-1").removeprefix(PREFIX).partition("/")[0]
        of_followed = f"{request.context.scheme}://{host}{FOLLOWED_FILES}"
    else:
        node, of_followed = base_path(request.http) if request.location else "", ""
    keeps_urls, prefix = request.context is not None or request.is_for_pip_lock, _prefix(request)

    links = []
    for file, served in zip(project.files, served_urls(project.files), strict=True):
        url = urls.get(file.filename, "")
        if file.filename in followed:
            links.append(of_followed + served.removeprefix("../../files/"))
        elif not url.startswith("http"):
            links.append(node + served.removeprefix("../.."))
        elif keeps_urls:
            links.append(url)
        else:
            links.append(prefix + location_of(url))
    return links


def _is_only_followed(file: File) -> bool:
    return file.url.startswith("ipfs://")


def _has_public_url(file: File, canonical: dict[str, str]) -> bool:
    return bool(split_claim(file.url)[1]) and is_on_web(canonical.get(file.filename, ""))


def _followed_url(base: str, file: File) -> str:
    """Return the made-up URL, below a `base`, of a file that only a followed index has."""
    return f"{base.rstrip('/')}{FOLLOWED_FILES}{file.sha256}/{quote(file.filename)}"


def _prefix(request: HostRequest) -> str:
    """Return PREFIX for links. On pages it is relative, since a reverse proxy may add a path."""
    if not request.location:
        return PREFIX
    return relative_prefix(request.http)


def relative_prefix(http: Request) -> str:
    """Return the relative link to PREFIX from the path of a request below it."""
    path: bytes = http["raw_path"]
    return "../" * (path.count(b"/") - PREFIX.count("/"))


def _refuse_other_paths(name: str, urls: Iterable[str]) -> None:
    """Raise NoPublicUrls for links to a mirror, which uv would refuse without saying why.

    They cannot be replaced as for installs: uv would write URLs that do not exist into its lock.
    """
    if any(url.startswith("http") for url in urls):
        # uv shows only the message.
        raise NoPublicUrls(
            f"dpip cannot give uv the public URLs of {name}, because the node's upstream has other"
            f" paths; {NoPublicUrls.default_hint}"
        )
