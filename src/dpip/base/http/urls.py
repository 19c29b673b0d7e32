"""Parts of URLs: origins, credentials, the targets of redirects, the paths of `file:` URLs."""

from __future__ import annotations

import posixpath
import re
import sys
from functools import lru_cache
from ipaddress import ip_address
from pathlib import Path, PurePosixPath
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import quote, unquote, urljoin, urlsplit

from dpip import __version__
from dpip.base.http.errors import BadAnswer
from dpip.base.system.names import UnsafePath
from dpip.base.system.places import expand_home

if TYPE_CHECKING:
    from collections.abc import Mapping

REDIRECTS = frozenset({301, 302, 303, 307, 308})
NOT_FOUND = frozenset({404, 410})
_LABEL = r"(?!-)[a-z0-9_-]{1,63}(?<!-)"
_HOST_NAME = re.compile(rf"(?!.{{254}})(?:{_LABEL}\.)*(?!\d+$){_LABEL}")
"""One invalid name in the proxy's certificate would make tools reject it for all hosts."""
USER_AGENT = f"dpip/{__version__} pip/compatible"
"""Some indexes, such as devpi, have pages only for clients that they know as installers."""
NOT_STORED = "dpip-not-stored"
"""Header of a node's 404 that is not the index's word. It says what the node lacks: the "page", so
that the index may have the project, or the "files" of a project that the index does list."""
HIDDEN_PROJECT = "dpip-hidden-project"
"""Header that a node adds to an index's 404 for a project which that index has shown to a login."""
ANSWERED_BY = "dpip-answered-by"
"""Header by which a node tells dpip's own commands whose word a page or a refusal is.

Without it, that is the node's own, or that of a source such as the team's server."""
BY_INDEX = "index"
"""The index that was asked has answered so to this request, or to one without credentials."""
BY_UPSTREAM = "upstream"
"""The node's upstream has sent the page to a request without credentials."""
BY_REDIRECT = "redirect"
"""The node's upstream has redirected a request without a login to another place."""
ONLY_CACHED = "only-if-cached"
"""With this `Cache-Control`, a cache answers by itself, or with 504 (RFC 9111, 5.2.1.7)."""
FIRST_BYTE = "bytes=0-0"
"""With this `Range`, and an ETag in `If-Range`, an install confirms a file that it has already."""
DENIES_UNKNOWN_NAMES = ("https://download.pytorch.org/",)
"""Indexes that answer 403 instead of 404. uv makes the same exception."""
MAX_REDIRECTS = 10


class Origin(NamedTuple):
    """The server of a URL (RFC 6454). The host is in lower case, and the port is always given."""

    scheme: str
    host: str
    port: int

    @property
    def url(self) -> str:
        """The URL without a path, such as "https://index.example". It omits a default port."""
        host = f"[{self.host}]" if ":" in self.host else self.host  # an IPv6 address
        if self.port == _default_port(self.scheme):
            return f"{self.scheme}://{host}"
        return f"{self.scheme}://{host}:{self.port}"


def _default_port(scheme: str) -> int:
    return 443 if scheme == "https" else 80


@lru_cache(256)
def origin_of(url: str) -> Origin:
    """Return the scheme, host and port of a URL. Raises ValueError for an invalid port."""
    parts = urlsplit(url)
    port = parts.port or _default_port(parts.scheme)
    return Origin(parts.scheme, (parts.hostname or "").lower(), port)


def without_credentials(url: str) -> str:
    """Return a URL without user and password. For messages, see `base/secrets/url_secrets.py`."""
    return split_credentials(url)[0]


def is_on_web(location: str) -> bool:
    """Return whether a path or a URL begins with http:// or https://."""
    return location.lower().startswith(("http://", "https://"))


def split_credentials(url: str) -> tuple[str, tuple[str, str] | None]:
    """Split a URL into the URL without credentials and the decoded credentials, if any."""
    if "@" not in url:
        return url, None
    parts = urlsplit(url)
    secret, at, host = parts.netloc.rpartition("@")
    user, _, password = secret.partition(":")
    bare = parts._replace(netloc=host).geturl()
    return bare, (unquote(user), unquote(password)) if at else None


def redirected(url: str, location: str) -> str:
    """Return the target of a redirect. Raises BadAnswer if it is not an HTTP URL."""
    try:
        target = urljoin(url, location)
        scheme, host, _ = origin_of(target)
    except ValueError:
        raise BadAnswer(f"{url} redirects to an invalid URL") from None
    if scheme not in {"http", "https"} or not host:
        raise BadAnswer(f"{url} redirects to {target!r}, no HTTP address")
    # Callers choose TLS settings and the proxy's headers by "https:".
    return scheme + target[target.index(":") :]


def next_url(url: str, status: int, headers: Mapping[str, str]) -> str | None:
    """Return where a response redirects dpip's clients; None if it does not. Raises BadAnswer.

    pip also follows from https to http. Where that matters, `dpip install` leaves the job to pip.
    """
    if status not in REDIRECTS or not (location := headers.get("location")):
        return None
    target = redirected(url, location)
    # Whoever has asked for https relies on it: anybody on the way could answer plain http.
    if url.lower().startswith("https:") and not target.startswith("https:"):
        raise BadAnswer(f"{target} is plain http, after a redirect")
    return target


@lru_cache(256)
def index_root(url: str) -> str | None:
    """Return an index URL without credentials and with a final slash; None if it is invalid."""
    try:
        parts = urlsplit(url)
        default_port = {"http": 80, "https": 443}[parts.scheme]
        port = "" if parts.port in {None, default_port} else f":{parts.port}"
        host = parts.hostname or ""
        if not _HOST_NAME.fullmatch(host):
            ip_address(host)
    except (ValueError, KeyError):
        return None
    host = f"[{host}]" if ":" in host else host
    root = f"{parts.scheme}://{host}{port}{parts.path.rstrip('/')}/"
    return root if len(root) < 512 else None


def is_in_index(url: str, index: str) -> bool:
    """Return whether a URL is at or below that of an index, also after a move to HTTPS."""
    try:
        place, home = origin_of(url), origin_of(index)
    except ValueError:
        return False
    is_upgrade = (home.scheme, place.scheme) == ("http", "https") and place.host == home.host
    path, root = (
        posixpath.normpath("/" + unquote(urlsplit(x).path).lstrip("/")) for x in (url, index)
    )
    return (place == home or is_upgrade) and PurePosixPath(path).is_relative_to(root)


def is_http_url(text: str) -> bool:
    """Return whether a text is an http or https URL with a host and a valid port."""
    # Not `index_root`: it also refuses unusual host names, such as those with a final dot.
    try:
        _, host, _ = origin_of(text)
    except ValueError:
        return False
    return bool(host) and not re.search(r"\s", host) and text.startswith(("https://", "http://"))


def is_host(text: str) -> bool:
    """Return whether a text is a valid DNS name, or an IP address without brackets."""
    try:
        name = text.removesuffix(".").encode("idna").decode().lower()
        if not _HOST_NAME.fullmatch(name):
            ip_address(text)
    except ValueError:
        return False
    return True


def is_server_url(text: str) -> bool:
    """Like `is_http_url`, but the host must be valid too. This is the check for a new setting."""
    return is_http_url(text) and is_host(origin_of(text).host)


def request_target(url: str) -> str:
    """Return the path and query for a request. Only what HTTP cannot carry is quoted.

    Quoting all of it anew would break a signature.
    """
    parts = urlsplit(url)
    target = (parts.path or "/") + (f"?{parts.query}" if parts.query else "")
    return quote(target, "!$%&'()*+,/:;=?@[]~|", errors="replace")


def location_of(url: str) -> str:
    """Return a URL without its scheme, its query and its fragment."""
    return url.partition("://")[2].partition("#")[0].partition("?")[0]


def decoded_location(url: str) -> str:
    """Return the `location_of` a URL with its `%XX` decoded, as a request's path is.

    Compare only decoded locations and file names: PyTorch's index links to the version `1.0+cpu`
    as `1.0%2Bcpu`, and tools send either. Never decode the result again.
    """
    return unquote(location_of(url))


def host_in(location: str) -> str:
    """Return the host and the port of a decoded location, as they are written in a URL."""
    return quote(location.partition("/")[0], safe=":[]")


def filename_in(url: str) -> str:
    """Return the decoded last part of the path of a URL, which may be relative."""
    folder, _, name = url.partition("#")[0].partition("?")[0].rpartition("/")
    is_host = folder == "/" or folder.endswith(":/")
    return "" if is_host else unquote(name)


def has_path(url: str) -> bool:
    """Return whether a `file:` URL can be opened here. Only Windows has paths for other hosts."""
    return sys.platform == "win32" or _other_host(url) is None


def _other_host(url: str) -> str | None:
    host = re.match(r"(?i)file://([^/?#]+)", url)
    return host[1] if host and host[1].lower() != "localhost" else None


def path_of(url: str) -> Path:
    """Return the path of a `file:` URL. Raises UnsafePath if no file here can have that path."""
    # Imported on demand: it takes as long as a cached resolve.
    from urllib.request import url2pathname  # noqa: PLC0415 - rarely needed

    host = _other_host(url)
    if not has_path(url):
        raise UnsafePath(
            f"a file: URL names the host {str(host)[:100]!a}, and only local files can be read",
            hint="give a path, or a URL with three slashes, such as file:///srv/wheels",
        )
    share = f"//{host}" if host else ""
    path = url2pathname(share + urlsplit(url).path)
    if "\0" in path:
        raise UnsafePath(f"{path[:100]!a} is not a path: it contains a null character")
    return Path(path)


def local_path(location: str) -> Path:
    """Return the path for a file URL or a plain path."""
    return path_of(location) if location.startswith("file:") else expand_home(location).absolute()
