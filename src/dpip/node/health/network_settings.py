"""Tells new shells that the node's own proxy or certificate file no longer works.

The node keeps these settings across networks and reboots, and plain pip cannot say why it fails.
So while one of them is the obstacle, the file `Home.network_mark` has a line for the user, which
`client/setup/shell_check.py` prints. For a proxy, a second line has its address: a shell that has
the same proxy stays silent, because its tools would fail without dpip too.
"""

from __future__ import annotations

import asyncio
import contextlib
import os
import socket
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from dpip.base.errors import DpipError
from dpip.base.files import output
from dpip.base.http.async_transport import accepts_connections
from dpip.base.http.connection_settings import from_environment
from dpip.base.http.errors import Unreachable
from dpip.base.http.host_lookup import HostLookup
from dpip.base.http.urls import origin_of
from dpip.base.pip.variables import network_variables
from dpip.home import Home

if TYPE_CHECKING:
    from dpip.base.http.connection_settings import ConnectionSettings
    from dpip.cache.configured import ConfiguredIndex
    from dpip.settings import Settings

CHECK_INTERVAL = 2.0
"""Seconds between checks while upstream fails, or the mark exists."""


class NetworkMark:
    """Keeps the mark of a home up to date, if `dpip setup` has run."""

    def __init__(self, settings: Settings, upstream: ConfiguredIndex) -> None:
        self._home = Home(settings.home)
        self._settings = settings
        self._upstream = upstream
        self._lines: list[str] = []

    def prepare(self) -> None:
        """Replace the mark of an earlier node, before the shell that has started this one looks."""
        self._save(_about_certificates(*self._address()) if self._is_needed() else [])

    async def watch(self) -> None:
        """Check the settings at the start, and then whenever upstream fails."""
        health = self._upstream.health
        while True:
            self._save(await self._obstacle())
            if self._lines or health.has_failed.is_set():
                await asyncio.sleep(CHECK_INTERVAL)
            else:
                await health.has_failed.wait()

    def _is_needed(self) -> bool:
        return not self._settings.offline and self._home.setup_record.exists()

    def _address(self) -> tuple[str, ConnectionSettings]:
        # It takes a moment until pip's configuration is read.
        return self._upstream.health.address or (self._upstream.url, from_environment())

    async def _obstacle(self) -> list[str]:
        if not self._is_needed() or self._upstream.health.is_answering:
            return []
        url, connection = self._address()
        if lines := await asyncio.to_thread(_about_certificates, url, connection):
            return lines
        return await about_proxy(url, connection, self._settings.timeouts.probe)

    def _save(self, lines: list[str]) -> None:
        self._lines, path = lines, self._home.network_mark
        text = "".join(" ".join(line.split()) + "\n" for line in lines).encode(errors="replace")
        # The node has to work on a full disk too.
        with contextlib.suppress(DpipError, OSError):
            if not lines:
                path.unlink()
            elif not path.exists() or path.read_bytes() != text:
                output.write(path, text)


def _about_certificates(url: str, connection: ConnectionSettings) -> list[str]:
    """Return the lines of the mark if the node cannot read a certificate file that it needs."""
    if url.startswith("https:") and (connection.certificates or connection.client_certificate):
        try:
            connection.tls_context(url)
        except Unreachable as error:
            if error.permanent:
                advice = "Run `dpip node restart` in a shell that does not name that file."
                return [f"The node {error}. {advice}"]
    return []


async def about_proxy(url: str, connection: ConnectionSettings, seconds: float) -> list[str]:
    """Return the lines of the mark if the proxy of the node's variables is gone."""
    try:
        proxy, _ = connection.proxy_for(url)
        address, (_, host, port) = urlsplit(proxy).netloc, origin_of(proxy)
    except (Unreachable, ValueError):
        return []
    # A restart would not change a proxy from the settings of pip or of the system.
    is_of_variable = any(address in value for value in network_variables(os.environ).values())
    if not (address and is_of_variable) or await accepts_connections(url, connection, seconds):
        return []
    if await _lacks_network(host, port):
        return []  # On a train, no proxy can be reached.
    advice = "To give it the proxy settings of this shell, run `dpip node restart`."
    return [f"The node cannot reach its proxy {address}. {advice}", address]


async def _lacks_network(host: str, port: int) -> bool:
    """Return whether this machine has no name server, or no route to a host. Sends it nothing."""
    try:
        addresses = await HostLookup().current_addresses(host)
    except OSError as error:
        return error.errno == socket.EAI_AGAIN
    for family, number, _ in addresses:
        with contextlib.suppress(OSError), socket.socket(family, socket.SOCK_DGRAM) as datagrams:
            datagrams.connect((number, port))
            return False
    return True
