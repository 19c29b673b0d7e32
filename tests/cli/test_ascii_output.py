"""A locale that has only ASCII."""

import sys

import pytest


@pytest.mark.process
def test_other_letters_are_escaped(machine):
    machine.dpip("config", "set", "name", "Zoë")
    only_ascii = {"LC_ALL": "C", "PYTHONUTF8": "0", "PYTHONCOERCECLOCALE": "0"}
    listed = machine.call(sys.executable, "-m", "dpip", "config", "list", **only_ascii)
    assert "Zo\\xeb" in listed.stdout
