"""The command lines of pip-compile and `uv pip compile` work."""

from __future__ import annotations

import re
import subprocess
import sys
from pathlib import Path

import pytest
from tests.features.resolve.oracle import SOLVED, try_seed
from tests.features.resolve.resolving import BACKEND, Resolve
from tests.lib import programs
from tests.lib.wheels import wheel

from dpip.__main__ import main
from dpip.cli.arguments import Parser
from dpip.features.resolve.aliases import add_aliases

pytestmark = pytest.mark.process

FILES = {
    "r.in": "lamp[big]\n",
    "ranges.txt": "lamp[big]>=1\n",
    "requirements": "lamp[big]\n",
    "report.py": '# /// script\n# dependencies = ["lamp[big]"]\n# ///\n',
    "pyproject.toml": '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp[big]"]\n',
}
BOTH = "bulb==1.0\nlamp==1.0\n"


@pytest.fixture(autouse=True)
def project(resolve: Resolve) -> None:
    lamp = wheel("lamp", "1.0", requires=['bulb ; extra == "big"'], extras=["big"])
    resolve.index.add("lamp", lamp)
    resolve.index.add("bulb", wheel("bulb", "1.0"), wheel("bulb", "2.0b1"))
    for name, text in FILES.items():
        Path(name).write_text(text)


@pytest.mark.full_except("5")
@pytest.mark.parametrize("seed", [5, 9, 20])
def test_random_indexes(seed: int, tmp_path_factory: pytest.TempPathFactory) -> None:
    """These have a pin that could move, `no-index`, and a forbidden file."""
    assert SOLVED in try_seed(seed, tmp_path_factory.mktemp("oracle"))


@pytest.mark.parametrize("name", FILES)
def test_a_file_is_read_and_never_overwritten(resolve: Resolve, name: str) -> None:
    assert resolve(f"{name} --no-annotate -o -") == (BOTH, "")
    assert not Path("-").exists()
    assert "is an input" in resolve(f"{name} --upgrade -o ./{name}", code=2).err
    assert Path(name).read_text() == FILES[name]


def test_a_lock_file_may_be_its_own_input(resolve: Resolve) -> None:
    Path("lock.txt").write_text(BOTH)
    resolve("lock.txt -o lock.txt --generate-hashes")
    assert "--hash" in Path("lock.txt").read_text()


@pytest.mark.parametrize(
    ("command", "arguments"),
    [
        ("resolve", "missing.in"),
        ("resolve", "pyproject.toml[dev]"),
        ("resolve", "run.sh"),
        ("pack", "run.sh -o a.pyz"),
        ("pack", "r.in -o a.pyz"),
        ("rules", "explain report.py"),
    ],
)
def test_the_name_of_a_file_reaches_no_index(
    resolve: Resolve, command: str, arguments: str
) -> None:
    Path("run.sh").write_text("exit")
    err = resolve(arguments, command=command, code=2).err
    assert re.search("is a file, not a package|cannot read missing.in", err)
    assert not resolve.index.requests


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ("--allow-unsafe --strip-extras --no-header --resolver=backtracking", BOTH),
        ("--no-emit-index-url --rebuild --format requirements.txt --python 3.12", BOTH),
        ("--no-strip-extras", "bulb==1.0\nlamp[big]==1.0\n"),
        ("--unsafe-package bulb", "lamp==1.0\n"),
        ("--unsafe-package bulb --allow-unsafe", BOTH),
        ("--prerelease allow", "bulb==2.0b1\nlamp==1.0\n"),
        ("--constraints beta.txt", "bulb==2.0b1\nlamp==1.0\n"),
        ("--excludes beta.txt", "# Excluded: bulb\nlamp==1.0\n"),
        ("--no-build --emit-build-options", f"--only-binary :all:\n\n{BOTH}"),
    ],
)
def test_their_options(resolve: Resolve, options: str, expected: str) -> None:
    Path("beta.txt").write_text("bulb==2.0b1")
    assert resolve(f"r.in --no-annotate {options}") == (expected, "")


@pytest.mark.parametrize(
    ("line", "message"),
    [
        ("resolve r.in --dry-run", "dpip lacks this option of pip-compile"),
        ("resolve r.in --resolver legacy", "invalid choice"),
        ("prefetch --with r.in", "r.in is a file, not a package"),
    ],
)
def test_refused_options(line: str, message: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        main(line.split())
    assert message in capsys.readouterr().err


def test_aliases_are_in_the_reference_and_not_in_the_help() -> None:
    parser = Parser()
    add_aliases(parser)
    reference = (programs.ROOT / "docs/reference/pip-compile.md").read_text("utf-8")
    aliases = {name for action in parser._actions[1:] for name in action.option_strings}
    assert not aliases - set(re.findall(r"`(-[\w-]+)", reference))
    assert not aliases & set(parser.format_help().split())


def test_what_only_pip_compile_would_read_is_named(resolve: Resolve) -> None:
    resolve.index.switches.max_age = 600
    assert resolve("r.in").err == ""
    Path("pyproject.toml").write_text("[tool.pip-tools]\ngenerate-hashes = true")
    assert "pyproject.toml: [tool.pip-tools] is ignored" in resolve("r.in").err
    assert resolve("r.in --no-config").err == ""
    Path("r.txt").write_text(BOTH)
    assert "add `-o r.txt` to keep its pins" in resolve("r.in --no-config").err


def make_project_that_needs_a_build() -> None:
    requires = ['lamp ; extra == "dev"', 'bulb ; extra == "test"']
    built = wheel("app", "1", requires=requires, extras=["dev", "test"])
    Path(built.filename).write_bytes(built.content)
    Path("backend.py").write_text(BACKEND.format(log="builds", source=".", wheel=built.filename))
    system = 'requires = []\nbuild-backend = "backend"\nbackend-path = ["."]'
    Path("pyproject.toml").write_text(f"[build-system]\n{system}")


def test_extras_that_only_a_build_shows(resolve: Resolve) -> None:
    make_project_that_needs_a_build()
    assert resolve("pyproject.toml --no-annotate --all-extras") == (BOTH, "")
    assert resolve("pyproject.toml --no-annotate --extra dev,test") == (BOTH, "")
    assert "its extras: dev, test" in resolve("pyproject.toml --extra docs", code=2).err


def test_pack_says_that_the_wheel_of_a_project_lacks_a_module(resolve: Resolve) -> None:
    make_project_that_needs_a_build()
    printed = resolve(". -m manage:main --python-version 3.12 -o a.pyz", command="pack", code=1)
    assert "the wheel of app lacks it" in printed.err


def test_no_warning_about_a_python_that_a_marker_excludes(resolve: Resolve) -> None:
    resolve.index.add("bulb", wheel("bulb", "3.0", requires_python=">=3.12"))
    out, err = resolve("bulb --universal --python-version 3.10")
    assert "bulb==3.0 ; python_full_version >= '3.12'" in out
    assert err == ""


def test_the_marker_of_an_override_is_written_as_by_uv(resolve: Resolve) -> None:
    Path("r.in").write_text("lamp ; os_name != 'java'\nbulb ; os_name != 'java'")
    Path("o.txt").write_text("lamp==1.0 ; sys_platform != 'aix'\nbulb==1.0")
    line = "r.in --overrides o.txt --no-strip-markers --no-annotate --no-header --no-cache"
    line += f" --default-index {resolve.index.url}"
    uv = [str(programs.require("uv")), "pip", "compile", "-q", "--python", sys.executable]
    expected = "bulb==1.0\nlamp==1.0 ; sys_platform != 'aix'\n"
    assert resolve(line).out == subprocess.check_output([*uv, *line.split()], text=True) == expected


def test_a_path_that_cannot_be_read_is_no_full_disk(resolve: Resolve) -> None:
    # Unlike a missing permission, a name that is too long also stops root.
    assert "error: cannot use" in resolve(f"./{'a' * 300}", code=1).err
