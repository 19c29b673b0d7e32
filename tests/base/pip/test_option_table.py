"""The table of pip's options is that of the real pip."""

from __future__ import annotations

import json
import subprocess

import pytest
from tests.lib.programs import require

from dpip.base.pip.option_table import COMMANDS, options_of, options_of_files
from dpip.tools.calls import pip_call

# `pip --help` shows neither hidden options nor all aliases.
LIST_OPTIONS = """
import json, optparse
from pip._internal.cli.main_parser import create_main_parser
from pip._internal.commands import commands_dict, create_command
from pip._internal.req.req_file import build_parser

def options(parser):
    found = dict(parser._short_opt)
    for name in parser._long_opt:
        for end in range(3, len(name) + 1):
            try:
                found[name[:end]] = parser._long_opt[parser._match_long_opt(name[:end])]
            except optparse.BadOptionError:
                pass
    return {key: (each.get_opt_string(), each.takes_value()) for key, each in found.items()}

parsers = {name: create_command(name).parser for name in commands_dict}
parsers.update({"": create_main_parser(), "file": build_parser()})
print(json.dumps({name: options(parser) for name, parser in parsers.items()}))
"""
RealOptions = dict[str, dict[str, tuple[str, bool]]]
"""By command and by spelling, even an abbreviated one: the option, and whether it takes a value."""


@pytest.fixture(scope="module")
def pips() -> list[RealOptions]:
    pythons = (require("pips", f"{pip}/bin/python") for pip in ("pip", "old-pip"))
    return [json.loads(subprocess.check_output([each, "-c", LIST_OPTIONS])) for each in pythons]


@pytest.mark.process
def test_the_table_has_the_options_of_each_command_and_no_others(pips: list[RealOptions]) -> None:
    assert pips[0].keys() == {*COMMANDS, "", "file"}
    for command in pips[0]:
        table = options_of_files() if command == "file" else options_of(command)
        real = {**pips[1].get(command, {}), **pips[0][command]}
        if command != "file":
            # The newer pip takes it only before the command.
            real["--version"] = real["-V"] = pips[0][""]["--version"]
        # A requirements file with this option, which pip 23.1 has removed, is an error.
        removed = {"--install-option"} if command == "file" else set()
        assert {name for name, _ in real.values()} - removed <= table.names.keys()
        for spelling, name in table.names.items():
            assert tuple(real[spelling]) == (f"--{name}", spelling in table.with_value), command


@pytest.mark.process
def test_no_spelling_that_pip_accepts_is_misread(pips: list[RealOptions]) -> None:
    for pip in pips:
        for command in pip.keys() & COMMANDS.keys():
            for spelling, (name, takes_value) in pip[command].items():
                call = pip_call([command, spelling, "word"])
                if not call.is_certain:
                    # Only an abbreviation can have become ambiguous in another version.
                    assert spelling.startswith("--")
                    assert spelling != name
                    continue
                [option] = call.options
                assert (f"--{option.name}", option.value == "word") == (name, takes_value)
