"""A command that an administrator runs in the wrong data directory says where it has acted."""

from pathlib import Path

import pytest
from tests.lib.machine import Machine

from dpip.__main__ import main
from dpip.home import Home


def test_a_block_names_the_data_directory_that_it_has_created(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    home = tmp_path / "new"
    for is_first in (True, False):
        assert main(["block", "colorama", "--why", "incident", "--home", str(home)]) == 0
        printed = capsys.readouterr()
        assert f"No node is running on {home}" in printed.out
        assert (f"created the data directory {home}" in printed.err) is is_first


def test_an_option_before_the_subcommand_does_not_hide_a_new_rule(tmp_path: Path) -> None:
    Home(tmp_path).setup_record.write_text('{"port": 1}')
    Home(tmp_path).no_rules_mark.touch()
    assert main(["rules", "--home", str(tmp_path), "route", "set", "acme", "private"]) == 0
    assert not Home(tmp_path).no_rules_mark.exists()


@pytest.mark.process
def test_a_closed_output_is_no_failure(machine: Machine) -> None:
    machine.run("dpip run --no-node -- true >&-")


@pytest.mark.process
def test_a_result_for_a_closed_output_is_a_plain_error(machine: Machine) -> None:
    printed = machine.run("dpip store pins --json >&-", fails=True)
    assert "standard output is closed" in printed
    assert "Traceback" not in printed
