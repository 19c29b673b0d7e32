"""dpip finds pip's command among the options, because that decides whether the node is used."""

from __future__ import annotations

import subprocess

import pytest
from tests.lib.programs import require

from dpip.client.command.pip_commands import OPTIONS_WITH_VALUES, command_name


@pytest.mark.parametrize(
    ("line", "name"),
    [
        ("install cache", "install"),
        ("-q cache list", "cache"),
        ("--no-node --isolated uninstall wheel", "uninstall"),
        ("--python env uninstall wheel", "uninstall"),
        ("--log=debug show wheel", "show"),
        ("--version", ""),
        # The value of an option is no command, even if it has the name of one.
        ("--cache-dir cache install six", "install"),
        ("--cache cache --log debug download six", "download"),
        ("--python config -q install six", "install"),
        ("--cache-dir cache uninstall six", "uninstall"),
        ("--cache-dir download install six", "install"),
        # Other options have no value, also if they are abbreviated.
        ("--isol install config", "install"),
        ("--no-cache cache list", "cache"),
        ("--require-venv uninstall wheel", "uninstall"),
    ],
)
def test_the_command_is_found_after_options(line: str, name: str) -> None:
    assert command_name(line.split()) == name


@pytest.mark.process
@pytest.mark.parametrize("pip", ["pip", "old-pip"])
def test_each_general_option_of_pip_that_takes_a_value_is_known(pip: str) -> None:
    # `pip --help` shows neither hidden options nor all aliases.
    code = (
        "from pip._internal.cli.main_parser import create_main_parser\n"
        "for option in create_main_parser().option_list_all:\n"
        "    if option.takes_value(): print(*str(option).split('/'))"
    )
    python = require(pip, f"{pip}/bin/python")
    options = set(subprocess.check_output([python, "-c", code], text=True).split())
    assert {"--cache-dir", "--log"} <= options <= OPTIONS_WITH_VALUES
