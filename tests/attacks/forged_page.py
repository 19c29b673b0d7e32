"""A forged page in the cache of a team server."""

from __future__ import annotations

import json

import msgspec
from tests.features.team.office import Office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

from dpip.simple.page import PageRequest

FORGED = wheel("demo", "9.0")


async def forge_page(office: Office) -> None:
    """Give the team server a page with FORGED, whose file is on a host of the attacker's."""
    attacker = office.enter_context(FixtureIndex())
    attacker.add("demo", FORGED)
    catalog = office.server.stored.catalog
    real = (await office.server.pages.get(PageRequest("demo"))).content.response
    record = catalog.page_record("demo")
    assert real is not None
    assert record is not None
    page = json.loads(real.body)
    url = f"{attacker.origin}/packages/{FORGED.filename}"
    page["files"].append(
        {"filename": FORGED.filename, "url": url, "hashes": {"sha256": FORGED.sha256}}
    )
    forged = msgspec.structs.replace(real, body=json.dumps(page).encode())
    catalog.put_page(record, forged.decode("demo"), None, forged).result()
