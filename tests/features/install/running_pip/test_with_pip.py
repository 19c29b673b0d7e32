"""pip does the job, as it does here for lack of a node, and dpip compiles."""

from __future__ import annotations

import contextlib
import marshal
import os
import shutil
import signal
import subprocess
import sys
import venv
import warnings
import zipfile
from pathlib import Path

import pytest
from tests.features.install.sides import without_node
from tests.lib.systems import not_on_windows
from tests.lib.wheels import wheel, zip_bytes

from dpip.base.system.children import Children
from dpip.client.environments.target_environment import pip_process
from dpip.client.run.node_session import NodeSession
from dpip.features.install.bytecode import bytecode
from dpip.features.install.bytecode.workers import Workers
from dpip.features.install.commands import run as run_pip
from dpip.features.install.pip_command.environment import PipCommand
from dpip.features.install.running_pip.with_pip import KeptBuilds

pytestmark = pytest.mark.process
FILES = {
    "demo/large.py": b"x = 1\n" + b"#" * 2 * bytecode.BYTES_PER_TASK,
    "demo/broken.py": b"print 'old'\n",
    "demo/warns.py": b"x = 1 is 1\n",
    "demo/with, comma.py": b"",
    "demo.pth": b"import os; open(os.environ['MARK'], 'w').close()\n",
    "demo-1.0.data/scripts/shipped.py": b"#!python\n",
    "demo-1.0.dist-info/entry_points.txt": b"[console_scripts]\ngenerated.py = demo:main\n",
}


@pytest.fixture
def environ(tmp_path: Path) -> dict[str, str]:
    for archive in (wheel("demo", "1.0", files=FILES), wheel("other", "1.0")):
        (tmp_path / archive.filename).write_bytes(archive.content)
    venv.create(tmp_path / "venv", symlinks=True)
    return {
        **os.environ,
        "DPIP_HOME": str(tmp_path / "home"),
        "MARK": str(tmp_path / "mark"),
        "PIP_CONFIG_FILE": os.devnull,
        "PIP_DISABLE_PIP_VERSION_CHECK": "1",
        "PIP_FIND_LINKS": str(tmp_path),
        "PIP_NO_INDEX": "1",
    }


def pip(tmp_path: Path, *argv: str) -> list[str]:
    return [sys.executable, "-m", "pip", "--python", str(tmp_path / "venv/bin/python"), *argv]


def contents(folder: Path) -> dict[Path, bytes]:
    """Bytecode has the time of its source."""
    files = (path for path in folder.rglob("*") if path.is_file() and not path.is_symlink())
    return {path: b"" if path.suffix == ".pyc" else path.read_bytes() for path in files}


def test_the_environment_is_as_pip_leaves_it(
    environ: dict[str, str], tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    folder = tmp_path / "venv"
    subprocess.run(pip(tmp_path, "install", "other", "--no-compile"), env=environ, check=True)
    before = contents(folder)
    shutil.copytree(folder, tmp_path / "copy", symlinks=True)
    capfd.readouterr()
    subprocess.run(pip(tmp_path, "install", "demo"), env=environ, check=True)
    expected, output = contents(folder), capfd.readouterr()
    assert sum(path.suffix == ".pyc" for path in expected) == 5
    shutil.rmtree(folder)
    (tmp_path / "copy").rename(folder)

    assert run_pip(pip(tmp_path, "install", "demo"), NodeSession(environ)) == 0
    assert (contents(folder), capfd.readouterr()) == (expected, output)
    assert not (tmp_path / "mark").exists()
    assert run_pip(pip(tmp_path, "uninstall", "-y", "demo"), NodeSession(environ)) == 0
    assert contents(folder) == before
    assert not [*folder.rglob("demo*")]


def test_what_pip_has_installed_before_it_failed_is_compiled(
    environ: dict[str, str], tmp_path: Path
) -> None:
    archive = wheel("app", "1.0", requires=["other"])
    (tmp_path / archive.filename).write_bytes(archive.content)
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "app").write_text("a file where pip needs a folder")

    assert run_pip(pip(tmp_path, "install", "app"), NodeSession(environ)) == 1

    assert list(site.glob("other/__pycache__/__init__.*.pyc"))
    assert ".pyc" in (site / "other-1.0.dist-info/RECORD").read_text()


def test_the_same_sources_are_compiled_once_whatever_record_claims(
    environ: dict[str, str], tmp_path: Path
) -> None:
    (tmp_path / "home").mkdir()
    path = tmp_path / "other-1.0-py3-none-any.whl"
    with zipfile.ZipFile(path) as archive:
        members = {name: archive.read(name) for name in archive.namelist()}

    def install(source: bytes) -> tuple[bytes, set[int]]:
        """Return what the module prints, and the inodes in the store: a new entry has a new one."""
        path.write_bytes(zip_bytes(members | {"other/__init__.py": source}))
        assert (
            run_pip(pip(tmp_path, "install", "--force-reinstall", "other"), NodeSession(environ))
            == 0
        )
        argv = [str(tmp_path / "venv/bin/python"), "-c", "import other"]
        entries = {each.stat().st_ino for each in tmp_path.glob("home/bytecode/*")}
        return subprocess.check_output(argv).strip(), entries

    printed, entries = install(b"print(1)")
    assert (printed, len(entries)) == (b"1", 1)
    assert install(b"print(1)") == (b"1", entries)
    printed, entries = install(b"print(2)")
    assert (printed, len(entries)) == (b"2", 2)


# These stop dpip from within one of its children, so at a known moment.
STOPPING_START = """
import os, signal, sys, time
if "install" in sys.argv:
    os.kill(int(os.environ["DPIP_PID"]), signal.SIGTERM)
    time.sleep(20)
"""
INTERRUPTED_END = """
import atexit, os, signal, sys
def end_as_after_ctrl_c():
    os.kill(int(os.environ["DPIP_PID"]), signal.SIGINT)
    os._exit(1)
if "install" in sys.argv:
    atexit.register(end_as_after_ctrl_c)
"""
STOPPING_COMPILER = """
import builtins, os, signal, sys
def stopping_compile(*arguments, real=compile, **options):
    os.kill(int(os.environ["DPIP_PID"]), signal.SIGTERM)
    return real(*arguments, **options)
def simplefilter(*_, **__):
    if sys.flags.no_site:
        builtins.compile = stopping_compile
"""


def install_until_stopped(tmp_path: Path, environ: dict[str, str]) -> int:
    code = "import os, sys; from dpip.features.install.commands import run as run_pip; "
    code += "from dpip.client.run.node_session import NodeSession; "
    code += (
        "sys.exit(run_pip(sys.argv[1:], NodeSession({**os.environ, 'DPIP_PID': str(os.getpid())})))"
    )
    command = [sys.executable, "-c", code, *pip(tmp_path, "install", "demo")]
    # The pipes stay open until the last process that has inherited them ends.
    return subprocess.run(command, env=environ, capture_output=True, check=False).returncode


def test_a_stopped_command_does_not_go_on_installing(
    environ: dict[str, str], tmp_path: Path
) -> None:
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "stop.py").write_text(STOPPING_START)
    (site / "stop.pth").write_text("import stop\n")
    assert install_until_stopped(tmp_path, environ) == 128 + signal.SIGTERM
    assert not (site / "demo").exists()


def test_nothing_is_compiled_after_ctrl_c(environ: dict[str, str], tmp_path: Path) -> None:
    (site,) = tmp_path.glob("venv/lib/*/site-packages")
    (site / "stop.py").write_text(INTERRUPTED_END)
    (site / "stop.pth").write_text("import stop\n")
    assert install_until_stopped(tmp_path, environ) == 1
    assert (site / "demo").exists()
    assert not (site / "demo/__pycache__").exists()


def test_a_command_that_is_stopped_while_compiling_leaves_nothing_unrecorded(
    environ: dict[str, str], tmp_path: Path
) -> None:
    (tmp_path / "path").mkdir()
    # Only the workers run without `site`, and they call this function first.
    module = Path(warnings.__file__).read_text() + STOPPING_COMPILER
    (tmp_path / "path/warnings.py").write_text(module)
    before = contents(tmp_path / "venv")
    stopped = install_until_stopped(tmp_path, environ | {"PYTHONPATH": str(tmp_path / "path")})
    assert stopped == 128 + signal.SIGTERM
    assert [*tmp_path.glob("venv/**/large.py")]
    assert run_pip(pip(tmp_path, "uninstall", "-y", "demo"), NodeSession(environ)) == 0
    assert contents(tmp_path / "venv") == before


@pytest.fixture
def commands(monkeypatch: pytest.MonkeyPatch) -> list[list[str]]:
    found: list[list[str]] = []

    def run(_children: Children, command: list[str], _: object) -> int:
        found.append(command)
        return 0

    monkeypatch.setattr(Children, "run", run)
    return found


@pytest.mark.parametrize(
    ("line", "setting", "is_ours"),
    [
        ("install -U a -e .", "", True),
        ("install a", "[download]\nno-compile = 0", True),
        ("download a", "", False),
        ("install a --no-compile", "", False),
        ("install a --no-comp", "", False),
        ("install a --compile", "", True),
        ("install a", "PIP_NO_COMPILE=0", False),
        ("install a", "PIP_NO_COMPILE=1", True),
        ("install a", "PIP_COMPILE=false", False),
        ("install a", "[global]\ncompile = no", False),
        ("install a", "[install]\nno_compile = no", False),
        ("install a -t folder", "", False),
        ("install a", "PIP_ROOT=folder", False),
        ("install a", "[install]\nprefix = folder", False),
        ("install -- a", "", False),
    ],
)
def test_dpip_compiles_only_what_pip_would_write_into_the_environment(
    line: str, setting: str, commands: list[list[str]], tmp_path: Path, *, is_ours: bool
) -> None:
    name, _, value = setting.partition("=")
    is_variable = name.startswith("PIP_")
    (tmp_path / "pip.conf").write_text("" if is_variable else setting)
    environ = {"HOME": str(Path.home()), "PIP_CONFIG_FILE": str(tmp_path / "pip.conf")}
    environ |= {name: value} if is_variable else {}
    run_pip([sys.executable, "-m", "pip", *line.split()], NodeSession(environ))
    assert commands[0][4:] == [*line.split(), *["--no-compile"] * is_ours]


def test_of_two_pythons_pip_works_on_the_last(environ: dict[str, str], tmp_path: Path) -> None:
    venv.create(tmp_path / "last", symlinks=True)
    last, installed = str(tmp_path / "last/bin/python"), "*/lib/*/site-packages/other-1.0.dist-info"
    assert run_pip(pip(tmp_path, "--python", last, "install", "other"), NodeSession(environ)) == 0
    assert [path.relative_to(tmp_path).parts[0] for path in tmp_path.glob(installed)] == ["last"]
    assert (
        run_pip(pip(tmp_path, f"--pyth={last}", "uninstall", "-y", "other"), NodeSession(environ))
        == 0
    )
    assert not list(tmp_path.glob(installed))


@pytest.mark.full_except("dpip")
@pytest.mark.parametrize("installer", ["pip", "dpip"])
def test_scripts_spell_a_relative_python_as_pip_does(
    environ: dict[str, str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, installer: str
) -> None:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    command = [sys.executable, "-m", "pip", "--python", "../venv/bin/python", "install", "demo"]
    scripts = [tmp_path / "venv/bin" / name for name in ("shipped.py", "generated.py")]
    subprocess.run(command, env=environ, check=True)
    expected = [path.read_bytes() for path in scripts]
    venv.create(tmp_path / "venv", symlinks=True, clear=True)

    assert run_pip(command, without_node(environ), use_pip=installer == "pip") == 0
    assert [path.read_bytes() for path in scripts] == expected
    [said] = tmp_path.glob("venv/lib/*/site-packages/demo-1.0.dist-info/INSTALLER")
    assert said.read_text() == f"{installer}\n"


def test_a_row_of_record_outside_the_environment_is_not_compiled(
    environ: dict[str, str], tmp_path: Path
) -> None:
    (tmp_path / "outside.py").touch()
    with zipfile.ZipFile(tmp_path / "other-1.0-py3-none-any.whl") as archive:
        members = {name: archive.read(name) for name in archive.namelist()}
    members["other-1.0.dist-info/RECORD"] += b"../../../../outside.py,,\n"
    (tmp_path / "other-1.0-py3-none-any.whl").write_bytes(zip_bytes(members))
    assert run_pip(pip(tmp_path, "install", "other"), NodeSession(environ)) == 0
    assert [*tmp_path.glob("venv/lib/*/site-packages/other/__pycache__/*")]
    assert not (tmp_path / "__pycache__").exists()


@pytest.mark.parametrize("has_hooks", [False, True])
def test_pip_sees_the_current_folder_if_pythonpath_has_it(
    environ: dict[str, str], tmp_path: Path, has_hooks: bool
) -> None:
    with zipfile.ZipFile(tmp_path / "other-1.0-py3-none-any.whl") as archive:
        archive.extractall(tmp_path)
    argv = [sys.executable, "-m", "pip", "show", "other"]
    environ |= {"PYTHONPATH": "."}
    with contextlib.closing(KeptBuilds()) as builds:
        if has_hooks:
            argv = builds.pip_argv(PipCommand(argv, without_node(environ)), argv[3:])
        else:
            argv, _ = pip_process(argv, environ)
        subprocess.run(argv, env=environ, cwd=tmp_path, check=True)


@not_on_windows("Windows cannot suspend a process with a signal")
def test_a_worker_that_is_suspended_completes_its_answer(tmp_path: Path) -> None:
    (tmp_path / "large.py").write_text(f"x = '{'x' * 2**20}'")
    with Workers(sys.executable, os.environ) as workers:
        command = workers._command
    environ = {**os.environ, "PYTHONUNBUFFERED": "1"}
    pipe = subprocess.PIPE
    with subprocess.Popen(command, env=environ, stdin=pipe, stdout=pipe, bufsize=0) as worker:
        assert worker.stdin is not None
        assert worker.stdout is not None
        worker.stdin.write(marshal.dumps(([str(tmp_path / "large.py")], "large.py"), 2))
        first = worker.stdout.read(1)
        worker.send_signal(signal.SIGSTOP)
        os.waitpid(worker.pid, os.WUNTRACED)
        worker.send_signal(signal.SIGCONT)
        assert len(first + worker.communicate()[0]) > 2**20
