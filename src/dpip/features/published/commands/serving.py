"""What `--serve` changes, so that others reach the node at an address.

It only fills in what the owner has left open. An address, a port or HTTPS that is in use is never
replaced, because members, CI jobs and followers rely on it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from dpip import settings
from dpip.base.errors import UsageError
from dpip.base.http.addresses import is_loopback
from dpip.cli.setting_conflicts import refuse_other_port
from dpip.client.node.on_demand import is_known_to_others
from dpip.ipc.admin import NODE_SETTINGS, ask_if_running

if TYPE_CHECKING:
    from collections.abc import Collection


class ServingPlan(NamedTuple):
    """The URL that others use, the node's port for plain HTTP, and the settings to change."""

    url: str
    port: int
    changes: dict[str, str]


def parse_address(text: str) -> tuple[str, int | None]:
    """Parse the value of `--serve`."""
    try:
        return settings.cluster_address(text)
    except UsageError:
        raise UsageError(f"invalid address: {text!r}", hint="use HOST or HOST:PORT") from None


def plan_serving(config: settings.Settings, address: str) -> ServingPlan:
    """Return how a home serves at an address. Raises UsageError, so call it before any work."""
    host, port = parse_address(address)
    chosen = {name for name, origin in settings.origins(config.home).items() if origin != "default"}
    is_in_use = is_known_to_others(config.home)
    running = ask_if_running(config.home, lambda admin: (admin.node, admin.get(NODE_SETTINGS)))
    if running:
        node, in_force = running
        own = settings.comparable(config)
        for name in ("public_url", "tls_files"):
            if in_force[name] != own[name]:
                raise UsageError(
                    f"the running node has another {name} than this command",
                    hint=f"give this command the node's DPIP_{name.upper()}, or restart the node",
                )
        if is_in_use or in_force["port"] not in {"0", own["port"]}:
            config = config._replace(port=urlsplit(node.url).port or config.port)
            is_in_use = True
    if is_in_use:
        chosen.add("port")
    if not config.port:
        # Others cannot be told of a port that changes with each start.
        config = config._replace(port=settings.Settings(home=config.home).port)
        chosen.discard("port")
    if port and "port" not in chosen:
        config = config._replace(port=port)
    is_plain = not (config.public_url or config.tls_files)
    refuse_other_port(config.home, port if port and is_plain else config.port)
    return _plan(config, chosen, host, port)


def _plan(
    config: settings.Settings, chosen: Collection[str], host: str, port: int | None
) -> ServingPlan:
    """Decide from the settings alone. Those that are `chosen` must keep their values."""
    if config.trusted_proxies and not config.public_url:
        raise UsageError(
            "this node is behind a reverse proxy, whose URL --serve cannot tell",
            hint="run `dpip config set public_url URL` first",
        )
    named = config._replace(host=host)
    url = config.public_url.rstrip("/") or named.https_url or named.url
    parts = urlsplit(url)
    is_https = parts.scheme == "https"
    url_port = parts.port or (443 if is_https else 80)
    if parts.hostname != host.lower() or port not in {None, url_port}:
        setting = "public_url" if config.public_url else "tls_port" if is_https else "port"
        own_host = f"[{parts.hostname}]" if ":" in (parts.hostname or "") else parts.hostname
        raise UsageError(
            f"others reach this node at {url}, which --serve does not replace",
            hint=f"use `--serve {own_host}`, or first change it with `dpip config set {setting}`",
        )

    changes = {"public_url": url} if not config.public_url else {}
    changes["port"] = str(config.port)
    # At any other port, a proxy answers, and the node has to stay behind it.
    own_port = config.tls_port if is_https and config.tls_files else config.port
    is_direct = url_port == own_port and bool(config.tls_files or not is_https)
    if (
        is_direct
        and not config.trusted_proxies
        and is_loopback(config.host)
        and not is_loopback(host)
    ):
        if "host" in chosen:
            raise UsageError(
                f"others cannot reach this node at {url}: the setting host is {config.host}",
                hint="first change it, as with `dpip config set host 0.0.0.0`",
            )
        changes["host"] = "::" if ":" in host else "0.0.0.0"
    return ServingPlan(url, config.port, changes)
