"""All that features can add to a node, as plain lists. `compose.py` fills them.

A node with none of it is a cache: it relays the requests of package tools, and keeps pages and
files. To add to a node, put something into one of these lists; the core needs no change for that.
Sources of packages come earlier: they are arguments of `Index` (`index/index.py`).
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dpip.node.access.public_services import OwnerChoices
from dpip.node.interfaces.rules import ReleaseRules

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from dpip.cache.files.files import MetadataPeers
    from dpip.cache.files.sources import BlobSource
    from dpip.cache.pages.nearest import PageCopies
    from dpip.ipc.admin import AdminHandler
    from dpip.ipfs import Blockstore
    from dpip.node.access.policy import Route
    from dpip.node.access.tokens import TokenSource
    from dpip.node.index.pages import Peers, RemoteFiles
    from dpip.node.index.unlisted_files import FileNames
    from dpip.node.interfaces.explainer import Explainer
    from dpip.node.interfaces.service import Service
    from dpip.settings import Settings
    from dpip.simple.page import PageFilter

    LiveSettings = Mapping[tuple[str, ...], Callable[[Settings], None]]
    """Names of settings that need no restart, with the function that applies them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CacheExtensions:
    """What features add to the way of pages and files. `NodeCore` is built from it."""

    # Pages
    page_copies: Sequence[PageCopies] = ()
    """Who is asked for a page of upstream before upstream is."""
    page_filters: Sequence[PageFilter] = ()
    """What adds files to a page on its way out, or removes some, in this order."""

    # Files
    file_sources: Sequence[BlobSource] = ()
    """Who is asked for a file, in order, before its host is."""
    peers: Peers | None = None
    """Who may ask for a file as soon as a page lists it."""
    metadata_peers: MetadataPeers | None = None
    """Who is asked for the metadata file of a wheel if its host does not send it."""
    remote_files: Sequence[RemoteFiles] = ()
    """Who has files that can still be offered while upstream is down."""
    file_names: FileNames | None = None
    """Who is asked for the name of a locked file that its page does not list."""

    # Who may get what
    rules: ReleaseRules = field(default_factory=ReleaseRules)
    tokens: Sequence[TokenSource] = ()
    """Who is asked, in order, whether a token is valid."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerExtensions:
    """What features add to the server and its background tasks. `Node` is built from it."""

    # HTTP
    routes: Sequence[Route] = ()
    owner_choices: Callable[[], OwnerChoices] = OwnerChoices
    """Returns what the owner has done so far that opens a route to strangers."""
    remote_blocks: Sequence[Callable[[Blockstore], Blockstore]] = ()
    """What adds the IPFS blocks of another store to the node's."""
    before_packages: Sequence[Callable[[], Awaitable[None]]] = ()
    """What is awaited before any page or file is served, and may refuse that."""

    # The admin API
    admin_handlers: Sequence[AdminHandler] = ()
    live_settings: LiveSettings = field(default_factory=dict)
    explainers: Sequence[Explainer] = ()
    """Who may know why a command has failed."""

    # Background tasks
    services: Sequence[Service] = ()
    """They start in this order, and close in the reverse one."""
