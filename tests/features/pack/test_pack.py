"""Packed executables are started as processes. What packing decides is in `test_pack_plan.py`."""

from __future__ import annotations

import json
import os
import shutil
import signal
import subprocess
import sys
import venv
import zipfile
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.features.pack.packing import SCRIPTS, pack, source_project, tagged
from tests.lib import interpreters
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import node
from tests.lib.scripted_index import ScriptedIndex
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel

from dpip.__main__ import main
from dpip.features.guard.copies.environments import installed
from dpip.installer import places
from dpip.resolver.markers.environment import current_target
from dpip.settings import find_home

pytestmark = pytest.mark.process

PROGRAM = b"""
import sys
from lib import __version__
def main():
    if sys.argv[1:2] == ["exec"]:
        return exec(sys.argv[2], {})
    print("app with lib", __version__, sys.argv[1:])
    return 7
if __name__ == "__main__":
    print("as a module")
"""
STARTED = (7, "app with lib 2.0 []", "")
LIB = {
    "lib/__main__.py": b"def main(): print('entry point')\nif __name__ == '__main__': print('-m')",
    "lib-2.0.dist-info/entry_points.txt": b"[console_scripts]\nlib-entry = lib.__main__:main\n",
    "lib-2.0.data/scripts/lib-file": (
        b'#!python\n"""Text."""\nfrom __future__ import annotations\nimport lib\nprint("file")\n'
    ),
    "lib-2.0.data/scripts/lib-shell": b'#!/bin/sh\necho shell "$@"; kill -PIPE $$; echo ignored\n',
    "lib-2.0.data/data/share/lib.txt": b"data",
    "lib.pth": b"import sys; sys.from_pth = 'pth'\n",
    "uuid.py": b"print 'a backport for Python 2'\n",
}


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    index = ScriptedIndex()
    files = {"app/cli.py": PROGRAM, **SCRIPTS}
    index.add("app", wheel("app", "1.0", requires=["lib>=1"], files=files))
    index.add("lib", wheel("lib", "2.0", files=LIB))
    with index:
        yield index


def environ(archive: Path, **changes: str) -> dict[str, str]:
    """Return the variables of another machine, without a node. Empty values are removed."""
    own = {"DPIP_CACHE_DIR": str(archive.parent / "target"), "DPIP_NODE": "http://127.0.0.1:9"}
    return {name: value for name, value in {**os.environ, **own, **changes}.items() if value}


def start(archive: Path, *argv: str, python: str = "", **changes: str) -> tuple[int, str, str]:
    done = subprocess.run(
        [python or sys.executable, str(archive), *argv],
        capture_output=True, text=True, check=False, env=environ(archive, **changes),
        cwd=archive.parent,
    )  # fmt: skip
    return done.returncode, done.stdout.strip(), done.stderr.strip()


def environments(tmp_path: Path) -> list[Path]:
    return list((tmp_path / "target" / "packs").iterdir())


def test_only_the_first_start_downloads(index: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, index, "app")
    with zipfile.ZipFile(archive) as packed:
        assert not [name for name in packed.namelist() if name.endswith(".whl")]
    assert archive.stat().st_size < 23_000, "the launcher, and nothing else"
    index.requests.clear()
    assert start(archive, "a", "b") == (7, "app with lib 2.0 ['a', 'b']", "")
    assert start(archive) == STARTED
    assert sorted(seen.path.rpartition("/")[2] for seen in index.requests) == [
        "app-1.0-py3-none-any.whl",
        "lib-2.0-py3-none-any.whl",
    ]
    (environment,) = environments(tmp_path)
    assert {name for name, _, _ in installed(environment)} == {"app", "lib"}, (
        "for `dpip rules who-has`"
    )


def test_a_second_version_of_a_script_downloads_nothing(
    index: FixtureIndex, tmp_path: Path
) -> None:
    script = tmp_path / "tool.py"
    for word, downloads in (("first", 1), ("second", 0)):
        metadata = "# /// script\n# dependencies = ['lib']\n# ///\n"
        script.write_text(f"{metadata}import lib, sys\nprint('{word}', lib.__name__, sys.argv[1])")
        archive = pack(tmp_path, index, str(script))
        script.unlink()
        index.requests.clear()
        assert start(archive, "a") == (0, f"{word} lib a", "")
        assert len(index.requests) == downloads


def test_a_missing_script_is_not_taken_for_a_package(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    pack(tmp_path, index, "tool.py", code=2)
    assert "there is no script tool.py" in capsys.readouterr().err
    assert not index.requests


def test_a_damaged_shared_wheel_is_replaced(index: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, index, "app")
    start(archive)
    (kept,) = tmp_path.glob("target/files/*/lib-*.whl")
    whole = kept.read_bytes()
    kept.write_bytes(whole[:-1])
    shutil.rmtree(tmp_path / "target/packs")
    assert start(archive) == STARTED
    assert kept.read_bytes() == whole


def test_included_wheels_need_no_network(index: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, index, "app", "--include")
    index.switches.status = 404
    assert start(archive) == STARTED


def test_cached_files_need_no_network(index: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, index, "app")
    index.switches.status = 404
    for (file,) in index.projects.values():
        kept = tmp_path / "target" / "files" / file.sha256 / file.filename
        kept.parent.mkdir(parents=True)
        kept.write_bytes(file.content)
    assert start(archive) == STARTED


def test_a_local_wheel_is_included(index: FixtureIndex, tmp_path: Path) -> None:
    (app,) = index.projects.pop("app")
    (tmp_path / app.filename).write_bytes(app.content)
    archive = pack(tmp_path, index, str(tmp_path / app.filename))
    (tmp_path / app.filename).unlink()
    assert start(archive) == STARTED


def test_a_private_package_of_the_node_is_included(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    (lib,), archive = index.projects.pop("lib"), tmp_path / "app.pyz"
    with node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url) as running:
        assert upload(running, token(running, "--project", "lib"), lib)[0] == 200
        assert main(["pack", "app", "-o", str(archive)]) == 0
    assert "includes lib\n" in capsys.readouterr().err
    assert start(archive) == STARTED


class IndexWithToken(FixtureIndex):
    """Has its pages and files below a secret folder."""

    TOKEN = "markT0k3n9Zq7x41"

    @property
    def url(self) -> str:
        return f"{self.origin}/{self.TOKEN}/simple/"

    def _file_url(self, archive: Archive) -> str:
        return f"{self.origin}/{self.TOKEN}/packages/{archive.filename}"

    def handler(self) -> type[IndexHandler]:
        class Handler(IndexHandler):
            def answer(self) -> None:
                self.path = self.path.removeprefix(f"/{IndexWithToken.TOKEN}")
                super().answer()

        return Handler


def test_the_token_of_a_routed_index_stays_out(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    archive = tmp_path / "app.pyz"
    with IndexWithToken() as ours:
        ours.add("lib", *index.projects.pop("lib"))
        assert main(["rules", "route", "set", "lib", ours.url]) == 0
        with node(Path(os.environ["DPIP_HOME"]), "--index-url", index.url):
            assert main(["pack", "app", "-o", str(archive)]) == 0
    with zipfile.ZipFile(archive) as packed:
        assert ours.TOKEN.encode() not in packed.read("lock.json")
    assert "includes lib\n" in capsys.readouterr().err


def test_a_local_project_is_built_and_included(index: FixtureIndex, tmp_path: Path) -> None:
    project = source_project(tmp_path, "py3-none-any")
    archive = pack(tmp_path, index, "app", "-e", str(project))
    shutil.rmtree(project)
    shutil.rmtree(tmp_path / "cache")
    assert start(archive) == (7, "app with lib built []", "")


def test_compiled_code_that_is_built_here_is_for_this_python_only(
    index: FixtureIndex, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    major, minor = sys.version_info[:2]
    platform = next(iter(current_target().tags.platforms))
    project = source_project(tmp_path, f"cp{major}{minor}-cp{major}{minor}-{platform}")
    archive = pack(tmp_path, index, "app", str(project))
    said = capsys.readouterr().err
    assert said.count("runs with") == 1
    assert f"runs with Python {major}.{minor} on " in said
    assert "left out: lib 2.0 has compiled code, and no wheel for it" in said
    assert start(archive) == (7, "app with lib built []", "")

    for other in ("--python-version=3.10", "--python-platform=windows"):
        pack(tmp_path, index, "app", str(project), other, code=1)
        assert "lib 2.0 has compiled code, and no wheel for it" in capsys.readouterr().err


def test_wrong_bytes_are_refused_and_nothing_is_installed(
    index: FixtureIndex, tmp_path: Path
) -> None:
    archive = pack(tmp_path, index, "app")
    index.switches.wrong_bytes = True
    code, out, err = start(archive)
    assert (code, out, environments(tmp_path)) == (1, "", [])
    assert "do not match the hash" in err
    assert "Traceback" not in err


def test_an_included_wheel_is_verified(index: FixtureIndex, tmp_path: Path) -> None:
    archive, changed = pack(tmp_path, index, "app", "--include"), tmp_path / "changed.pyz"
    with zipfile.ZipFile(archive) as old, zipfile.ZipFile(changed, "w") as new:
        for name in old.namelist():
            new.writestr(name, wheel("lib", "2.0").content if "lib-2" in name else old.read(name))
    code, _, err = start(changed)
    assert (code, "lib-2.0-py3-none-any.whl in" in err, "is damaged" in err) == (1, True, True)


@pytest.mark.parametrize(
    ("argv", "said"),
    [
        (["-m", "app.cli"], "as a module"),
        (["-m", "app.cli:main"], "app with lib 2.0 ['a b']"),
        (["--script", "lib-file"], "file"),
        (["--script", "lib-shell"], "shell a b"),
    ],
)
def test_the_program_can_be_chosen(
    index: FixtureIndex, tmp_path: Path, argv: list[str], said: str
) -> None:
    (tmp_path / "lib.py").write_text("raise SystemExit('from the current directory')")
    assert start(pack(tmp_path, index, "app", *argv), "a b")[1:] == (said, "")


IN_A_VIRTUAL_ENVIRONMENT = """
import importlib.metadata, importlib.util, os, subprocess, sys, uuid
assert sys.prefix != sys.base_prefix
assert not importlib.util.find_spec("pip") and not importlib.util.find_spec("_dpip_pack")
assert all(file.locate().exists() for file in importlib.metadata.files("lib"))
assert os.environ["VIRTUAL_ENV"] == "the user's"
print(sys.from_pth, open(os.path.join(sys.prefix, "share", "lib.txt")).read(), flush=True)
for command in ([sys.executable, "-Im", "lib"], ["python", "-m", "lib"], "lib-entry", "lib-file"):
    subprocess.run(command, check=True)
"""


@pytest.mark.parametrize("version", ["3.9", "3.11", "3.13"])
@pytest.mark.parametrize("cache", ["plain", "Zoë's $cache"])
def test_the_program_and_its_children_run_in_a_virtual_environment(
    index: FixtureIndex, tmp_path: Path, version: str, cache: str
) -> None:
    """`import uuid` also shows that the standard library comes before a backport."""
    done = start(
        pack(tmp_path, index, "app"), "exec", IN_A_VIRTUAL_ENVIRONMENT,
        python=interpreters.require(version), DPIP_CACHE_DIR=cache, VIRTUAL_ENV="the user's",
    )  # fmt: skip
    assert done == (0, "pth data\n-m\n-m\nentry point\nfile", "")


def test_options_of_python_reach_the_program(index: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, index, "app")
    command = [sys.executable, "-X", "a", str(archive), "exec", "import sys; print(sys._xoptions)"]
    assert subprocess.check_output(command, env=environ(archive), text=True) == "{'a': True}\n"


def test_neither_ensurepip_nor_the_first_environment_is_needed(
    index: FixtureIndex, tmp_path: Path
) -> None:
    archive, python = pack(tmp_path, index, "app"), interpreters.require("3.9")
    (tmp_path / "ensurepip.py").write_text("raise SystemExit('as on Debian')")
    subprocess.run([python, "-m", "venv", "--without-pip", tmp_path / "venv"], check=True)
    inner = str(tmp_path / "venv" / "bin" / "python")
    assert start(archive, python=inner, PYTHONPATH=str(tmp_path)) == STARTED
    shutil.rmtree(tmp_path / "venv")
    assert start(archive, python=python) == STARTED
    assert len(environments(tmp_path)) == 1


def test_an_excluded_package_comes_from_the_environment_that_starts_the_program(
    index: FixtureIndex, tmp_path: Path
) -> None:
    archive = pack(tmp_path, index, "app", "--exclude", "lib")
    for name in ("first", "second"):
        venv.create(tmp_path / name, symlinks=True)
        (site,) = (tmp_path / name).glob("lib/*/site-packages")
        (site / "lib.py").write_text(f"__version__ = {name!r}")
        python = str(tmp_path / name / "bin" / "python")
        assert start(archive, python=python) == (7, f"app with lib {name} []", "")


def test_two_included_wheels_may_have_one_name(index: FixtureIndex, tmp_path: Path) -> None:
    for folder, archive in (("here", index.projects["lib"][0]), ("there", wheel("lib", "2.0"))):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / archive.filename).write_bytes(archive.content)
    (tmp_path / "r.txt").write_text(
        f"{tmp_path}/here/{archive.filename} ; sys_platform == '{sys.platform}'\n"
        f"{tmp_path}/there/{archive.filename} ; sys_platform != '{sys.platform}'\n"
    )
    packed = pack(tmp_path, index, "app", "-r", f"{tmp_path}/r.txt")
    assert start(packed, "exec", "import lib.__main__") == (0, "", "")


def test_a_moved_cache_gets_a_new_environment(index: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, index, "app")
    assert start(archive) == STARTED
    moved = str((tmp_path / "target").rename(tmp_path / "moved"))
    code = "import subprocess; subprocess.run('lib-entry')"
    assert start(archive, "exec", code, DPIP_CACHE_DIR=moved) == (0, "entry point", "")


def test_a_half_deleted_environment_is_replaced(index: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, index, "app")
    assert start(archive) == STARTED
    (environment,) = environments(tmp_path)
    (environment / "dpip-command").unlink()
    assert start(archive) == STARTED
    assert environments(tmp_path) == [environment]


@pytest.mark.parametrize("deleted", ["pyvenv.cfg", "*"])
def test_a_cleaner_during_the_first_start_fails_only_that_start(index, tmp_path, deleted):
    archive = pack(tmp_path, index, "app")

    def clean(_):
        for path in (tmp_path / "target" / "packs").glob(f"*/env/**/{deleted}"):
            if not path.is_dir():
                path.unlink(missing_ok=True)

    index.script = clean
    code, _, error = start(archive)
    assert code != 0
    assert "files of the cache were deleted during this start" in error
    index.answer_all(None)
    assert start(archive) == STARTED


def test_several_first_starts_at_once(index: FixtureIndex, tmp_path: Path) -> None:
    archive = pack(tmp_path, index, "app")
    index.switches.delay = 0.2
    with ThreadPoolExecutor(4) as pool:
        assert set(pool.map(lambda _: start(archive), range(4))) == {STARTED}
    assert len(environments(tmp_path)) == 1


def interrupt_first_start(index: FixtureIndex, archive: Path, number: int) -> int:
    index.requests.clear()
    index.switches.delay = 3600
    with subprocess.Popen([sys.executable, str(archive)], env=environ(archive)) as process:
        until(lambda: index.requests or process.poll() is not None)
        process.send_signal(number)
    index.switches.delay = 0
    return process.returncode


def test_a_killed_first_start_leaves_nothing_that_is_used(
    index: FixtureIndex, tmp_path: Path
) -> None:
    archive = pack(tmp_path, index, "app")
    interrupt_first_start(index, archive, signal.SIGKILL)
    (left,) = environments(tmp_path)
    assert start(archive) == STARTED
    assert left.exists(), "it may still be at work"
    os.utime(left, (1, 1))
    assert start(pack(tmp_path, index, "app", "--include")) == STARTED
    assert not left.exists(), "nobody works for a day"


def test_ctrl_c_during_the_first_start_leaves_nothing(index: FixtureIndex, tmp_path: Path) -> None:
    assert interrupt_first_start(index, pack(tmp_path, index, "app"), signal.SIGINT) == 130
    assert environments(tmp_path) == []


@pytest.fixture
def no_home(tmp_path: Path) -> dict[str, Any]:
    """Variables with a home that not even root can write."""
    (tmp_path / "file").touch()
    (tmp_path / "tmp").mkdir()
    places = {"HOME": str(tmp_path / "file"), "TMPDIR": str(tmp_path / "tmp")}
    return places | {"DPIP_CACHE_DIR": "", "XDG_CACHE_HOME": ""}


def test_without_a_home_the_environment_is_among_the_temporary_files(
    index: FixtureIndex, tmp_path: Path, no_home: dict[str, Any]
) -> None:
    archive = pack(tmp_path, index, "app")
    assert start(archive, **no_home) == STARTED
    index.switches.status = 404
    assert start(archive, **no_home) == STARTED

    (private,) = (tmp_path / "tmp").iterdir()
    private.chmod(0o777)
    code, _, err = start(archive, **no_home)
    assert code == 1, "others could have put a program there"
    assert err.endswith("hint: choose another directory with DPIP_CACHE_DIR")

    private.chmod(0o700)
    private.symlink_to(private.rename(tmp_path / "elsewhere"))
    assert start(archive, **no_home)[0] == 1


def test_an_unwritable_cache_that_the_user_chose_is_an_error(
    index: FixtureIndex, tmp_path: Path, no_home: dict[str, Any]
) -> None:
    no_home["DPIP_CACHE_DIR"] = no_home["HOME"]
    code, _, err = start(pack(tmp_path, index, "app"), **no_home)
    assert (code, err.startswith(f"error: cannot write {no_home['HOME']}")) == (1, True)


def test_another_python_or_platform_is_told_what_is_needed(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.projects["lib"] = [tagged(wheel("lib", "2.0"), "py3-none-manylinux2014_s390x")]
    argv = ["--python-platform=s390x-unknown-linux-gnu", "--python-version=3.9+"]
    code, _, err = start(pack(tmp_path, index, "app", *argv))
    assert code == 1
    assert err.startswith("error: app.pyz does not run with Python 3.")
    assert err.endswith("hint: it needs Python 3.9 and later on Linux s390x (glibc 2.17)")


@pytest.mark.parametrize("version", ["2.7", "3.8"])
def test_an_old_python_is_told_what_is_needed(
    index: FixtureIndex, tmp_path: Path, version: str
) -> None:
    python = interpreters.require(version)
    message = "error: this program needs Python 3.9 and later on any platform"
    assert start(pack(tmp_path, index, "app"), python=python) == (1, "", message)


def test_wheel_swapped_after_packing_cannot_write_outside(
    index: FixtureIndex, tmp_path: Path
) -> None:
    """Ranges are not covered by the hash, so a server can answer them with another wheel."""
    archive, changed = pack(tmp_path, index, "app"), tmp_path / "changed.pyz"
    (honest,) = index.projects["lib"]
    hostile = wheel("lib", "2.0", files={"../" * 7 + "outside": b""})
    index.projects["lib"] = [replace(honest, content=hostile.content)]
    with zipfile.ZipFile(archive) as old, zipfile.ZipFile(changed, "w") as new:
        lock = json.loads(old.read("lock.json").decode().replace(honest.sha256, hostile.sha256))
        lock["files"][hostile.sha256]["size"] = len(hostile.content)
        for name in old.namelist():
            new.writestr(name, json.dumps(lock) if name == "lock.json" else old.read(name))
    code, _, err = start(changed)
    assert (code, "points outside the environment" in err) == (1, True)
    assert not list(tmp_path.rglob("outside"))


@pytest.mark.parametrize("variables", [{}, {"XDG_DATA_HOME": "/data"}, {"DPIP_HOME": "~/other"}])
def test_the_launcher_finds_the_home_that_dpip_finds(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path, variables: dict[str, str]
) -> None:
    # The developer's own data directory may be in use, and must not be touched.
    monkeypatch.setenv("HOME", str(tmp_path))
    for name in ("DPIP_HOME", "XDG_DATA_HOME"):
        monkeypatch.delenv(name, raising=False)
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    assert Path(places.home()) == find_home()
