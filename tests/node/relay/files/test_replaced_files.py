"""A file without a hash that its host replaces."""

from __future__ import annotations

import json

from tests.features.team.listed_hosts import file_at
from tests.features.team.office import Office, in_office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel
from tests.node.relay.as_proxy import relay

from dpip.base.http.urls import location_of
from dpip.ipc.relay_protocol import RELAY, RelayContext


@in_office()
async def test_head_describes_the_file_whose_ranges_are_sent(office: Office) -> None:
    old, new = wheel("lamp", "1.0", size=1000), wheel("lamp", "1.0", size=2000)
    index = office.enter_context(FixtureIndex())
    index.switches.hashes = False
    index.add("lamp", old)
    for url in (f"{index.url}lamp/", file_at(index, old)):
        assert await relay(office.server, office.url, url, index=index.url)
    index.projects["lamp"] = [new]
    context = RelayContext("http", indexes=(index.url,), read_from=(index.url,))
    token = office.server.core.owner.token()
    headers = {RELAY: json.dumps(context), "Authorization": f"Bearer {token}"}
    url = f"{office.url}/upstream/{location_of(file_at(index, new))}"
    for status in (None, 503):
        index.switches.status = status
        async with office.session.head(url, headers=headers) as response:
            assert response.content_length == len((old if status else new).content)
