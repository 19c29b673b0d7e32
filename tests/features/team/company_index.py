"""A company's index behind a team server."""

from __future__ import annotations

from tests.features.team.office import Office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import wheel

TOOL, IMPOSTOR = wheel("acme-tool", "1.0"), wheel("acme-tool", "99.0")


def company_index(office: Office) -> FixtureIndex:
    """Route `acme-*` to an index with a password; a stranger has such a name on the public one."""
    company = office.enter_context(FixtureIndex())
    company.switches.credentials = ("reader", "hunter2")
    company.add("acme-tool", TOOL)
    office.index.add("acme-tool", IMPOSTOR)
    office.route("acme-*", company.url)
    return company
