"""The tree of commands: dispatch, suggestions, and the commands that docs and messages name."""

from __future__ import annotations

import functools
import json
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.programs import ROOT

from dpip import command_table
from dpip.__main__ import main
from dpip.cli.arguments import subcommands
from dpip.cli.command_tree import all_parsers, hint_for
from dpip.cli.main import usage
from dpip.client.command import pip_commands
from dpip.command_table import OTHER_NAMES

PIP = pip_commands.LOCAL | pip_commands.REMOTE
SHARED_WITH_PIP = {"config debug", "config edit", "index versions"}
ARGV = r"dpip((?:\s[a-z][a-z-]*(?![\w.=/:]))+)"
IN_TEXT = re.compile(rf"(?:(?<![\w`])`|<code>|\$ ){ARGV}")
IN_CODE = re.compile(rf"(?m)(?:^ *|&& |; ){ARGV}")
EXAMPLE = re.compile(r"(?m)`dpip\s([^`]+)`|(?:^ *|=\S+ |sudo |RUN |run: |&& |\$\()dpip ([^\n`]+)")

parsers = functools.cache(lambda: all_parsers(command_table))


def exists(argv: list[str]) -> bool:
    """Return whether the arguments name a command, as far as it has subcommands."""
    if argv[0] not in parsers() or " ".join(argv[:2]) in SHARED_WITH_PIP:
        return argv[0] in PIP
    parser = parsers()[argv[0]]
    for arg in argv[1:]:
        if not (children := subcommands(parser)):
            break
        if arg not in children:
            return False
        parser = children[arg]
    return True


def mentions(path: Path) -> Iterator[list[str]]:
    text = path.read_text("utf-8")
    found = IN_TEXT.findall(text)
    for block in re.findall(r"(?ms)^ *```(?:sh|bash|console|powershell)\n(.*?)^ *```", text):
        found += IN_CODE.findall(block.replace("\n", " \n"))
    return (arguments.split() for arguments in found)


def test_every_command_that_is_mentioned_exists() -> None:
    paths = [
        path
        for folder in ("src", "docs", "deploy", "demo")
        for path in (ROOT / folder).rglob("*")
        if path.suffix in {".py", ".md", ".html", ".yml"}
    ]
    paths += [ROOT / f"{name}.md" for name in ("README", "ARCHITECTURE", "CONTRIBUTING")]
    found = [(path, argv) for path in paths for argv in mentions(path)]
    assert len(found) > 300
    assert [(path.name, " ".join(argv)) for path, argv in found if not exists(argv)] == []


def unknown_options(text: str) -> list[str]:
    """Return the options in a page's examples that their commands do not have."""
    unknown = []
    for example in re.findall(EXAMPLE, text.replace("\\\n", " ")):
        words = re.split(r" -- |[|&;#()]", "".join(example))[0].split()
        names = (" ".join(words[:count]) for count in range(len(words), 0, -1))
        command = next(filter(parsers().__contains__, names), None)
        if command and command not in command_table.RAW_COMMANDS:
            options = re.findall(r"(?<!\S)\[?(--?[a-zA-Z][\w-]*)", " ".join(words))
            known = parsers()[command]._option_string_actions
            unknown += [f"{command} {option}" for option in options if option not in known]
    return unknown


def test_every_option_in_an_example_exists() -> None:
    pages = [ROOT / "README.md", *(ROOT / "docs").rglob("*.md")]
    found = {page.name: unknown_options(page.read_text("utf-8")) for page in pages}
    assert {name: options for name, options in found.items() if options} == {}


def test_a_wrong_option_in_an_example_is_noticed() -> None:
    page = (
        "Run `dpip store gc\n--cached` or `dpip run -- uv sync --frozen`.\n"
        "```sh\nsudo -u dpip DPIP_HOME=x dpip block --undo \\\n  --because # no --reason\n```\n"
    )
    assert unknown_options(page) == ["store gc --cached", "block --because"]


def test_a_mention_of_a_wrong_command_is_noticed(tmp_path: Path) -> None:
    page = tmp_path / "page.md"
    page.write_text(
        "dpip is fast. Run `dpip gc`, `dpip node\nlog` or `dpip store pin flask`.\n"
        "```sh\ndpip rules route rm acme\ndpip rules\ndpip freeze\n```\n"
    )
    wrong = [" ".join(argv) for argv in mentions(page) if not exists(argv)]
    assert wrong == ["gc", "node log", "rules route rm acme"]


def test_what_is_suggested_exists_and_what_was_typed_does_not() -> None:
    for typed, meant in OTHER_NAMES.items():
        assert exists(meant.split()), meant
        assert not exists(typed.split()), typed


def test_subcommands_have_one_word_for_one_thing() -> None:
    words = {name.split()[-1] for name in parsers() if not name.startswith("ipfs ")}
    assert words.isdisjoint({"rm", "drop", "ls"})


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("gc --cache", "store gc"),
        ("verify", "store verify"),
        ("fsck", "store verify"),
        ("pin", "store pin"),
        ("pin add flask", "store pin"),
        ("pin list", "store pins"),
        ("unblock flask", "block --undo"),
        ("who-has flask", "rules who-has"),
        ("route set acme private", "rules route set"),
        ("recover", "node recover"),
        ("service install", "node service install"),
        ("add flask", "install"),
        ("cat", "ipfs cat"),
        ("stoer", "store"),
    ],
)
def test_an_unknown_command_gets_one_suggestion(typed: str, meant: str) -> None:
    assert hint_for(typed.split(), PIP, command_table) == f"did you mean `dpip {meant}`?"


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("node status", "dpip status"),
        ("mirror verify", "dpip store verify"),
        ("private token rm ci", "remove"),
        ("index drop example.org", "remove"),
        ("peers ls", "list"),
        ("ipfs key remove old", "rm"),
        ("rules explian", "explain"),
        ("resolve --python-ver 3.13 flask", "--python-version"),
        ("status --jsn", "--json"),
    ],
)
def test_an_unknown_subcommand_or_option_gets_a_suggestion(
    capsys: pytest.CaptureFixture[str], typed: str, meant: str
) -> None:
    with pytest.raises(SystemExit):
        main(typed.split())
    assert f"did you mean `{meant}`?" in capsys.readouterr().err


def test_pips_options_before_a_command_of_dpip(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--python", "env/bin/python", "resolve", "flask"]) == 2
    assert "begin with `dpip resolve`" in capsys.readouterr().err


def test_options_may_stand_anywhere(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    home = ["--home", str(tmp_path)]

    def answer(*argv: str) -> list[str]:
        assert main([*argv, "--json"]) == 0
        return [entry["action"] for entry in json.loads(capsys.readouterr().out)]

    assert answer("rules", *home, "allow", "flask==1", "--why", "fix") == ["allow"]
    assert answer("block", "flask", *home, "click", "--why", "bad") == ["block", "block"]
    assert answer("block", "flask", "--undo", *home) == ["unblock"]
    assert answer("rules", *home) == answer("rules", "list", *home) == ["block", "allow"]
    assert len(answer("rules", "--log", "list", *home)) == 4
    assert main(["rules", "--log", *home]) == 0
    assert not re.search(r"(?m): *$", capsys.readouterr().out)
    assert main(["block", "flask", *home]) == 2
    assert "--why" in capsys.readouterr().err


def test_help_fits_a_terminal() -> None:
    assert max(map(len, usage(command_table).splitlines())) < 80
