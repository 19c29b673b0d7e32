"""dpip finds pip's command among the options, because that decides whether the node is used."""

from __future__ import annotations

import pytest

from dpip.client.command.pip_commands import command_name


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
