"""Checks for `dpip config set`, of settings that the node would reject only in the background.

Each raises UsageError if a value cannot work. None of them asks another machine, so a host that is
out of reach is no reason to refuse it.
"""

from __future__ import annotations

import re
from importlib.util import find_spec
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError, missing_extra
from dpip.base.http.urls import is_host, is_server_url
from dpip.node.http.certificate import ServerCertificate
from dpip.settings import cluster_address

if TYPE_CHECKING:
    from dpip.settings import Settings

_NAME_PATTERN = re.compile(r"[\w.*?!\[\]-]+")
"""The characters of a project's name, and the wildcards of `fnmatch`."""


def check_tls_files(settings: Settings) -> None:
    """Check that the certificate and its key can be loaded."""
    if not settings.tls_files:
        return
    for name in settings.tls_files:
        if not Path(name).is_absolute():
            raise UsageError(
                f"setting tls_files: {name} is relative, but the node runs in another folder",
                hint=f"use {Path(name).absolute()}",
            )
    ServerCertificate(*settings.tls_files).load()


def check_hosts(settings: Settings) -> None:
    """Check that `host` and `allowed_hosts` have names or addresses, and no URLs."""
    hint = "use a name or an address without a scheme and a port, such as packages.example"
    if not is_host(settings.host):
        raise UsageError("setting host: not a host name or an address", hint=hint)
    if not all(is_host(name.strip("[]")) for name in settings.allowed_hosts):
        raise UsageError("setting allowed_hosts: an entry is not a host name", hint=hint)


def check_index_url(settings: Settings) -> None:
    """Check that there is only one URL, and that its host is valid."""
    if not settings.index_url:
        return
    # The errors do not repeat the value: there may be a password in it.
    url = settings.index_url.lower()
    if re.search(r"[,\s]https?://", url):
        raise UsageError(
            "setting index_url: it takes only one URL",
            hint="name further indexes in pip's setting extra-index-url",
        )
    if url != url.strip() or not is_server_url(url):
        raise UsageError("setting index_url: not a valid URL")


def check_cluster(settings: Settings) -> None:
    """Check that the host and the port can be those of a node."""
    if not settings.cluster:
        return
    host, port = cluster_address(settings.cluster)
    if not is_host(host) or port == 0:
        raise UsageError("setting cluster: the host or the port is not valid")


def check_archive_url(settings: Settings) -> None:
    """Check the bucket's URL as the node does. Credentials may be in the node's variables only."""
    if not settings.archive_url:
        return
    if find_spec("obstore") is None:
        raise missing_extra("object-store", "the setting archive_url")
    from dpip.ipfs.errors import InvalidArgument  # noqa: PLC0415 - slow, rarely needed
    from dpip.store.bucket import parse_url  # noqa: PLC0415 - obstore is optional

    try:
        parse_url(settings.archive_url)
    except InvalidArgument as error:
        raise UsageError(f"setting archive_url: {error}") from None


def check_cooldown_exceptions(settings: Settings) -> None:
    """Check that each entry is a name, a pattern of names, or the URL of an index."""
    for text in settings.cooldown_exceptions:
        if "://" in text:
            if not is_server_url(text):
                raise UsageError("setting cooldown_exceptions: an entry is not a valid URL")
        elif not _NAME_PATTERN.fullmatch(text):
            raise UsageError(
                "setting cooldown_exceptions: an entry is not a name, a pattern or a URL",
                hint="use entries such as acme or acme-*; for one release, use `dpip rules allow`",
            )


def check_dnslink_servers(settings: Settings) -> None:
    """Check that each DNS server is an IP address, perhaps with a port."""
    from dpip.ipfs.errors import InvalidArgument  # noqa: PLC0415 - slow, rarely needed
    from dpip.ipfs.ipns import DnsLinks  # noqa: PLC0415 - the same

    try:
        DnsLinks(settings.dnslink_servers).check_servers()
    except InvalidArgument as error:
        raise UsageError(f"setting dnslink_servers: {error}") from None


BY_SETTING = {
    "tls_files": check_tls_files,
    "host": check_hosts,
    "allowed_hosts": check_hosts,
    "index_url": check_index_url,
    "cluster": check_cluster,
    "archive_url": check_archive_url,
    "cooldown_exceptions": check_cooldown_exceptions,
    "dnslink_servers": check_dnslink_servers,
}
