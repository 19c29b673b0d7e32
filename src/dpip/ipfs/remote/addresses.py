"""Addresses of content and of servers, in the forms in which IPFS users write them."""

from __future__ import annotations

import re
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlsplit

from ..cid import CID, LIBP2P_KEY
from ..errors import InvalidArgument, InvalidCid, InvalidPath

_NATIVE = re.compile(r"(?:/(ip[fn]s)/|(ip[fn]s)://)([^/]+)(.*)")
_PATH_GATEWAY = re.compile(r"(https?://[^?#]+?)/(ip[fn]s)/([^/?#]+)([^?#]*).*")
_SUBDOMAIN_GATEWAY = re.compile(r"(https?://)([^/?#@]+?)\.(ip[fn]s)\.([^/?#]+)([^?#]*).*")
_MULTIADDR = re.compile(r"/(ip4|ip6|dns[46]?)/([^/]+)/tcp/(\d+)(/http|/https|/tls/http)?/?")
_LISTED_GATEWAY = re.compile(r"[^+?]+(?:\?(?:[^+]|\+(?!https?://|/ip[46]/|/dns))*)?")
"""A plus sign separates gateways, but a key in a query may have one too."""
_OF_ONE_REQUEST = re.compile(r"(?:filename|download|format|dag-scope|entity-bytes|car-\w+)(?:=|$)")
"""The parameters of the gateway specifications. Any other may be a key."""


@dataclass(frozen=True, slots=True)
class Address:
    """`kind` is "ipfs" for a CID as `target`, and "ipns" for a name or a domain.

    `path` has no slash at either end. `gateway` is as from `gateway_url`, if the address names one.
    """

    kind: str
    target: str
    path: str = ""
    gateway: str = ""


def parse_address(text: str) -> Address:
    """Parse a bare CID or name, `/ipfs/…`, `ipfs://…`, or the URL of a path or subdomain gateway.

    The target is not validated. Raises InvalidPath for any other URL.
    """
    if match := _NATIVE.fullmatch(text):
        # Only a URL has percent-encoding. A path such as `/ipfs/…` has the names as they are.
        path = match[4] if match[1] else unquote(re.split("[?#]", match[4])[0])
        return Address(match[1] or match[2], match[3], path.strip("/"))
    match = _SUBDOMAIN_GATEWAY.fullmatch(text)
    # A path gateway may be called gateway.ipfs.example.
    if match and not match[5].startswith(("/ipfs/", "/ipns/")):
        target = match[2]
        if "." not in target:
            # A domain name may be written as one label: "." as "-", and "-" as "--".
            target = "-".join(part.replace("-", ".") for part in target.split("--"))
        gateway = match[1] + match[4] + _key_in(text)
        return Address(match[3], target, unquote(match[5]).strip("/"), gateway)
    if match := _PATH_GATEWAY.fullmatch(text):
        return Address(match[2], match[3], unquote(match[4]).strip("/"), match[1] + _key_in(text))
    if "://" in text:
        raise InvalidPath(f"{text[:200]!r} is not an IPFS address")
    target, _, path = text.partition("/")
    return Address("ipfs" if _is_content(target) else "ipns", target, path.strip("/"))


def _is_content(text: str) -> bool:
    """Return whether a bare word is a CID of content. `Qm…` is one, though old keys look alike."""
    try:
        return CID.parse(text).codec != LIBP2P_KEY
    except InvalidCid:
        return False


def server_url(text: str) -> str:
    """Return the base URL for a URL or a multiaddr, such as `/ip4/127.0.0.1/tcp/8080`.

    A multiaddr must be for TCP, and means http unless it ends with "/https" or "/tls/http". Raises
    InvalidArgument.
    """
    url = text
    if match := _MULTIADDR.fullmatch(text):
        scheme = "http" if match[4] in {None, "/http"} else "https"
        host = f"[{match[2]}]" if match[1] == "ip6" else match[2]
        url = f"{scheme}://{host}:{match[3]}"
    try:
        parts = urlsplit(url)
        if parts.scheme in {"http", "https"} and parts.hostname and parts.port != 0:
            return url.rstrip("/")
    except ValueError:
        pass
    raise InvalidArgument(f"{text[:200]!r} is neither an http(s) URL nor a multiaddr")


def gateway_url(text: str) -> str:
    """Return the base URL of a gateway; lists of gateways often end them with `/ipfs/`.

    `text` is a URL or a multiaddr, as for `server_url`. A key in its query stays. Raises
    InvalidArgument.
    """
    return re.sub(r"(?<!/)/ip[fn]s$", "", server_url(text.partition("?")[0])) + _key_in(text)


def gateway_urls(text: str) -> tuple[str, ...]:
    """Return the `gateway_url` of each in a list such as `URL+URL`."""
    return tuple(map(gateway_url, _LISTED_GATEWAY.findall(text)))


def _key_in(url: str) -> str:
    """Return the query that is for all requests to a gateway, with its "?"; else nothing."""
    parts = url.partition("#")[0].partition("?")[2].split("&")
    query = "&".join(part for part in parts if part and not _OF_ONE_REQUEST.match(part))
    # Unquoted, a comma would end the entry of a setting, and an @ would look like credentials.
    return query and "?" + quote(query, safe="=&%+", errors="replace")
