from __future__ import annotations

from typing import Any

import pytest
from tests.cli.projects import Checkout

from dpip.resolver.search import diagnosis


def test_the_first_conflict_is_printed_before_more_are_looked_for(
    checkout: Checkout, monkeypatch: pytest.MonkeyPatch
) -> None:
    explain, before = diagnosis.explain, []

    def watched(*arguments: Any) -> Any:
        before.append(checkout.capsys.readouterr().err)
        return explain(*arguments)

    monkeypatch.setattr(diagnosis, "explain", watched)
    after = checkout.error("lamp==7 inhouse==8", 1)
    [first] = before
    assert first.startswith("error: no solution found\n  Because")
    assert "error: conflict 2 of 2\n" in after
    assert first.splitlines()[1] not in after
