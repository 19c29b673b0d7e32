"""Checks for `dpip config set` of a value that is valid alone, but not with the other settings."""

from __future__ import annotations

import sys
from typing import TYPE_CHECKING

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.http.own_urls import OwnUrls
from dpip.client.node.control import variables_after_setup
from dpip.home import Home

if TYPE_CHECKING:
    from pathlib import Path

_DEPEND_ON_OTHERS = ("port", "index_url", "tls_port", "tls_files", "https_only", "database_url")


def check(home: Path, name: str, text: str | None) -> None:
    """Raise UsageError if a new value, or with None the default, conflicts with another setting.

    It may also print a note.
    """
    if name in settings.OF_THE_PRIMARY and Home(home).is_secondary:
        # Only there is a value taken back if the node does not start with it.
        raise UsageError(
            f"setting {name} applies only to {Home(home).primary()}, the primary of this data"
            " directory",
            hint="run this command on that machine",
        )
    if name not in _DEPEND_ON_OTHERS:
        return
    try:
        new = settings.load({"home": home, name: text})
    except UsageError:
        return  # Another setting is invalid. It must be possible to correct them one by one.
    if text is None:
        new = new._replace(**{name: getattr(settings.Settings(home), name)})
    if name == "port":
        refuse_other_port(home, new.port)
    if name in {"index_url", "port"} and OwnUrls(new.url).is_node(new.index_url or ""):
        raise UsageError(
            f"setting {name}: index_url would be the address of this node itself",
            hint="use the URL of another index; if that is another node, change `port` first",
        )
    # Without HTTPS, `port` may well be the default of `tls_port`.
    affects_https = name == "tls_port" or (name in {"port", "tls_files"} and new.tls_files)
    if affects_https and _has_one_address_for_http_and_https(new):
        raise UsageError(
            f"setting {name}: port and tls_port would both be {new.port}",
            hint="HTTP and HTTPS need a port each, so change the other one first",
        )
    if name in {"https_only", "tls_files"} and new.https_only and not new.tls_files:
        raise UsageError(
            f"setting {name}: without a certificate, the node cannot serve HTTPS",
            hint="set tls_files first" if name == "https_only" else "turn off https_only first",
        )
    if name == "database_url" and new.database_url and not new.archive_url:
        # This is no error, because a service may get the bucket from its own variables.
        sys.stderr.write("note: the node now starts only if archive_url is set too\n")


def refuse_other_port(home: Path, port: int) -> None:
    """Raise UsageError if `dpip setup` has told pip and uv another port than this one."""
    known = variables_after_setup(home).get("DPIP_PORT")
    if known and known != str(port):
        raise UsageError(
            f"plain pip and uv know this node by the port {known}, so it keeps that",
            hint=f"to change it for them too, run `dpip setup --port {port}`",
        )


def _has_one_address_for_http_and_https(new: settings.Settings) -> bool:
    if new.port == 0 or new.port != new.tls_port:
        return False
    # With `https_only`, HTTP is on 127.0.0.1, and HTTPS may have the same port on another address.
    return new.host in {new.http_host, "localhost", "0.0.0.0"}
