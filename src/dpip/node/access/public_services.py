"""Decides what a node offers to strangers, who are neither readers nor on its machine. Pure.

Packages, KOI-net and the IPFS gateway let a client store data on the node, or make it work hard. So
strangers get none of them, until the owner does something that needs it. `open_services` is the
one place that says what that is. `Policy` enforces its result, and `dpip status` shows it.
"""

from __future__ import annotations

import enum
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.http.addresses import is_loopback, parse_networks
from dpip.settings import cluster_address
from dpip.simple.repository import CredentialsRequired

if TYPE_CHECKING:
    from collections.abc import Sequence

    from dpip.ipc.answers import StrangerAccess
    from dpip.settings import Settings


class PublicService(enum.StrEnum):
    """A part of a node that is closed by default, by its name in the setting `public_services`."""

    PUBLIC_PACKAGES = "public-packages"
    """Public projects and their files: `/simple`, `/files`, `/upstream`, and on the web page."""
    KOI_NET = "koi-net"
    """`/koi-net`, and the files that its nodes request from `/peer`."""
    IPFS_GATEWAY = "ipfs-gateway"
    """`/ipfs`, `/ipns`, and reading `/routing`, by which IPFS clients find the gateway."""
    IPNS_PUBLISHING = "ipns-publishing"
    """`PUT /routing/v1/ipns/NAME`, which stores a record on the node."""


@dataclass(frozen=True, slots=True, kw_only=True)
class OwnerChoices:
    """What the owner has done with features, as far as the node's own settings do not show it."""

    has_added_peers: bool = False
    has_trusted_nodes: bool = False
    """The setting `trusted_nodes` may be in the database of a team."""
    publishes_index: bool = False


class ServiceClosed(DpipError):
    """A client without a token has asked for a service that the owner has not opened (HTTP 403)."""

    slug = "service-closed"
    http_status = 403
    default_hint = "authenticate as `__token__`, with a token of that node as the password"


def open_services(settings: Settings, choices: OwnerChoices) -> dict[PublicService, str]:
    """Return the services that strangers may use, each with what has opened it."""
    opened = {}
    # Nodes of KOI-net call each other back, so having a peer means answering it. `peer_networks`
    # does not count, because `lan` and `cluster` use that setting too.
    if settings.first_contact:
        opened[PublicService.KOI_NET] = "first_contact"
    elif choices.has_trusted_nodes:
        opened[PublicService.KOI_NET] = "trusted_nodes"
    elif choices.has_added_peers:
        opened[PublicService.KOI_NET] = "dpip peers add"
    # Following an index does not count: a distribution of dpip may follow one by default. A
    # follower who wants to serve it says `--serve`, which changes `public_services`.
    if choices.publishes_index:
        opened[PublicService.IPFS_GATEWAY] = "dpip index publish"
    for name in settings.public_services:
        opened[PublicService(name)] = "public_services"
    return opened


def command_to_open(service: PublicService, listed: Sequence[str]) -> str:
    """Return the command that opens a service. `listed` is the present `public_services`."""
    # `dpip config set` replaces the list, so the command must repeat what it has now.
    return f"dpip config set public_services {','.join([*listed, service])}"


def refusal(service: PublicService, listed: Sequence[str]) -> DpipError:
    """Return the error for a closed service. `listed` is the present `public_services`."""
    command = command_to_open(service, listed)
    if service is PublicService.PUBLIC_PACKAGES:
        # After a 401, tools ask their keyring or stop. They show the message, but not the hint.
        return CredentialsRequired(
            "packages need a token here: use `dpip join`, or a token as the password of"
            f" `__token__`; or the owner can open the public ones with `{command}`",
            hint="the owner makes a token with `dpip private token add NAME --read-only`",
        )
    error = ServiceClosed(f"{service} needs a token here; the owner can open it with `{command}`")
    # Clients of IPFS and KOI-net show the first line of a text, but do not know dpip's JSON.
    return error.with_headers({"content-type": "text/plain; charset=utf-8"})


def is_reachable(settings: Settings) -> bool:
    """Return whether other machines can reach the node's main port, directly or through a proxy."""
    public_host = urlsplit(settings.public_url).hostname or settings.host
    hosts = [settings.host, public_host, *settings.allowed_hosts]
    return bool(settings.trusted_proxies) or not all(map(is_loopback, hosts))


def stranger_access(
    settings: Settings, choices: OwnerChoices, *, shares_packages: bool
) -> StrangerAccess | None:
    """Return all that strangers may use; None if no other machine can reach the node.

    `shares_packages` is False if even public packages need a token; see `cache/sharing.py`.
    """
    has_peer_port = settings.lan or (
        bool(settings.cluster) and cluster_address(settings.cluster)[0] != "127.0.0.1"
    )
    if not (is_reachable(settings) or has_peer_port):
        return None
    may_use: dict[str, str] = {}
    reader_networks = []
    if is_reachable(settings):
        may_use |= {"web-page": "", "metrics": ""}
        for service, opened_by in open_services(settings, choices).items():
            # If upstream is not shared, `Policy` gives strangers no packages, and nothing of IPFS.
            if shares_packages or service is PublicService.KOI_NET:
                may_use[service.value] = opened_by
        networks = parse_networks(settings.private_readers or ())
        reader_networks = [str(network) for network in networks if not network.is_loopback]
    if has_peer_port and not settings.cluster_secret:
        may_use["peer-port"] = "lan" if settings.lan else "cluster"
    return {"may_use": may_use, "reader_networks": reader_networks}


def describe_clients(settings: Settings) -> str:
    """Return a sentence about who gets packages from a node that other machines can reach."""
    if PublicService.PUBLIC_PACKAGES not in settings.public_services:
        command = command_to_open(PublicService.PUBLIC_PACKAGES, settings.public_services)
        return (
            "other machines get packages only with a token (`dpip invite`), or from an address"
            f" in private_readers; to serve public packages to everybody, run `{command}`"
        )
    return (
        "everybody who can reach this node gets public packages, unless upstream needs credentials"
        " or share_upstream is off; private packages need a token"
    )
