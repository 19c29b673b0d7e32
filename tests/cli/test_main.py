from __future__ import annotations

import json
import subprocess
import sys
from pathlib import Path

import pytest
from tests.node.nodes import dpip

from dpip import __version__
from dpip.cli import main
from dpip.cli.command_tree import TOP_LEVEL
from dpip.cli.commands import pip

pytestmark = pytest.mark.process


def test_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["--version"]) == 0
    assert capsys.readouterr().out == f"dpip {__version__}\n"


def test_help_names_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert main.main(["--help"]) == 0
    out = capsys.readouterr().out
    assert all(f"\n  {name} " in out for name in TOP_LEVEL)


def test_help_begins_with_what_people_look_for(capsys: pytest.CaptureFixture[str]) -> None:
    main.main(["--help"])
    names = [
        line.split()[0] for line in capsys.readouterr().out.splitlines() if line.startswith("  ")
    ]
    assert [name for name in names if name != "$"][:3] == ["install", "run", "resolve"]
    assert names.index("mirror") < names.index("ipfs")


@pytest.mark.parametrize(
    ("word", "meant"),
    [
        ("mirrr", "dpip mirror"),
        ("isntall", "dpip install"),
        ("start", "dpip node start"),
        ("yank", "dpip private yank"),
        ("Peers", "dpip peers"),
    ],
)
def test_an_unknown_command_suggests_the_nearest(
    capsys: pytest.CaptureFixture[str], word: str, meant: str
) -> None:
    assert main.main([word]) == 2
    assert f"`{meant}`" in capsys.readouterr().err


def test_an_unknown_command_starts_no_node() -> None:
    for words in (["mirrr"], ["-q", "mirrr"], ["install", "--help"], ["index", "versions", "-h"]):
        dpip(*words, VIRTUAL_ENV=sys.prefix)
    assert dpip("status").returncode == 6


@pytest.mark.parametrize(
    ("words", "message"),
    [
        (["store", "unpin", "a\udcff"], "an argument is not valid UTF-8"),
        (["resolve", "-i", "http://me:secret@[x", "a"], "an index URL has an invalid host"),
    ],
)
def test_malformed_arguments_get_an_error(
    capsys: pytest.CaptureFixture[str], words: list[str], message: str
) -> None:
    assert main.main(words) == 2
    assert capsys.readouterr().err.startswith(f"error: {message}\n")


def test_an_unknown_action_suggests_the_nearest(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main.main(["mirror", "snyc"])
    assert "did you mean `sync`?" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "is_for_pip"),
    [
        ("index versions flask", True),
        ("index --pre versions flask", True),
        ("index list", False),
        ("config debug", True),
        ("config edit --editor vi", True),
        ("config --user list", True),
        ("config get global.index-url", True),
        ("config set install.timeout 9", True),
        ("config list", False),
        ("config get --home ./a.b port", False),
        ("config get index_url", False),
        ("config set index_url https://index.example/simple/", False),
        ("config", False),
    ],
)
def test_commands_that_pip_has_too(
    monkeypatch: pytest.MonkeyPatch, line: str, is_for_pip: bool
) -> None:
    given: list[list[str]] = []

    def run_raw(argv: list[str]) -> int:
        given.append(argv)
        return 0

    monkeypatch.setattr(pip, "run_raw", run_raw)
    monkeypatch.setattr(main, "_run", lambda *_: 0)
    assert main.main(line.split()) == 0
    assert given == ([line.split()] if is_for_pip else [])


def test_help_of_a_command(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as exit_:
        main.main(["help", "mirror", "init"])
    assert exit_.value.code == 0
    assert "usage: dpip mirror init" in capsys.readouterr().out
    assert main.main(["run", "--help"]) == 0
    assert "usage: dpip run" in capsys.readouterr().out


def test_every_command_with_data_takes_a_home(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "usual"))
    other = ["--home", str(tmp_path / "other")]
    assert main.main(["rules", "route", "set", "acme", "private", *other]) == 0
    for words, expected in (([], {}), (other, {"acme": "private"})):
        assert main.main(["rules", "route", "list", "--json", *words]) == 0
        assert json.loads(capsys.readouterr().out) == expected
        assert main.main(["private", "list", "--json", *words]) == 0
        assert json.loads(capsys.readouterr().out) == []


def test_the_command_line_imports_nothing_heavy() -> None:
    code = (
        "import sys; from dpip.cli import main; main.main(['--version']); "
        "bad = {'rich','asyncio','aiohttp','http.client','urllib3','msgspec','sqlite3',"
        "'argparse','packaging','tomllib','platformdirs'} & set(sys.modules); "
        "sys.exit(repr(sorted(bad)) if bad else 0)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


def test_run_starts_its_command_without_the_slow_parts_of_the_standard_library() -> None:
    """Together they took a quarter of the time that `dpip run` adds to a command."""
    code = (
        "import sys, dpip.cli.commands.pip, dpip.client.environment, dpip.client.node_link, "
        "dpip.client.pip_bypasses, dpip.features.guard.tool_runs, dpip.features.team.status; "
        "print(*{'ast','configparser','dataclasses','http.client','ssl'} & set(sys.modules))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.split() == []


def test_a_port_and_a_flag_are_read_without_msgspec() -> None:
    load = "s.load({'port': 4747, 'offline': True}, environ={})"
    code = f"import sys, dpip.settings as s; {load}; sys.exit('msgspec' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


def test_a_home_without_settings_is_read_without_msgspec() -> None:
    code = "import sys, dpip.settings as s; s.load(environ={}); sys.exit('msgspec' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0
