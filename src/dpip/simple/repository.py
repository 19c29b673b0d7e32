"""Interfaces between the index server and its data sources, and their errors.

The server uses only these interfaces, and the `PageSource` of `page.py`.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from dpip.base.errors import DpipError
from dpip.base.http.errors import HostPaused

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable

    from dpip.archives import StoredArchive


class ProjectNotFound(DpipError):
    """No index has a project with this name."""

    slug = "project-not-found"
    http_status = 404
    side = "theirs"
    is_hidden = False
    """Whether the index denies having a project that it has shown to a login."""


class ProjectExcluded(ProjectNotFound):
    """The rules of a mirror exclude the project, whether or not its index has it."""


class ProjectDenied(ProjectExcluded):
    """The mirror's key `deny` names the project, so no snapshot or followed index may offer it."""


class CredentialsRequired(DpipError):
    """The node gives these packages only to readers, and the request has no token (HTTP 401)."""

    slug = "login-required"  # Scripts rely on this name.
    http_status = 401
    default_hint = (
        "authenticate as `__token__` with a token of that node, or have its owner set"
        " share_upstream and public_services"
    )


class InvalidCredentials(CredentialsRequired):
    """The request has credentials that the node does not accept (HTTP 401)."""

    slug = "invalid-login"  # Scripts rely on this name.
    default_hint = (
        "authenticate as `__token__` with a token of that node, or send no credentials; they may"
        " also come from .netrc or from a reverse proxy"
    )


class FileNotFound(DpipError):
    """The project has no such file."""

    slug = "file-not-found"
    http_status = 404
    side = "theirs"


class FileNotListed(FileNotFound):
    """The project has no such file on the stored page."""


class UploadLost(DpipError):
    """An uploaded file is missing or damaged, and the node has no other copy (HTTP 404)."""

    slug = "upload-lost"
    # Tools would retry a 5xx, and then hide its reason.
    http_status = 404


class FileUnreadable(DpipError):
    """A stored file cannot be sent at the moment, for example because too many files are open."""

    slug = "file-unreadable"
    default_hint = "try again; if that does not help, check the system log for disk errors"


CERTIFICATE_HINT = (
    "if its certificate is for another name, ask its owner for the server's current address;"
    " if its certificate has expired, check your clock, and else ask its owner to renew it; if your"
    " company has issued it, set SSL_CERT_FILE to the company's certificates, and run"
    " `dpip node restart`"
)
"""For a host whose certificate is refused. To check the network would not help."""
CLOCK_HINT = "this machine's clock is probably behind: check its date and time"
"""For a certificate that is not yet valid."""


class UpstreamUnavailable(DpipError):
    """The upstream index is not reachable or reports an error, and nothing is stored."""

    slug = "upstream-unavailable"
    http_status = 504
    side = "theirs"
    default_hint = "check the network and run `dpip doctor`; stored packages can still be installed"
    has_general_hint = True
    project = ""
    """The normalized name of the project whose page or file was asked for, if that is known."""
    cause = ""
    """What went wrong, without the URL, such as "did not answer in time". Empty if it is not known
    apart from the message. For callers that name the server in their own words."""
    is_untrusted = False
    """Whether the cause is that the host's certificate was refused."""
    is_host_failure = True
    """False if it concerns one project or file only, so that the host does not count as failing."""
    is_of_team_server = False
    """Whether the message says that this node's team server is down, or refuses it."""


class NoResponse(UpstreamUnavailable):
    """The upstream index does not respond at all."""

    default_hint = (
        "stored packages can still be installed; check the network, and run `dpip node restart` if"
        " your proxy or certificates have changed"
    )


class HostBusy(UpstreamUnavailable):
    """The index has asked for a pause, with 429 or 503. It ends in `retry_after` seconds."""

    slug = HostPaused.slug
    default_hint = HostPaused.default_hint
    has_general_hint = False
    host = ""


class AccessDenied(UpstreamUnavailable):
    """The index requires credentials, or does not accept ours."""

    is_hidden = False
    """Whether the index denies having a project that it has shown to a login."""

    @property
    def status(self) -> int:
        """The HTTP status with which it has said so."""
        return int(self.context["status"])


class NodeRefused(UpstreamUnavailable):
    """The source does not accept this node, whatever a client sends. Retries do not help."""

    # Not 403: for a page, uv would hide the reason and tell the user to check their credentials.
    http_status = 424


class NotStored(UpstreamUnavailable):
    """The file is not stored, and the node is offline or upstream does not respond."""

    slug = "not-stored"
    # uv and poetry would retry any 5xx for many seconds.
    http_status = 404
    default_hint = "start the node without --offline and try again"
    has_general_hint = False


class UpstreamInvalid(DpipError):
    """The upstream index sent a malformed, truncated or too large response, or a wrong file."""

    slug = "upstream-invalid"
    http_status = 502
    side = "theirs"


class ForbiddenAddress(UpstreamInvalid):
    """A public index refers to a private network address."""

    slug = "forbidden-address"
    http_status = 403
    default_hint = (
        "nodes follow such URLs only from private indexes, because other clients may use the node"
    )


def status_of(error: DpipError) -> int:
    """Return the HTTP status for an error.

    Without a status of its own, it gets 502 if another server is at fault, and else 500.
    """
    # pip, uv and poetry retry after a 503.
    if isinstance(error, UpstreamUnavailable) and error.retry_after is not None:
        return 503
    # A 401 would make the client send its own credentials, but it is the node's that were refused.
    if isinstance(error, AccessDenied) and error.status == 403:
        return 403
    if error.http_status is not None:
        return error.http_status
    return 502 if error.side == "theirs" else 500


@dataclass(frozen=True, slots=True)
class WholeFile:
    """A complete, verified file.

    `edition` is above 0 if clients may have a wrong partial download of the file, which they must
    not resume.
    """

    archive: StoredArchive
    """Where the store has its bytes."""
    edition: int = 0

    @property
    def sha256(self) -> str:
        """The file's hash."""
        return self.archive.sha256


@dataclass(frozen=True, slots=True)
class ArrivingFile:
    """A file that is being downloaded.

    `chunks` yields the data in order. It ends normally only if the file is complete and its hash is
    right; otherwise it raises UpstreamInvalid, and the server aborts the response. `size` is None
    if unknown. `edition` is that of WholeFile. If `resumable` is False, ranges are not supported,
    because each request is a separate transfer.
    """

    chunks: AsyncIterator[bytes]
    size: int | None
    sha256: str
    """The hash that the file is expected to have, in hexadecimal."""
    edition: int = 0
    resumable: bool = True


@dataclass(frozen=True, slots=True)
class UnstoredFile:
    """A file that is neither stored nor being downloaded, as its host describes it.

    `read(offset, count)` returns some of its bytes, which no hash has verified. It is None if the
    host does not support ranges.
    """

    size: int
    """The size of the whole file in bytes."""
    read: Callable[[int, int], Awaitable[bytes]] | None


@dataclass(frozen=True, slots=True)
class WheelMetadata:
    """The METADATA file of a wheel (PEP 658)."""

    body: bytes
    """The content of the file."""
    is_verified: bool
    """Whether it is from the wheel itself, or has the hash on its page, so clients may keep it."""


class FileSource(Protocol):
    """Source of distribution files, by SHA-256."""

    def whole(self, sha256: str, filename: str) -> WholeFile | None:
        """Return the file if it is stored. Does not block for long, never raises.

        Here and in the other methods, `sha256` is the key of the file in the node's URLs
        (`file_key`), usually its SHA-256 in hexadecimal.
        """
        ...

    async def open(
        self, sha256: str, filename: str, *, needs_hash: bool = False
    ) -> WholeFile | ArrivingFile:
        """Return the file, and download it if necessary. Concurrent requests share one download.

        With `needs_hash`, the SHA-256 must be recorded by the end of the file. One that cannot be
        stored is then refused, instead of being forwarded.
        """
        ...

    async def unstored(self, sha256: str, filename: str, *, must_ask: bool) -> UnstoredFile | None:
        """Return a file to read parts of it without a download; None if `open` should handle it.

        With `must_ask`, the host is asked even if the size is known. Raises the errors of the host.
        """
        ...

    async def metadata(self, sha256: str, filename: str) -> WheelMetadata:
        """Return the METADATA file of a wheel (PEP 658) without downloading the wheel."""
        ...
