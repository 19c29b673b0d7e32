"""Public hosts that a team server lists, and requests for their files."""

from __future__ import annotations

import contextlib

import aiohttp
from tests.features.team.office import JSON, Office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive, wheel
from yarl import URL

from dpip.base.http.public_hosts import PublicHosts
from dpip.ipfs.disk import Pins

CPU, CUDA = wheel("lamp", "1.0", size=1000), wheel("lamp", "1.0", size=1001)


def listed_index(office: Office, archive: Archive = CPU) -> FixtureIndex:
    """Start an index, and add it to the list of the team server."""
    index = office.enter_context(FixtureIndex())
    index.add("lamp", archive)
    defaults = office.server.core.defaults
    defaults.public_hosts = PublicHosts([*defaults.public_hosts.entries, index.origin])
    return index


def file_at(index: FixtureIndex, archive: Archive = CPU) -> str:
    return f"{index.origin}/packages/{archive.filename}"


async def ask(office: Office, url: str, **headers: str) -> bytes | int:
    """Ask the server in the place of a host, as somebody without a token."""
    target = f"{office.url}/upstream/{url.partition('://')[2]}"
    with contextlib.suppress(aiohttp.ClientPayloadError):
        async with office.session.get(
            URL(target, encoded=True), headers=JSON | headers
        ) as response:
            return await response.read() if response.status == 200 else response.status
    return 0


def pin(office: Office, archive: Archive) -> None:
    stored = office.server.stored
    Pins(stored.blocks).add(stored.contents.add(archive.sha256).root, "mine")
