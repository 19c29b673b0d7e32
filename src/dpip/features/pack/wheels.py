"""The wheels of an application: what is in them, and whether the archive has to include them.

A wheel is only linked if the first start will be able to download it: it comes from an index, with
a hash, from a URL without a secret, and is sent to a client without credentials. The last is found
out by trying, with the client that the first start uses. Linked wheels are not downloaded; range
requests read their lists of files.

With `--no-include`, a wheel that needs a login is linked too, and one that cannot be is an error.
"""

from __future__ import annotations

import io
import zipfile
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.error import HTTPError, URLError
from urllib.parse import urlsplit

from dpip.base.errors import UsageError
from dpip.base.files.digest import hash_of
from dpip.base.http.urls import is_on_web
from dpip.base.secrets.url_secrets import may_hold_token
from dpip.base.threads.workers import in_parallel
from dpip.features.pack.errors import CannotPack
from dpip.features.resolve.blocked_pins import refuse_blocked_pins
from dpip.installer import wheel_install
from dpip.installer.download import MAX_TRANSFERS, NETWORK_ERRORS, AnonymousClient
from dpip.resolver.errors import BuildFailed
from dpip.resolver.packing import RemoteWheels

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence
    from contextlib import AbstractContextManager

    from dpip.base.http.public_hosts import PublicHosts
    from dpip.client.proxy.own_commands import HomeNode
    from dpip.resolver import Pin, Resolver
    from dpip.resolver.search.facts import CandidateFile

PROBE_TIMEOUT = 15.0
_ASKS_FOR_LOGIN = (401, 403, 404)
"""Some indexes do not tell strangers which files they have."""

_UNREADABLE: tuple[type[Exception], ...] = (wheel_install.BadWheel, *wheel_install.ZIP_ERRORS)


@dataclass(frozen=True, slots=True)
class PackedWheel:
    """A wheel that installs on Linux and macOS. Exactly one of `url` and `path` is set."""

    project: str
    filename: str
    sha256: str
    size: int
    url: str
    path: Path | None
    members: dict[str, str]
    """Name in the wheel by path after installation, in the layout `wheel_install.FLAT`."""
    entry_points: dict[str, tuple[str, str, bool]]
    against_windows: str
    """Why it cannot be installed on Windows, or ""."""
    open: Callable[[], AbstractContextManager[zipfile.ZipFile]]
    needs_login: bool = False


class WheelReader:
    """Downloads, builds or looks into wheels, each once.

    If `include` is true, none is linked; if it is false, all from indexes must be.
    `node` is the one through which the indexes are read. The URLs below `public_hosts` are known
    to have no secret.
    """

    def __init__(
        self,
        resolver: Resolver,
        public_hosts: PublicHosts,
        *,
        include: bool | None,
        node: HomeNode | None = None,
    ) -> None:
        self._resolver = resolver
        self._public_hosts = public_hosts
        self._node = node
        self._include = include or resolver.config.offline
        self._must_link = include is False
        self._client = AnonymousClient()
        self._remote = RemoteWheels(resolver)
        self._is_public: dict[tuple[str, str], bool] = {}
        self._unreachable: set[str] = set()
        self._read: dict[tuple[str, CandidateFile], PackedWheel] = {}
        """By project too, because one archive may have several."""
        self._failed: dict[tuple[str, CandidateFile], BuildFailed] = {}

    def read(self, pins: Sequence[Pin]) -> list[PackedWheel]:
        """Return the wheel of each pin. Raises CannotPack, and errors of downloads and builds."""
        new = [pin for pin in pins if (pin.name, pin.file) not in self._read]
        refuse_blocked_pins(new)
        in_parallel((partial(self._add, pin) for pin in new), MAX_TRANSFERS)
        return [self._read[pin.name, pin.file] for pin in pins]

    def _add(self, pin: Pin) -> None:
        file, path = pin.file, None
        url = self._link(pin)
        if (
            self._must_link
            and not (url or pin.url)
            and file.kind == "wheel"
            and is_on_web(file.url)
        ):
            raise UsageError(
                f"{file.filename} cannot be left out: it has no hash, or no URL that works"
                " elsewhere without a token, or it needs a login over http",
                hint="move the token to .netrc and use https, or leave out --no-include",
            )
        if url and file.sha256:
            filename, digest = file.filename, file.sha256
            cached = self._resolver.downloads.cached(digest, filename)
        else:
            cached = path = self._local_wheel(pin)
            filename, digest = path.name, hash_of(path)
        opened = partial(self._open, filename, cached or file)
        with opened() as archive:
            assert archive.fp is not None
            size = archive.fp.seek(0, io.SEEK_END)
            files = wheel_install.ZippedWheel(archive)
            names = files.names
            paths = wheel_install.destinations(names, wheel_install.FLAT, windows=False)
            info = wheel_install.metadata_directory(names)
            text = wheel_install.read_text(files, f"{info}/entry_points.txt")
            scripts = wheel_install.entry_points(text, windows=False)
        members = {place: name for name, place in paths.items()}
        self._read[pin.name, file] = PackedWheel(
            pin.name, filename, digest, size, url, path, members, scripts,
            _against_windows(names, text), opened,
            needs_login=bool(url) and not self._is_public[urlsplit(url).netloc, pin.name],
        )  # fmt: skip

    def _local_wheel(self, pin: Pin) -> Path:
        """Download or build a wheel. A failed build is not repeated for each Python."""
        if (pin.name, pin.file) not in self._failed:
            try:
                return self._resolver.wheel(pin)
            except BuildFailed as error:
                self._failed[pin.name, pin.file] = error
        raise self._failed[pin.name, pin.file]

    def _link(self, pin: Pin) -> str:
        """Return the URL from which the first start can download a pin's wheel, or ""."""
        file = pin.file
        if self._include or pin.url or file.kind != "wheel" or not (file.sha256 and file.index):
            return ""
        url = file.url
        parts = urlsplit(url)
        index = file.index
        if self._node is not None:
            if self._node.urls.is_node(url):
                return ""  # The node alone has its private packages.
            # With a route, another index has answered than the one that was asked.
            index = self._node.index_of(pin.name, file)
        # A query is a signature that expires, or a token.
        if parts.scheme not in {"http", "https"} or parts.query or parts.username:
            return ""
        # The path of an index may be a token too. The trial below would pass because of it.
        if may_hold_token(url, index) and not self._public_hosts.lists(url):
            return ""
        key = parts.netloc, pin.name
        if key not in self._is_public:
            self._is_public[key] = self._can_download(url, file.filename)
        may_log_in = self._must_link and parts.scheme == "https"
        return url if self._is_public[key] or may_log_in else ""

    def _can_download(self, url: str, filename: str) -> bool:
        """Return whether a client without credentials gets a wheel.

        If wheels must be linked, False means that a login is needed; other failures are raised.
        """
        host = urlsplit(url).netloc
        if host in self._unreachable:
            return False
        try:
            with self._client.open(url, PROBE_TIMEOUT, {"Range": "bytes=0-1"}) as body:
                # Some servers answer with their login page.
                return body.read(2) == b"PK"
        except HTTPError as error:
            if self._must_link and error.code not in _ASKS_FOR_LOGIN:
                raise _cannot_link(filename, host, error) from None
        except NETWORK_ERRORS as error:
            if self._must_link:
                raise _cannot_link(filename, host, error) from None
            self._unreachable.add(host)
        return False

    @contextmanager
    def _open(self, filename: str, source: Path | CandidateFile) -> Iterator[zipfile.ZipFile]:
        try:
            if isinstance(source, Path):
                with zipfile.ZipFile(source) as archive:
                    yield archive
                return
            with self._remote.open(source) as archive:
                yield archive
        except _UNREADABLE as error:
            raise CannotPack(f"{filename} cannot be installed: {error}") from None


def _cannot_link(filename: str, host: str, error: Exception) -> UsageError:
    # Not CannotPack, after which the plan would leave out one Python and try the next.
    reason = error.reason if type(error) is URLError else error
    return UsageError(
        f"{filename} cannot be left out: the first start could not get it from {host}: {reason}",
        hint="leave out --no-include; a first start has no --trusted-host, client certificate or"
        " --proxy, and takes certificates from SSL_CERT_FILE, not from --cert",
    )


def _against_windows(names: list[str], entry_points: str) -> str:
    try:
        wheel_install.destinations(names, wheel_install.FLAT, windows=True)
        wheel_install.entry_points(entry_points, windows=True)
    except wheel_install.BadWheel as error:
        return str(error)
    return ""
