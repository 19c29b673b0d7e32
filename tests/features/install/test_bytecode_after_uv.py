"""Under `dpip run`, uv's bytecode comes from dpip, and is what the real uv writes."""

from __future__ import annotations

import marshal
import os
import shlex
import shutil
import struct
import sys
from pathlib import Path
from typing import TYPE_CHECKING

import pytest
from tests.lib import interpreters, programs
from tests.lib.wheels import wheel

from dpip.tools import command_line
from dpip.tools.uv_bytecode import compile_request

if TYPE_CHECKING:
    from tests.lib.fixture_index import FixtureIndex
    from tests.lib.machine import Machine

PROJECT = (
    '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp"]\nrequires-python = ">=3.9"\n'
)
BY_DPIP, BY_UV = "dpip: bytecode for", "Bytecode compiled"
LAMP = {
    "lamp/__init__.py": b"def on():\n    return 1\n",
    "lamp/parts/switch.py": b"STATE = 'off'\n",
    "lamp/for_python_2.py": b"print 'on'\n",
    "lamp-1.0.data/scripts/lamp-tool.py": b"#!python\nprint('tool')\n",
    "lamp-1.0.data/purelib/lamp_extra.py": b"EXTRA = 1\n",
}


@pytest.fixture
def user(machine: Machine, index: FixtureIndex) -> Machine:
    """A machine with uv, whose active environment has a package and a file without bytecode."""
    index.add("lamp", wheel("lamp", "1.0", files=LAMP))
    index.add("desk", wheel("desk", "1.0"))
    machine.environ |= {
        "PATH": f"{programs.require('uv').parent}{os.pathsep}{machine.environ['PATH']}",
        "UV_DEFAULT_INDEX": index.url,
        "UV_CACHE_DIR": str(machine.home / "uv-cache"),
        "UV_PYTHON_DOWNLOADS": "never",
    }
    machine.environ.pop("PYTHONDONTWRITEBYTECODE", None)
    machine.write({"pyproject.toml": PROJECT, "pins.txt": "lamp\ndesk"})
    reset(machine)
    return machine


def reset(machine: Machine) -> None:
    shutil.rmtree(machine.project / ".venv")
    machine.create_environment()
    machine.call("uv", "pip", "install", "--no-config", "desk")
    (site,) = machine.project.glob(".venv/lib/*/site-packages")
    (site / "by_hand.py").write_text("BY_HAND = 1\n")


def files_in(folder: Path) -> dict[str, object]:
    """Return the contents of files; for bytecode its code, and whether that suits its source."""
    found: dict[str, object] = {}
    for path in folder.rglob("*"):
        name = path.relative_to(folder).as_posix()
        if path.suffix == ".pyc":
            source, content = (
                path.parent.parent / f"{path.name.split('.')[0]}.py",
                path.read_bytes(),
            )
            status = source.stat()
            is_current = content[4:16] == struct.pack(
                "<III", 0, int(status.st_mtime), status.st_size
            )
            code = marshal.loads(content[16:])
            found[name] = content[:4], is_current or content[4:16], code, code.co_filename
        elif path.is_file():
            found[name] = path.read_bytes()
    return found


@pytest.mark.process
@pytest.mark.parametrize(
    ("line", "variables", "settings"),
    [
        ("uv pip install --compile-bytecode lamp", {}, ""),
        ("uv pip sync pins.txt", {"UV_COMPILE_BYTECODE": "1"}, ""),
        ("uv sync --inexact", {}, "[tool.uv]\ncompile-bytecode = true"),
        *(
            pytest.param(*case, marks=pytest.mark.full)
            for case in (
                ("uv pip install lamp", {}, "[tool.uv.pip]\ncompile-bytecode = true"),
                ("uv pip install --compile -p .venv lamp", {"VIRTUAL_ENV": ""}, ""),
                ("uv pip install --compile --reinstall lamp desk", {}, ""),
                ("uv pip install --compile --link-mode symlink lamp", {}, ""),
                ("uv pip sync --compile --link-mode symlink pins.txt", {}, ""),
                ("uv pip sync --compile pins.txt", {"SOURCE_DATE_EPOCH": "1"}, ""),
                ("uv pip sync --compile pins.txt", {"PYTHONOPTIMIZE": "2"}, ""),
            )
        ),
    ],
)
def test_the_environment_is_that_of_plain_uv(
    user: Machine, line: str, variables: dict[str, str], settings: str
) -> None:
    user.write({"pyproject.toml": PROJECT + settings})
    assert BY_UV in user.call(*line.split(), **variables).stderr
    expected = files_in(user.project / ".venv")
    (archives,) = user.home.glob("uv-cache/archive-*")
    cached = files_in(archives)
    # The second time, the bytecode is from dpip's cache.
    for _ in range(2):
        reset(user)
        messages = user.dpip("run", "--", *line.split(), **variables).stderr
        assert (BY_DPIP in messages, BY_UV in messages) == (True, False)
        assert files_in(user.project / ".venv") == expected
    assert files_in(archives) == cached


@pytest.mark.process
def test_a_new_environment_gets_the_bytecode_of_the_last_one(user: Machine) -> None:
    del user.environ["VIRTUAL_ENV"]
    command = "run", "-vv", "--", "uv", "sync", "--compile-bytecode", "--python", sys.executable
    lookups = []
    for folder in ("first", "second"):
        messages = user.dpip(*command, UV_PROJECT_ENVIRONMENT=folder).stderr
        lookups += [
            line for line in messages.splitlines() if "and its package" in line and "lamp" in line
        ]
        assert list(user.project.glob(f"{folder}/lib/*/site-packages/lamp/parts/*/switch.*.pyc"))
    assert ["hit" in line for line in lookups] == [False, True]


@pytest.mark.process
def test_only_outdated_bytecode_is_written_again(user: Machine) -> None:
    command = "run", "--", "uv", "pip", "sync", "--compile-bytecode", "pins.txt"
    user.dpip(*command)
    (lamp,) = user.project.glob(".venv/lib/*/site-packages/lamp")
    (kept,) = lamp.glob("__pycache__/__init__.*")
    os.utime(kept, (1, 1))
    (lamp / "parts/switch.py").unlink()
    (lamp / "parts/switch.py").write_text("STATE = 'edited'\n")
    user.dpip(*command)
    (edited,) = lamp.glob("parts/__pycache__/switch.*")
    assert b"edited" in edited.read_bytes()
    assert kept.stat().st_mtime == 1


@pytest.mark.process
def test_uv_compiles_for_an_environment_that_it_has_replaced(user: Machine) -> None:
    other = interpreters.require("3.9")
    done = user.dpip("run", "--", "uv", "sync", "--compile-bytecode", "--python", other)
    assert (BY_DPIP in done.stderr, BY_UV in done.stderr) == (False, True)
    assert list(user.project.glob(".venv/lib/*/site-packages/lamp/*/__init__.cpython-39.pyc"))


@pytest.mark.process
@pytest.mark.full
def test_a_venv_file_leads_to_the_environment(user: Machine) -> None:
    (user.project / ".venv").rename(user.home / "elsewhere")
    user.write({".venv": f"{user.home / 'elsewhere'}\n"})
    done = user.dpip("run", "--", "uv", "sync", "--compile-bytecode")
    assert (BY_DPIP in done.stderr, BY_UV in done.stderr) == (True, False)
    assert list(user.home.glob("elsewhere/lib/*/site-packages/lamp/__pycache__/__init__.*"))


@pytest.mark.process
def test_no_code_of_a_wheel_runs_in_the_workers(user: Machine, index: FixtureIndex) -> None:
    mark = user.home / "has run"
    files = {"hook.pth": f"import os; os.mkdir({str(mark)!r})\n".encode(), "hook.py": b""}
    index.add("hook", wheel("hook", "1.0", files=files))
    assert BY_DPIP in user.dpip("run", "--", "uv", "pip", "install", "--compile", "hook").stderr
    assert not mark.exists()


@pytest.mark.process
def test_nothing_is_compiled_after_uv_has_failed(user: Machine) -> None:
    user.write({"pins.txt": "lamp==9"})
    user.dpip("run", "--", "uv", "pip", "sync", "--compile-bytecode", "pins.txt", code=1)
    assert not list(user.project.glob(".venv/**/*.pyc"))


@pytest.mark.parametrize(
    ("line", "variables", "settings"),
    [
        ("uv sync", {}, ""),
        ("uv sync", {}, "[tool.uv.pip]\ncompile-bytecode = true"),
        ("uv sync --no-compile-bytecode", {}, "[tool.uv]\ncompile-bytecode = true"),
        ("uv sync", {"UV_COMPILE_BYTECODE": "0"}, "[tool.uv]\ncompile-bytecode = true"),
        ("uv sync --compile --dry-run", {}, ""),
        ("uv sync --compile --active", {}, ""),
        ("uv sync --compile --script tool.py", {}, ""),
        ("uv sync --compile --tomorrow", {}, ""),
        ("uv sync --compile", {"PYC_INVALIDATION_MODE": "UNCHECKED_HASH"}, ""),
        ("uv pip install --compile --target folder lamp", {}, ""),
        ("uv pip install --compile lamp", {}, "[tool.uv.pip]\nprefix = 'folder'"),
        ("uv pip install --compile -- lamp", {}, ""),
        ("uv run --compile pytest", {}, ""),
        ("python -m uv sync --compile", {}, ""),
        ("env UV_PYTHON=3.9 uv sync --compile", {}, ""),
        ("sh -c 'uv sync --compile && pytest'", {}, ""),
    ],
)
def test_any_other_command_is_left_to_uv(
    tmp_path: Path, line: str, variables: dict[str, str], settings: str
) -> None:
    (tmp_path / "pyproject.toml").write_text(PROJECT + settings)
    environ = {"HOME": str(tmp_path), **variables}
    assert compile_request(command_line(shlex.split(line), tmp_path, environ)) is None


def test_the_python_of_an_image_is_found_as_uv_finds_it(tmp_path: Path) -> None:
    argv = ["uv", "--directory", "app", "pip", "install", "--compile", "--no-cache", "lamp"]
    request = compile_request(command_line(argv, tmp_path, {"UV_SYSTEM_PYTHON": "1"}))
    assert request is not None
    assert not request.needs_virtual
    assert " ".join(request.find_python) == (
        "uv python find --directory app --no-cache --no-project --system default"
    )
    assert " ".join(request.argv) == (
        "uv --directory app pip install --no-cache lamp --no-compile-bytecode"
    )
