from __future__ import annotations

import json

import pytest

from dpip.__main__ import main


def test_rows_are_set_listed_and_removed(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["rules", "route", "set", "acme-*", "private"]) == 0
    assert main(["rules", "route", "set", "tool", "https://user:secret@other.invalid/simple"]) == 0
    assert main(["rules", "route", "list", "--json"]) == 0
    listed = json.loads(capsys.readouterr().out)
    assert listed == {"acme-*": "private", "tool": "https://other.invalid/simple"}
    assert main(["rules", "route", "remove", "acme-*"]) == 0
    assert main(["rules", "route", "list"]) == 0
    assert capsys.readouterr().out == "tool  https://other.invalid/simple\n"


def test_invalid_routes_are_a_usage_error(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["rules", "route", "set", "x", "nowhere"]) == 2
    assert "invalid source" in capsys.readouterr().err
