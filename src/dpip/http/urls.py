"""Parts of URLs: origins, credentials, the targets of redirects."""

from __future__ import annotations

from urllib.parse import unquote, urljoin, urlsplit

from dpip.http.errors import BadAnswer

REDIRECTS = frozenset({301, 302, 303, 307, 308})
MAX_REDIRECTS = 10


def origin(url: str) -> tuple[str, str, int]:
    """Return (scheme, host, port). Raises ValueError for an invalid port."""
    parts = urlsplit(url)
    port = parts.port or (443 if parts.scheme == "https" else 80)
    return parts.scheme, (parts.hostname or "").lower(), port


def without_credentials(url: str) -> str:
    """Return a URL without user and password, fit for messages, logs and lock files."""
    return split_credentials(url)[0]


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
    shown = without_credentials(url)
    try:
        target = urljoin(url, location)
        scheme, host, _ = origin(target)
    except ValueError:
        raise BadAnswer(f"{shown} redirects to an invalid URL") from None
    if scheme not in {"http", "https"} or not host:
        raise BadAnswer(f"{shown} redirects to {without_credentials(target)!r}, no HTTP address")
    return target
