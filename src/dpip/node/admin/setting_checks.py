"""Checks for `dpip config set`, of settings that the node would reject only in the background.

Each raises UsageError if a value cannot work. None of them asks another machine, so a host that is
out of reach is no reason to refuse it.
"""

from __future__ import annotations

import re
from pathlib import Path
from typing import TYPE_CHECKING

from dpip.base.errors import UsageError
from dpip.base.http.urls import is_http_url
from dpip.node.http.certificate import ServerCertificate

if TYPE_CHECKING:
    from dpip.settings import Settings

_HOST = re.compile(r"[\w.-]+|[0-9a-fA-F:.]*:[0-9a-fA-F.]*:[0-9a-fA-F:.]*(%\w+)?")
"""A name, an IPv4 address, or an IPv6 address without brackets."""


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
    if not _HOST.fullmatch(settings.host.strip("[]")):
        raise UsageError("setting host: not a host name or an address", hint=hint)
    if any("/" in name or " " in name for name in settings.allowed_hosts):
        raise UsageError("setting allowed_hosts: an entry is not a host name", hint=hint)


def check_archive_url(settings: Settings) -> None:
    """Check the form of the bucket's URL."""
    if settings.archive_url and not re.match(r"(s3|gs|az)://[^/@?]+(/|\?|$)", settings.archive_url):
        raise UsageError(
            "setting archive_url: not the URL of a bucket",
            hint="use s3://, gs:// or az://BUCKET/PREFIX, without credentials",
        )


def check_cooldown_exceptions(settings: Settings) -> None:
    """Check that the entries which look like the URL of an index are valid ones."""
    if any("://" in text and not is_http_url(text) for text in settings.cooldown_exceptions):
        raise UsageError("setting cooldown_exceptions: an entry is not a valid URL")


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
    "archive_url": check_archive_url,
    "cooldown_exceptions": check_cooldown_exceptions,
    "dnslink_servers": check_dnslink_servers,
}
