"""A request below `/upstream/` that the node's own index answers, and what its client needs."""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import TYPE_CHECKING

import msgspec

from dpip.base.handlers.requests import base_path, header
from dpip.base.http.own_urls import INDEX_FOR_LOCKS
from dpip.base.http.urls import location_of
from dpip.ipc.relay_protocol import FOLLOWED_FILES, RELAY, RelayContext
from dpip.node.relay.errors import NotOnThisIndex, PrivateIndexNotNamed
from dpip.node.relay.host_links import LinkNeeds
from dpip.simple.page import LOCKED_FILES, LockedFiles
from dpip.simple.server import agent_of

if TYPE_CHECKING:
    from starlette.requests import Request

    from dpip.node.index.default_indexes import DefaultIndexes
    from dpip.node.index.index import FallbackFiles
    from dpip.simple.page import Page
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

    @property
    def may_see_tokens(self) -> bool:
        """Whether the client may get links that repeat a token from the URL of their index."""
        # Plain `pip lock` writes the URLs of files, and never has the owner's token.
        return self.is_owner or (self.is_reader and self.is_for_pip_lock)

    def link_needs(self, page: Page, defaults: DefaultIndexes) -> LinkNeeds:
        """Return what the client needs of the links on a public project's page."""
        http, context = self.http, self.context
        needs = LinkNeeds(
            location=self.location,
            public=defaults.public,
            node=base_path(http) if self.location else "",
            # On pages it is relative, since a reverse proxy may add a path.
            prefix=relative_prefix(http) if self.location else PREFIX,
            has_fallback=self.fallback is not None,
            is_for_pip_lock=self.is_for_pip_lock,
        )
        if context is None:
            return needs._replace(
                is_plain_uv_install=self.is_uv_install,
                builds_in_outage=self.agent.builds and (page.is_outage or needs.has_fallback),
                listed_files=self._listed_files(page.name, defaults),
            )
        # The host that the tool has asked: the relay may have upstream's page answer for it.
        host = http["raw_path"].decode("latin-1").removeprefix(PREFIX).partition("/")[0]
        return needs._replace(
            has_proxy=True,
            node=f"http://{header(http, b'host')}",
            followed=f"{context.scheme}://{host}{FOLLOWED_FILES}",
            is_own_command=self.is_own_command,
            writes_pylock=context.writes_pylock,
            keeps_no_lock_file=self.agent.keeps_no_lock_file,
            may_write_lock=context.started is None and not self.is_uv_install,
        )

    def _listed_files(self, name: str, defaults: DefaultIndexes) -> str | None:
        """Return where the asked index has its files, if the setting `public_hosts` names it."""
        root = self.http["path"].removeprefix(PREFIX).removesuffix(f"{name}/")
        bases = {location_of(url): base for url, base in defaults.public_hosts.indexes.items()}
        return bases.get(root)

    def private_name_error(self, name: str, defaults: DefaultIndexes) -> NotOnThisIndex:
        """Return the error for a private name, with how the client can name its index."""
        message = f"{name!r} is private: a lock file must not name this index for it"
        of_team = defaults.team_index_of(name)
        if advice := self.agent.private_index_advice:
            index = of_team or f"{self.http.base_url}private/"
            prefix = "" if self.context is None else "dpip run -- "
            hint = f"name its own with {advice.format(index=index, name=name, prefix=prefix)}"
            if self.context is None:
                # No command of dpip explains this afterwards, and uv shows only the message.
                return PrivateIndexNotNamed(f"{message}; {hint}")
        elif of_team:
            hint = f"name the team's index in the project: {of_team}"
        else:
            hint = "name the node as an index, see docs/manual/private-packages.md"
        return NotOnThisIndex(message, hint=hint)


def relative_prefix(http: Request) -> str:
    """Return the relative link to PREFIX from the path of a request below it."""
    path: bytes = http["raw_path"]
    return "../" * (path.count(b"/") - PREFIX.count("/"))
