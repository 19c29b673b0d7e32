"""The extension points of a node: all that a feature can add to it.

Without features, a node only answers the requests of pip and uv from their index, and keeps the
project pages and files. Features such as teams, peers and blocks add behaviour by putting objects
into the two dataclasses here. `compose.py` fills them in, so the core never imports a feature.

Sources of packages are not listed here, because they are needed earlier: they are arguments of
`Index` (`index/index.py`). *Upstream* is the index that the node caches, usually PyPI. *Peers* are
other nodes that share their downloads with this one.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from dpip.node.access.public_services import OwnerChoices
from dpip.node.interfaces.rules import ReleaseRules

if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Mapping, Sequence

    from dpip.base.handlers.responses import Handler
    from dpip.cache.files.metadata_files import MetadataPeers
    from dpip.cache.files.sources import BlobSource
    from dpip.cache.pages.nearest import PageCopies
    from dpip.cache.protocols import FileCopies
    from dpip.ipc.admin import AdminHandler
    from dpip.ipc.owner import Owner
    from dpip.ipfs import Blockstore
    from dpip.node.access.policy import Route
    from dpip.node.access.tokens import TokenSource
    from dpip.node.index.pages import Peers, RemoteFiles
    from dpip.node.index.unlisted_files import FileNames
    from dpip.node.interfaces.explainer import Explainer
    from dpip.node.interfaces.service import Service
    from dpip.settings import Settings
    from dpip.simple.page import PageFilter, PageResponse

    LiveSettings = Mapping[tuple[str, ...], Callable[[Settings], None]]
    """Maps the names of settings that need no restart to the function that applies them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class CacheExtensions:
    """What features add to the handling of pages and files. `NodeCore` is built from it."""

    # Pages
    page_copies: Sequence[PageCopies] = ()
    """Other caches of upstream's pages, such as a team server. They are asked before upstream."""
    page_in_outage: Callable[[str], Awaitable[PageResponse | None]] | None = None
    """Returns a project's page from elsewhere, such as a team's bucket, if upstream has failed."""
    page_filters: Sequence[PageFilter] = ()
    """Filters that add files to a page or remove some before it is served. They run in order."""

    # Files
    file_sources: Sequence[BlobSource] = ()
    """Sources that are asked for a file by its hash, in order, before it is fetched by its URL."""
    file_copies: FileCopies | None = None
    """A cache that is asked before upstream for metadata files, and for byte ranges of files."""
    peers: Peers | None = None
    """Reports whether the node has peers, or expects to find some soon."""
    metadata_peers: MetadataPeers | None = None
    """Peers that are asked for a wheel's metadata file (PEP 658) if its host does not send it."""
    remote_files: Sequence[RemoteFiles] = ()
    """Other holders of upstream's files, such as peers. While upstream is down, a page still lists
    the files that one of them has.
    """
    file_names: FileNames | None = None
    """Finds the file name for a hash in a lock file, if the project's page does not list it."""

    # Access
    rules: ReleaseRules = field(default_factory=ReleaseRules)
    """Decides which releases are refused, such as blocked ones. The default allows all."""
    tokens: Sequence[TokenSource] = ()
    """The issuers of access tokens. They are asked in order whether a client's token is valid."""
    owner: Owner | None = None
    """Makes and checks the owner's credentials. By default, they are valid on this node only."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerExtensions:
    """What features add to the server and its background tasks. `Node` is built from it."""

    # HTTP
    routes: Sequence[Route] = ()
    middleware: Sequence[Callable[[Handler], Handler]] = ()
    """Wrappers around every handler. They run before the credentials of a request are checked."""
    owner_choices: Callable[[], OwnerChoices] = OwnerChoices
    """Reports what the owner has set up, such as peers or a published index. That decides which
    routes anonymous clients may use (`access/public_services.py`).
    """
    blockstore_wrappers: Sequence[Callable[[Blockstore], Blockstore]] = ()
    """Wrappers that make the store of IPFS blocks fall back to another one, such as Kubo's. They
    apply only to *readers*, the clients that may see private packages.
    """
    before_packages: Sequence[Callable[[], Awaitable[None]]] = ()
    """Checks that are awaited before any page or file is served. They refuse by raising."""

    # The admin API, by which dpip's commands control the node
    admin_handlers: Sequence[AdminHandler] = ()
    live_settings: LiveSettings = field(default_factory=dict)
    explainers: Sequence[Explainer] = ()
    """Objects that can tell why a command has failed, for example because a release is blocked."""

    # Background tasks
    services: Sequence[Service] = ()
    """The services start in this order, and close in the reverse order."""
