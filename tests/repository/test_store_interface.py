"""The list of the store's modules that other packages import may only shrink."""

import tomllib

from tests.lib.programs import ROOT

MOST = 65
"""Lower it with the list. For a new need, extend a module that is listed."""


def test_the_interface_of_the_store_has_not_grown():
    tables = tomllib.loads((ROOT / "import-contracts.toml").read_text("utf-8"))
    contracts = tables["tool"]["importlinter"]["contracts"]
    [listed] = (x for x in contracts if x.get("protected_modules") == ["dpip.store"])
    assert len(listed["ignored_imports"]) <= MOST
    assert not [entry for entry in listed["ignored_imports"] if "*" in entry.partition("->")[2]]
