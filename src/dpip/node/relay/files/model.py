"""What `decision.decide` takes and returns. Pure."""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dpip.store.catalog.file_records import OWN_INDEX

if TYPE_CHECKING:
    from dpip.base.errors import DpipError
    from dpip.node.relay.files.file_claims import ClaimDecision
    from dpip.store.catalog.file_records import FileRecord


class RequestKind(enum.Enum):
    """How a request has come in."""

    INDEX = "a tool behind the proxy has the URL from an index or from a lock file"
    DIRECT_URL = "a tool behind the proxy has it as a requirement, or from `--find-links`"
    PYPI = "anybody asks the node in the place of PyPI, as uv does after `dpip setup`"
    LISTED_HOST = "anybody asks the node in the place of a host in `public_hosts`"
    MEMBER = "anybody does so with `?sha256=`, as the node of a team's member does"

    @property
    def has_proxy(self) -> bool:
        """Whether the caller is a command of the owner, which can also ask the host itself."""
        return self in {RequestKind.INDEX, RequestKind.DIRECT_URL}


@dataclass(frozen=True, slots=True, kw_only=True)
class FileQuery:
    """A request for a file, with what the node's settings say about its host and its project."""

    kind: RequestKind
    url: str
    """As the caller has quoted it."""
    filename: str
    """The decoded name of the archive, also if its metadata file is requested."""
    project: str
    """Normalized. Empty for a direct URL such as `…/archive/main.zip`."""
    is_metadata: bool = False
    sha256: str = ""
    """The hash that the caller expects, as from its lock file. It may be wrong."""
    only_stored: bool = False
    """Whether the caller forbids downloads, as `dpip resolve --offline` does."""

    # The caller
    is_stranger: bool = False
    """Whether it is not a reader, and so may not see private packages."""
    has_credentials: bool = False
    """Whether it sends a password, a client certificate or the cookie of a session."""
    has_nodes_credentials: bool = False
    """Whether its credentials are the same that the node itself sends to upstream."""
    verify_tls: bool = True
    indexes: tuple[str, ...] = ()
    """The extra indexes that the command uses on this host."""
    has_explicit_index: bool = False
    """Whether the user has tied certain packages to one of `indexes`, as with uv's `explicit`."""
    is_nearer_to_extra_index: bool = False
    """Whether the URL shares more folders with one of `indexes` than with upstream or PyPI."""
    is_requirement: bool = False
    """Whether the command names this very URL, as in `lamp @ URL`."""
    has_read_page: bool = False
    """Whether the command has requested the project's page, unlike an install from a lock file."""
    is_own_command: bool = False
    """Whether it is `dpip resolve`, `pack` or `prefetch`."""
    locks_all_files: bool = False
    """Whether it may write a lock file. In an outage, its pages offer all metadata files."""

    # The URL
    is_public_url: bool = False
    """Whether the setting `public_hosts` covers it. By default, that includes PyPI."""
    is_at_pypi: bool = False
    is_at_default_host: bool = False
    """Whether upstream or PyPI has its files on this host."""
    is_replaced: bool = False
    """Whether the user has put a mirror, a followed index or a snapshot in that index's place."""
    is_synthetic_url: bool = False
    """Whether the node has made the URL up, for a file that only a followed index has."""
    digest_key: str = ""
    """The key of its `DigestPath`, if it is the URL of an archive on PyPI."""

    # The project
    is_private: bool = False
    """Whether the name has another source than upstream: uploads, the team, or a route."""
    route: str | None = None
    """The URL of the index to which it is routed."""
    has_quarantine: bool = False
    rules_need_page: bool = False
    """Whether its files can be judged only with their page, as under a cooldown."""
    has_nodes_page: bool = False
    """Whether tools get the node's page in place of upstream's. That offers all metadata files."""

    # The node
    is_offline: bool = False
    is_restricted: bool = False
    """Whether upstream's files are for readers only, because upstream needs credentials."""
    pypi_index: str | None = None
    """The URL of PyPI's index, as pip knows it."""
    has_pypi_upstream: bool = False
    """Whether upstream is PyPI itself, and not a mirror or a company's index."""
    has_bucket: bool = False
    """Whether the node shares an object store with other nodes."""
    has_snapshots: bool = False


class Lookup(enum.Enum):
    """What has to be found out before there can be a plan. Each sets fields of `FileState`."""

    QUARANTINE = "fetch the project's page, which may end its quarantine"
    BLOCK = "check the file's name and URL against the rules"
    NAME = "ask whether a closed index has the project, and whether upstream lists the URL"
    HASH_AND_DIGEST = "compare the caller's hash with the digest in the URL"
    COPY_BY_DIGEST = "look for a stored file with the digest in the URL"
    STORED_PAGE = "look for the file on the stored pages"
    PAGE = "look for the file on the stored pages, and else on new ones"
    DELETION = "note that the page which should list the file does not"
    LAST_DOWNLOAD = "find what the URL has sent last, and whether that can be used"


@dataclass(frozen=True, slots=True, kw_only=True)
class Listing:
    """The entry of a page for the requested URL."""

    file: FileRecord
    trust: ClaimDecision
    """Whether a stored file with its hash may be sent for this URL."""
    file_as_listed: FileRecord | None = None
    """For a revalidation: `file` without the hash of its last download, which may be outdated."""
    has_stored_metadata: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class LastDownload:
    """The stored archive that a URL has sent last."""

    sha256: str
    is_unconfirmed: bool = False
    """Whether the host could not be asked about it."""
    is_deleted: bool = False
    """Whether the host has deleted it, and the owner has chosen to keep it."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FileState:
    """What is known about a requested file, after the lookups that are `done`."""

    done: frozenset[Lookup] = frozenset()
    is_host_down: bool = False
    """Whether the host has failed a moment ago, or must not be asked."""
    is_stored: bool = False
    """Whether the store has a file with the caller's hash."""
    is_new_url: bool = False
    """Whether the command requires a URL with a hash that this URL is not known to have."""
    is_stored_file_private: bool = False
    """Whether the store may have the file, and not for everybody."""
    refusal: DpipError | None = None
    """Set if the file is blocked, or if its host has deleted it and it is not pinned."""
    host_error: str = ""
    """Set if the host has refused to say whether the file has changed."""
    is_closed: bool = False
    """Whether a closed index has the project, so that no other index may be asked for it."""
    closed_index_error: DpipError | None = None
    """Set if a closed index could not be asked about that."""
    is_on_upstreams_page: bool = False
    is_hash_refuted: bool = False
    """Whether the digest in a URL of PyPI proves that the caller's hash is wrong."""
    stored_sha256: str = ""
    """The SHA-256 of the stored file that has the digest in the URL; empty if there is none."""
    is_on_stored_page: bool = False
    listing: Listing | None = None
    deleted: FileRecord | None = None
    """The record of a file that its index once listed."""
    last_download: LastDownload | None = None


class HashSource(enum.Enum):
    """Who says which bytes a URL has."""

    CALLER = "the client gives its hash"
    URL = "its URL has a digest"
    PAGE = "a page lists it"
    LAST_DOWNLOAD = "its URL has sent it before"
    NOBODY = "its hash is unknown"


class Audience(enum.StrEnum):
    """Who may have a file once it is downloaded. One that is stored already keeps its audience."""

    EVERYBODY = "everybody"
    READERS = "readers"
    OWNER = "the owner"


class SourceKind(enum.StrEnum):
    """Where a file can come from."""

    STORE = "store"
    PEERS = "peers"
    """Other nodes, by the hash: a shared bucket, peers, then the team server."""
    HOST = "host"
    """The node downloads it from the URL."""
    STALE_COPY = "stale copy"
    """The store after all, if the host has failed."""
    PAGE = "page"
    """A new plan, by the SHA-256 on the project's page in place of the digest in the URL."""
    OWN_INDEX = "own index"
    """The file of that name in the one source of its project, as `/files/` has it."""
    SNAPSHOT = "snapshot"
    """The file of that name in a snapshot, if the host is down."""
    TOOL = "tool"
    """The proxy asks the host itself, so that the tool sees the real response."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Download:
    """A file that the cache is to get, from the first of its `sources` that has it."""

    file: FileRecord
    """Its `key` is the hash. Its `index_url` determines who may read the stored file."""
    hash_source: HashSource
    audience: Audience
    """For the log. Changing it changes no access: that follows from `file`."""
    sources: tuple[SourceKind, ...]
    """Some of STORE, PEERS and HOST, in this order."""
    index_url: str
    """The index of the catalog under which the wheel's metadata file is looked up and stored."""
    rules_of: str = OWN_INDEX
    """The index of the catalog whose rules are checked before and while the file is sent."""
    as_node: bool = False
    """Whether the host gets the node's credentials, and not the caller's."""
    relays_metadata: bool = False
    """Whether a metadata file is the host's, and not read from the wheel."""
    may_store_later: bool = False
    """Whether the response may end before the file is stored, which makes an install faster."""


@dataclass(frozen=True, slots=True, kw_only=True)
class FilePlan:
    """How a request is answered: by the first of the `steps` that has the file."""

    steps: tuple[Download | SourceKind, ...]
    reason: str
    error: DpipError | None = None
    """What the caller gets if no step has the file, unless a step has failed with another error."""
    fetches_page_later: bool = False
    """Whether the project's page is fetched in the background; see `late_pages.py`."""

    @property
    def download(self) -> Download | None:
        """The step that has the hash and the audience of the file."""
        return next((step for step in self.steps if isinstance(step, Download)), None)

    @property
    def sources(self) -> list[SourceKind]:
        """All sources, in the order in which they are asked."""
        sources: list[SourceKind] = []
        for step in self.steps:
            sources += step.sources if isinstance(step, Download) else [step]
        return sources

    def __str__(self) -> str:
        """Return the plan as the log shows it."""
        audience = f"for {self.download.audience}; " if self.download else ""
        return f"{self.reason} ({audience}sources: {', '.join(self.sources) or 'none'})"
