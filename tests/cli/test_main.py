from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.wheels import wheel

from dpip import __version__, command_table
from dpip.__main__ import main
from dpip.base.errors import UsageError
from dpip.base.system.processes import HAS_PROC
from dpip.cli.command_tree import top_level
from dpip.cli.commands import pip
from dpip.cli.main import run_command_line

pytestmark = pytest.mark.process

SLOW_MODULES = {"dataclasses", "platformdirs", "sqlite3", "dpip.features.team"}
LIST_MODULES = """
import sys
from dpip.__main__ import main
main(sys.argv[1:])
print(*sys.modules)
"""


def test_version(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--version"]) == 0
    assert capsys.readouterr().out == f"dpip {__version__}\n"


def test_help_names_every_command(capsys: pytest.CaptureFixture[str]) -> None:
    assert main(["--help"]) == 0
    out = capsys.readouterr().out
    assert all(f"\n  {name} " in out for name in top_level(command_table))


def test_help_begins_with_what_people_look_for(capsys: pytest.CaptureFixture[str]) -> None:
    main(["--help"])
    names = [
        line.split()[0] for line in capsys.readouterr().out.splitlines() if line.startswith("  ")
    ]
    assert [name for name in names if name != "$"][:3] == ["install", "run", "resolve"]
    assert names.index("mirror") < names.index("ipfs")


@pytest.mark.full_except("isntall-dpip install", "start-dpip node start")
@pytest.mark.parametrize(
    ("arg", "meant"),
    [
        ("mirrr", "dpip mirror"),
        ("isntall", "dpip install"),
        ("start", "dpip node start"),
        ("yank", "dpip private yank"),
        ("Peers", "dpip peers"),
        ("poetry", "dpip run -- poetry …"),
        ("uv publish --token s3cret", "dpip run -- uv …"),
    ],
)
def test_an_unknown_command_suggests_the_nearest(
    capsys: pytest.CaptureFixture[str], arg: str, meant: str
) -> None:
    assert main(arg.split()) == 2
    assert f"`{meant}`" in capsys.readouterr().err


def test_an_unknown_command_starts_no_node() -> None:
    for argv in (["mirrr"], ["-q", "mirrr"], ["install", "--help"], ["index", "versions", "-h"]):
        dpip(*argv, VIRTUAL_ENV=sys.prefix)
    assert dpip("status").returncode == 6


@pytest.mark.parametrize(
    ("argv", "message"),
    [
        (["store", "unpin", "a\udcff"], "an argument is not valid UTF-8"),
        (["resolve", "-i", "http://me:secret@[x", "a"], "an index URL has an invalid host"),
    ],
)
def test_malformed_arguments_get_an_error(
    capsys: pytest.CaptureFixture[str], argv: list[str], message: str
) -> None:
    assert main(argv) == 2
    assert capsys.readouterr().err.startswith(f"error: {message}\n")


def test_an_unknown_action_suggests_the_nearest(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(["mirror", "snyc"])
    assert "did you mean `sync`?" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "is_for_pip"),
    [
        ("index versions flask", True),
        ("index --pre versions flask", True),
        ("index list", False),
        ("index publish --home versions", False),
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

    def run_raw(argv: list[str], _table: object) -> int:
        given.append(argv)
        return 0

    monkeypatch.setattr(pip, "run_raw", run_raw)
    monkeypatch.setattr("dpip.cli.main._run", lambda *_: 0)
    assert main(line.split()) == 0
    assert given == ([line.split()] if is_for_pip else [])


def test_help_of_a_command(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as exit_:
        main(["help", "mirror", "init"])
    assert exit_.value.code == 0
    assert "usage: dpip mirror init" in capsys.readouterr().out
    assert main(["run", "--help"]) == 0
    assert "usage: dpip run" in capsys.readouterr().out


def test_every_command_with_data_takes_a_home(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "usual"))
    other = ["--home", str(tmp_path / "other")]
    assert main(["rules", "route", "set", "acme", "private", *other]) == 0
    for argv, expected in (([], {}), (other, {"acme": "private"})):
        assert main(["rules", "route", "list", "--json", *argv]) == 0
        assert json.loads(capsys.readouterr().out) == expected
        assert main(["private", "list", "--json", *argv]) == 0
        assert json.loads(capsys.readouterr().out) == []


def test_commands_use_the_table_that_they_are_given(capsys: pytest.CaptureFixture[str]) -> None:
    def refuse(_settings: object) -> None:
        raise UsageError("refused by this table")

    table: Any = SimpleNamespace(**vars(command_table))
    table.setting_checks = lambda _name: [refuse]
    assert run_command_line(["config", "set", "port", "5000"], table) == 2
    assert "refused by this table" in capsys.readouterr().err


def test_the_commands_of_the_core_load_without_the_table_and_the_features() -> None:
    modules = {name: module for name, (module, _) in command_table.COMMANDS.items()}
    of_core = {module for module in modules.values() if module.startswith("cli.")}
    assert modules["store verify"] in of_core
    forbidden = ("command_table", "compose", "features")
    lines = ["import sys", *(f"sys.modules['dpip.{name}'] = None" for name in forbidden)]
    lines += [f"import dpip.{module}" for module in ("cli.main", "cli.commands.pip", *of_core)]
    subprocess.run([sys.executable, "-c", "\n".join(lines)], check=True)


def test_the_command_line_imports_nothing_heavy() -> None:
    code = (
        "import sys; from dpip.__main__ import main; main(['--version']); "
        "bad = {'rich','asyncio','aiohttp','http.client','urllib3','msgspec','sqlite3',"
        "'argparse','packaging','tomllib','platformdirs'} & set(sys.modules); "
        "sys.exit(repr(sorted(bad)) if bad else 0)"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr


@pytest.mark.skipif(not HAS_PROC, reason="only a forked proxy has its libraries to itself")
def test_run_does_without_the_slow_libraries(tmp_path: Path) -> None:
    """A command with nothing to do would spend much of its time on importing them."""
    (tmp_path / "pyproject.toml").write_text('[project]\nname = "app"\n')
    (uv := tmp_path / "uv").symlink_to(shutil.which("true") or "")
    bundles = dict.fromkeys(("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"), "")
    environ = os.environ | bundles | {"DPIP_HOME": str(tmp_path / "home")}
    environ["PIP_CONFIG_FILE"] = os.devnull
    with node(tmp_path / "home", "--index-url", "http://127.0.0.1:9/simple/"):
        # The first run makes a certificate.
        for _ in range(2):
            command = [sys.executable, "-c", LIST_MODULES, "run", str(uv), "sync"]
            loaded = subprocess.check_output(command, env=environ, cwd=tmp_path, text=True).split()
    assert "urllib3" not in loaded
    assert "logging" not in loaded
    assert "dpip.client.proxy.proxy" in loaded
    assert set(loaded) & SLOW_MODULES == set()


@pytest.mark.process
@pytest.mark.skipif(sys.version_info < (3, 15), reason="older Pythons ignore `__lazy_modules__`")
@pytest.mark.parametrize("name", ["status", "outdated"])
def test_a_command_that_only_asks_the_node_does_not_import_its_libraries(
    running_node: LocalNode, index: FixtureIndex, tmp_path: Path, name: str
) -> None:
    index.add("lamp", wheel("lamp", "1.0"))
    (tmp_path / "requirements.txt").write_text("lamp==1.0")
    environ = os.environ | {"DPIP_HOME": str(running_node.home), "PIP_INDEX_URL": index.url}
    command = [sys.executable, "-c", LIST_MODULES, name]
    loaded = subprocess.check_output(command, env=environ, cwd=tmp_path, text=True).split()
    assert {"status": "status:", "outdated": "Checked"}[name] in loaded
    assert set(loaded) & {"aiohttp", "koinode", "dpip.ipfs.disk"} == set()


def test_a_port_and_a_flag_are_read_without_msgspec() -> None:
    load = "s.load({'port': 4747, 'offline': True}, environ={})"
    code = f"import sys, dpip.settings as s; {load}; sys.exit('msgspec' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


def test_a_home_without_settings_is_read_without_msgspec() -> None:
    code = "import sys, dpip.settings as s; s.load(environ={}); sys.exit('msgspec' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


@pytest.mark.skipif(sys.platform == "win32", reason="a closed pipe is another error there")
def test_a_command_whose_reader_has_gone_ends_quietly() -> None:
    reading, writing = os.pipe()
    os.close(reading)
    with os.fdopen(writing, "wb") as pipe:
        done = subprocess.run(
            [sys.executable, "-m", "dpip", "rules"],
            stdout=pipe,
            stderr=subprocess.PIPE,
            env={**os.environ, "PYTHONUNBUFFERED": ""},
            check=False,
        )
    assert (done.returncode, b"BrokenPipeError" in done.stderr) == (141, False)
