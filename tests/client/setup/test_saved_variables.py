"""The variables in the script with which new shells start the node."""

from __future__ import annotations

from dpip.client.setup.shell_check import exported_in, with_network_variables


def test_a_value_may_have_quotes_and_several_lines() -> None:
    first = {"NO_PROXY": "a,\nit's", "HTTPS_PROXY": "http://office.example"}
    lines = with_network_variables(["export OTHER=1", "run"], first)
    assert exported_in(lines) == {**first, "OTHER": "1"}
    assert with_network_variables(lines, {}) == ["export OTHER=1", "run"]
