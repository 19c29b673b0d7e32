"""`dpip prefetch`: what it fetched can be installed by real tools without the index."""

from __future__ import annotations

import json
import os
import re
import shutil
import signal
import subprocess
import sys
import venv
from collections.abc import Iterator
from pathlib import Path
from urllib.parse import urljoin

import pytest
from tests.features.prefetch.prefetching import (
    BACKEND,
    PYTHON,
    add_source,
    prefetch,
    requirements,
    was_downloaded,
)
from tests.lib import installers, programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.store.archives.content_store import maintain, opened

pytestmark = pytest.mark.process

SYNC = {
    "uv": ("sync", "--frozen", "--no-cache"),
    "poetry": ("install", "-n"),
    "pdm": ("sync",),
}


@pytest.fixture(autouse=True)
def one_python(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    monkeypatch.setenv("UV_PYTHON_INSTALL_DIR", os.devnull)


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("demo", wheel("demo", "1.0"), wheel("demo", "1.1", requires=["needed>=2"]))
        index.add("needed", wheel("needed", "2.0", size=300_000), wheel("needed", "1.0"))
        yield index


def offline(running: AnyNode, index: FixtureIndex) -> int:
    """Stop the index and the node; return the node's port."""
    index.stop()
    running.stop()
    return int(running.url.rpartition(":")[2])


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("tool", list(SYNC))
def test_a_locked_project_installs_without_the_index(
    tool: str, index: FixtureIndex, tmp_path: Path
) -> None:
    project, home = tmp_path / "code" / "project", tmp_path / "home"
    with node(home, "--index-url", index.url) as running:
        installers.lock(tool, running.simple, project, "demo")
        found = prefetch(home, tmp_path / "code")
        assert {"demo-1.1-py3-none-any.whl", "needed-2.0-py3-none-any.whl"} == set(found["files"])
        assert found["projects"][0]["missing"] == []
        port = offline(running, index)
    shutil.rmtree(project / ".venv")
    shutil.rmtree(project / "cache", ignore_errors=True)
    venv.create(project / ".venv", symlinks=os.name != "nt")
    with node(home, "--offline", port=port) as running:
        installers.run((programs.require(tool), *SYNC[tool]), running.simple, project)
    assert installers.imported(project, "demo") == "1.1"


def test_the_size_limit_spares_what_a_project_needs_now(
    index: FixtureIndex, tmp_path: Path
) -> None:
    home, project = tmp_path / "home", requirements(tmp_path / "project", "demo==1.1\n")

    def over_limit() -> list[str]:
        done = dpip(
            "store", "gc", "--json", "--grace", "0", DPIP_HOME=str(home), DPIP_STORE_SIZE="1B"
        )
        return sorted(json.loads(done.stdout)["over_limit"])

    with node(home, "--index-url", index.url):
        first = prefetch(home, project)["files"]
        prefetch(home, requirements(project, "demo==1.0\n"))
        assert "of at most" in dpip("status", DPIP_HOME=str(home)).stdout
    with opened(home) as archives:
        maintain(archives, 0, split=False)
    assert over_limit() == sorted(first)
    shutil.rmtree(project)
    assert over_limit() == ["demo-1.0-py3-none-any.whl"]


def test_pip_builds_without_the_index(index: FixtureIndex, tmp_path: Path) -> None:
    add_source(index)
    project = requirements(tmp_path / "project", "demo\nsource\n")
    with node(tmp_path / "home", "--index-url", index.url) as running:
        # Before that, the node itself has read the source distribution for its metadata.
        found = prefetch(tmp_path / "home", project, code=1)
        assert found["projects"][0]["missing"] == []
        assert found["projects"][0]["unknown"] == [
            "the build of source-1.0.tar.gz may fetch more, through the backend source_build"
        ]
        assert "source_backend-1.0-py3-none-any.whl" in found["files"]
        port = offline(running, index)
    venv.create(project / ".venv", symlinks=os.name != "nt")
    with node(tmp_path / "home", "--offline", port=port) as running:
        pip = (sys.executable, "-m", "pip", "--python", project / ".venv/bin/python", "install")
        argv = (*pip, "--no-cache-dir", "-r", "requirements.txt", "--index-url", running.simple)
        installers.run(argv, running.simple, project)
    assert installers.imported(project, "source") == "1.0"
    assert installers.imported(project, "demo") == "1.1"


def test_what_is_missing_is_named_and_the_rest_is_fetched(
    index: FixtureIndex, tmp_path: Path
) -> None:
    home = tmp_path / "home"
    requirements(tmp_path / "good", "demo==1.0\n")
    requirements(tmp_path / "bad", "demo==1.0\ngit+https://git.example/repository\nnowhere\n")
    with node(home, "--index-url", index.url):
        before = prefetch(home, "--check", tmp_path, code=1)
        assert [bool(each["missing"]) for each in before["projects"]] == [True, True]
        said = dpip("prefetch", "--check", str(tmp_path / "good"), DPIP_HOME=str(home)).stdout
        assert "but demo is not stored" in said
        assert said.endswith("To fetch what is missing, run this without --check\n")
        assert not was_downloaded(index, "demo-1.0-py3-none-any.whl")
        done = dpip("prefetch", str(tmp_path), DPIP_HOME=str(home))
    assert done.returncode == 1
    assert "2 projects: 1 stored, 1 missing" in done.stdout
    assert "git.example/repository: git ls-remote failed" in done.stdout
    assert "nowhere" in done.stdout
    good, bad = tmp_path / "good", tmp_path / "bad"
    assert f"{bad / 'requirements.txt'}: missing for Python {PYTHON} (from " in done.stdout
    start = re.escape(f"{good / 'requirements.txt'}: stored for Python {PYTHON}")
    assert re.search(rf"{start} \(from .+\): 1 file\n", done.stdout)
    assert "--build" not in done.stdout, "no trial brings a package that does not exist"
    assert "installs offline" not in done.stdout


def with_wheels(folder: Path, text: str) -> Path:
    """Return a project that has inhouse 1.0 in a folder of --find-links."""
    made = wheel("inhouse", "1.0")
    (folder / "wheels").mkdir(parents=True, exist_ok=True)
    (folder / "wheels" / made.filename).write_bytes(made.content)
    return requirements(folder, f"--find-links wheels\n{text}")


def test_uv_gets_an_answer_from_each_index_that_it_asks(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It asks the index in its variable first."""
    home, uv = tmp_path / "home", str(programs.require("uv"))
    with node(home, "--index-url", index.url):
        with FixtureIndex() as in_file, FixtureIndex() as in_variable:
            in_file.add("own", wheel("own", "1.0", requires=["needed"]))
            in_variable.add("unneeded", wheel("unneeded", "1.0"))
            text = f"--extra-index-url {in_file.url}\nown\n"
            monkeypatch.chdir(requirements(tmp_path / "project", text))
            monkeypatch.setenv("UV_INDEX", in_variable.url)
            monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
            prefetch(home, requirements(tmp_path / "other", "demo\n"))
            prefetch(home)
        index.stop()
        assert index.count("/simple/own") == 0
        prefetch(home, "--check")
        argv = ("pip", "install", "--no-cache", "--python", sys.executable, "--target", "out")
        done = dpip("run", "--", uv, *argv, "-r", "requirements.txt", DPIP_HOME=str(home))
        assert done.returncode == 0, done.stderr
    assert {path.stem for path in Path("out").glob("*.dist-info")} == {"own-1.0", "needed-2.0"}
    # Its files are stored, but nobody has asked this index about it.
    requirements(Path(), f"{text}demo\n")
    [found] = prefetch(home, "--check", code=1)["projects"]
    assert found["missing"] == [f"the answer of {in_file.url} about demo is not stored"]
    requirements(Path(), "--extra-index-url http://127.0.0.1:9/new/\nneeded\n")
    assert "127.0.0.1:9/new/ about needed" in str(prefetch(home, "--check", code=1))


def test_a_package_that_no_index_has_is_installed_offline_after_gc(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home, uv = tmp_path / "home", str(programs.require("uv"))
    monkeypatch.chdir(with_wheels(tmp_path / "project", "inhouse\ndemo\n"))
    monkeypatch.setenv("UV_DEFAULT_INDEX", index.url)
    install = [uv, "pip", "install", "--no-cache", "--python", sys.executable]
    install += ["-r", "requirements.txt", "--target"]
    with node(home, "--index-url", index.url):
        recorded = dpip("prefetch", "--", *install, "first", DPIP_HOME=str(home))
        assert Path("first", "inhouse-1.0.dist-info").exists(), recorded.stderr
        prefetch(home, Path.cwd())
        checked = dpip("prefetch", "--check", DPIP_HOME=str(home)).stdout
        assert "1 stored" in checked
        assert "cached 404" in dpip("store", "gc", DPIP_HOME=str(home)).stdout
        index.stop()
        assert dpip("prefetch", "--check", DPIP_HOME=str(home)).stdout == checked
        done = dpip("run", "--", *install, "second", DPIP_HOME=str(home))
        assert done.returncode == 0, done.stderr


def test_what_may_take_a_tool_to_other_files_or_indexes_is_unknown(
    index: FixtureIndex, tmp_path: Path
) -> None:
    with_wheels(tmp_path / "code" / "folder-alone", "--no-index\ninhouse\n")
    linked = requirements(tmp_path / "code" / "with-links", "demo\n")
    (linked / "uv.toml").write_text('[pip]\nfind-links = ["wheels"]\n')
    with node(tmp_path / "home", "--index-url", index.url):
        found = prefetch(tmp_path / "home", tmp_path / "code", code=1)["projects"]
    links = f"find-links in {linked / 'uv.toml'} is not taken into account"
    reasons = [[text.partition(";")[0] for text in each["unknown"]] for each in found]
    assert reasons == [[], [links]]


def test_one_bad_line_does_not_stop_the_others(index: FixtureIndex, tmp_path: Path) -> None:
    home, project = tmp_path / "home", requirements(tmp_path / "app", "nowhere\ndemo\nneeded<2\n")
    with node(home, "--index-url", index.url):
        found = prefetch(home, project, code=1)
    assert set(found["files"]) == {"demo-1.0-py3-none-any.whl", "needed-1.0-py3-none-any.whl"}
    [reason] = found["projects"][0]["missing"]
    assert "nowhere" in reason


@pytest.mark.parametrize("name", ["requirements.txt", "poetry.lock"])
def test_a_blocked_release_is_missing(name: str, index: FixtureIndex, tmp_path: Path) -> None:
    home, project = tmp_path / "home", requirements(tmp_path / "app", "needed==1.0\n")
    (project / "poetry.lock").write_text('[[package]]\nname = "needed"\nversion = "1.0"\n')
    with node(home, "--index-url", index.url):
        prefetch(home, project / name)
    blocked = dpip("block", "needed==1.0", "--why", "stolen token", DPIP_HOME=str(home))
    assert blocked.returncode == 0, blocked.stderr
    [answer] = prefetch(home, "--check", project / name, code=1)["projects"]
    assert (answer["status"], answer["pythons"]) == ("missing", [])
    assert "stolen token" in answer["missing"][0]


def test_a_project_of_uv_without_a_lock_is_unknown_if_other_platforms_need_more(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.add("colors", wheel("colors", "1.0", requires=["terminal; sys_platform == 'other'"]))
    (tmp_path / "pyproject.toml").write_text('[project]\nname = "a"\ndependencies = ["colors"]')
    (tmp_path / "uv.toml").touch()
    with node(tmp_path / "home", "--index-url", index.url):
        done = dpip("prefetch", str(tmp_path), DPIP_HOME=str(tmp_path / "home"))
    assert done.returncode == 1
    # uv passes over the virtual environment of these tests.
    assert re.search(r"unknown for Python 3\.\d+ \(from PATH\): there is no lock file", done.stdout)
    assert "1 project: 1 unknown. --build tries" in done.stdout


def with_own_backend(folder: Path, code: str) -> Path:
    """Make a project whose backend runs `code`, and leaves a file behind."""
    made = wheel("app", "1.0")
    requirements(folder, ".\n")
    (folder / made.filename).write_bytes(made.content)
    (folder / "backend.py").write_text(f"{BACKEND}open('litter', 'w').close()\n{code}")
    (folder / "pyproject.toml").write_text(
        '[project]\nname = "app"\nversion = "1.0"\n'
        '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    )
    return folder / "requirements.txt"


@pytest.mark.full
def test_build_keeps_what_only_the_tool_finds(index: FixtureIndex, tmp_path: Path) -> None:
    hook = "def get_requires_for_build_wheel(config_settings=None): return ['needed<2']"
    home, file = tmp_path / "home", with_own_backend(tmp_path / "app", hook)
    before = {path: path.read_bytes() for path in file.parent.iterdir()}

    def status() -> str:
        done = dpip("prefetch", "--check", "--json", str(file), DPIP_HOME=str(home))
        return str(json.loads(done.stdout)["projects"][0]["status"])

    with node(home, "--index-url", index.url):
        assert status() == "unknown"
        [answer] = prefetch(home, "--build", file, PIP_INDEX_URL=index.url)["projects"]
    assert (answer["status"], answer["pythons"]) == ("stored", [PYTHON])
    assert answer["proved_by"] == ["pip install -r requirements.txt"]
    assert {path: path.read_bytes() for path in file.parent.iterdir()} == before
    # The proof is for these settings, these files, and these archives.
    assert status() == "unknown"
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("PIP_INDEX_URL", index.url)
        assert status() == "stored"
        file.write_text(".\n# changed\n")
        assert status() == "unknown"
        file.write_bytes(before[file])
        dpip("block", "needed==1.0", "--why", "broken", DPIP_HOME=str(home))
        assert status() == "missing"


@pytest.mark.full
def test_build_finds_a_download_that_the_node_does_not_keep(
    index: FixtureIndex, tmp_path: Path
) -> None:
    with FixtureIndex() as other:
        other.add("data", wheel("data", "1.0"))
        code = f"import urllib.request; urllib.request.urlopen('{other.url}')"
        home, file = tmp_path / "home", with_own_backend(tmp_path / "app", code)
        with node(home, "--index-url", index.url):
            found = prefetch(home, "--build", file, code=1, PIP_INDEX_URL=index.url)
    [reason] = found["projects"][0]["missing"]
    assert reason.startswith("`pip install -r requirements.txt` fails without the network: ")


def test_extras_that_exclude_each_other_are_fetched_apart(
    index: FixtureIndex, tmp_path: Path
) -> None:
    home, project = tmp_path / "home", tmp_path / "project"
    extras = '[project.optional-dependencies]\nold = ["demo==1.0"]\nnew = ["demo==1.1"]\n'
    project.mkdir()
    (project / "pyproject.toml").write_text(f'[project]\nname = "example"\n{extras}')
    with node(home, "--index-url", index.url):
        found = prefetch(home, project)
        assert {name.partition("-py3")[0] for name in found["files"]} == {
            "demo-1.0", "demo-1.1", "needed-2.0",
        }  # fmt: skip
        assert prefetch(home, project)["files"] == []
    # Without a node, and without the index.
    assert prefetch(home, "--check", project)["projects"][0]["missing"] == []
    # The files of upstream do not count for another index.
    requirements(project, "--index-url https://other.example/simple/\ndemo\n")
    prefetch(home, "--check", project / "requirements.txt", code=1)


def test_an_interrupted_run_is_continued(index: FixtureIndex, tmp_path: Path) -> None:
    index.add("large", wheel("large", "1.0", size=4_000_000))
    index.switches.slow_piece = 0.5  # half a minute in all
    home, project = tmp_path / "home", requirements(tmp_path / "project", "large\n")
    command = [sys.executable, "-m", "dpip", "prefetch", "--home", str(home), str(project)]
    with node(home, "--index-url", index.url):
        running = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE)
        large = "large-1.0-py3-none-any.whl"
        until(lambda: was_downloaded(index, large) or running.poll() is not None)
        running.send_signal(signal.SIGINT)
        output, errors = running.communicate(timeout=60)
        assert (running.returncode, output, errors) == (130, b"", b"")
        index.switches.slow_piece = 0
        assert prefetch(home, project)["projects"][0]["missing"] == []


def test_files_that_were_fetched_for_their_metadata_count_as_downloaded(
    index: FixtureIndex, tmp_path: Path
) -> None:
    index.switches.metadata = index.switches.sizes = False
    add_source(index)
    home, project = tmp_path / "home", requirements(tmp_path / "project", "source\ndemo")
    with node(home, "--index-url", index.url):
        # Without a trial build, the project is not known to be stored.
        first, second = prefetch(home, project, code=1), prefetch(home, project, code=1)
    assert len(first["files"]) == 4
    assert first["bytes"] > 300_000
    assert second["files"] == []


def test_a_file_that_two_projects_name_by_different_urls_counts_once(
    index: FixtureIndex, tmp_path: Path
) -> None:
    filename, home = "needed-2.0-py3-none-any.whl", tmp_path / "home"
    installers.lock("uv", index.url, tmp_path / "code" / "locked", "needed")
    requirements(tmp_path / "code" / "by-name", "needed")
    url = urljoin(index.url, f"/packages/{filename}")
    requirements(tmp_path / "code" / "by-url", f"needed @ {url}")
    with node(home, "--index-url", index.url):
        assert prefetch(home, tmp_path / "code")["files"] == [filename]


@pytest.mark.parametrize("line", ["lamp<2.0rc1", "lamp>0.9rc1", "desk"])
def test_the_choices_of_the_oldest_and_the_newest_pip_are_stored(
    line: str, index: FixtureIndex, tmp_path: Path
) -> None:
    index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "1.5b1"))
    # An old pip does not fall back on a pre-release here, so it goes back to desk 1.0.
    index.add(
        "desk", wheel("desk", "1.0", requires=["lamp"]), wheel("desk", "2.0", requires=["lamp>1"])
    )
    project, home = requirements(tmp_path / "project", line), tmp_path / "home"
    with node(home, "--index-url", index.url):
        files = prefetch(home, project)["files"]
    assert {"lamp-1.0-py3-none-any.whl", "lamp-1.5b1-py3-none-any.whl"} <= set(files)
