"""Snapshots with real tools: made on one machine, installed on another that has no network."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from tests.docs.tutorial import UNSHARE
from tests.features.prefetch.archives_by_url import UNKNOWN_BACKEND, Forge, install, installed
from tests.features.prefetch.prefetching import add_source, prefetch
from tests.features.snapshots.creating import create, locked_project
from tests.features.snapshots.exporting import export
from tests.ipfs.kubo import daemon as kubo
from tests.lib import installers, programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.public_index import PublicIndex
from tests.lib.timeouts import expiring
from tests.lib.wheels import wheel
from tests.servers.teams import download, get, versions

pytestmark = [pytest.mark.process, pytest.mark.timeout(300)]

PROJECT = """
[project]
name = "example"
version = "1.0"
requires-python = ">=3.11"
dependencies = ["demo", "source"]
"""
INSIDE = """
ip link set lo up
"$@"
exit  # not exec: process 1 has to collect the node
"""


def add_releases(index: FixtureIndex) -> None:
    requires = ["needed>=2", "windows-only; sys_platform == 'win32'"]
    index.add("demo", wheel("demo", "1.0"), wheel("demo", "1.1", requires=requires))
    index.add("needed", wheel("needed", "2.0", size=300_000), wheel("needed", "1.0"))
    index.add("windows-only", wheel("windows-only", "1.0"))
    add_source(index)


@pytest.fixture
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        add_releases(index)
        yield index


def sync_without_a_network(
    project: Path, *uses: str, before: str = "true", after: str = "true"
) -> None:
    """Run `dpip snapshot use` and `uv sync` with a new home, in a namespace with loopback alone."""
    programs.require("unshare")
    if subprocess.run([*UNSHARE, "true"], capture_output=True, check=False).returncode:
        programs.absent("namespaces", "unshare is not permitted")
    lock = (project / "uv.lock").read_bytes()
    steps = f"""
        dpip() {{ "$UV_PYTHON" -m dpip "$@"; }}
        {before}
        dpip snapshot use "${{@:2}}"
        dpip run -- "$1" sync --locked --no-cache
        {after}
    """
    argv = ["bash", "-ec", steps, "bash", str(programs.require("uv")), *uses]
    environ = {
        "PATH": f"{os.defpath}:/usr/sbin:/sbin",
        "HOME": str(project.parent / "inside"),
        "UV_PYTHON": sys.executable,
    }
    done = subprocess.run(
        [*UNSHARE, "bash", "-ec", INSIDE, "bash", *argv],
        cwd=project, env=environ, capture_output=True, text=True, check=False, timeout=200,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    assert (project / "uv.lock").read_bytes() == lock
    assert "lock file" not in done.stderr
    assert "dpip: warning" not in done.stderr


@pytest.mark.full
def test_a_locked_project_installs_by_uv_from_the_file_and_by_pip_from_kubo(tmp_path: Path) -> None:
    file = tmp_path / "project.car"
    with PublicIndex(folder=tmp_path) as index:
        add_releases(index)
        project = locked_project(tmp_path / "project", PROJECT, index.variables)
        with node(tmp_path / "home", port=0, **index.variables):
            argv = (project, "-o", file)
            made = create(tmp_path / "home", *argv, **index.variables)
    assert made["files"] == [
        "demo-1.1-py3-none-any.whl",
        "needed-2.0-py3-none-any.whl",
        "source-1.0.tar.gz",
        "source_backend-1.0-py3-none-any.whl",
    ]
    assert made["written"] == file.stat().st_size

    by_pip = """
        dpip install --force-reinstall demo
        dpip install --retries 0 nowhere 2>&1 | grep -q 'see `dpip snapshot list`'
        dpip status | grep -qx 'status: ok'
    """
    for options, before, after in (
        ((), "true", by_pip),
        (("--only",), "dpip config set offline true", "true"),
    ):
        shutil.rmtree(project / ".venv", ignore_errors=True)
        shutil.rmtree(tmp_path / "inside", ignore_errors=True)
        sync_without_a_network(project, str(file), *options, before=before, after=after)
        assert installers.imported(project, "demo") == "1.1"
        assert installers.imported(project, "source") == "1.0"

    for daemon in kubo.running(programs.require("kubo"), tmp_path / "kubo"):
        assert made["root"] in daemon.run("dag", "import", str(file)).decode()
        url = f"{daemon.gateway}/ipfs/{made['root']}/"
        assert installers.install("pip", url, tmp_path / "by-pip", "source") == "1.0"


@pytest.mark.full
def test_a_lock_with_other_indexes_and_a_cutoff(index: FixtureIndex, tmp_path: Path) -> None:
    """One index is a mirror of the public one, the other has a private package."""
    home, file = tmp_path / "home", tmp_path / "project.car"
    with FixtureIndex() as company, node(home, "--index-url", index.url):
        too_new = replace(wheel("source-backend", "2.0"), upload_time="2026-03-01T00:00:00Z")
        index.add("source-backend", too_new)
        company.add("secret", wheel("secret", "1.0"))
        text = (
            PROJECT.replace('"demo"', '"demo", "secret"')
            + f"""
            [tool.uv]
            exclude-newer = "2026-02-01T00:00:00Z"
            sources = {{secret = {{index = "company"}}}}
            index = [
              {{name = "company", url = "{company.url}", explicit = true}},
              {{url = "{index.url}", default = true}},
            ]
        """
        )
        project = locked_project(tmp_path / "project", text, {})
        argv = ("snapshot", "create", str(project / "uv.lock"))
        for more in ((), ("-o", str(file)), ("--include-private",)):
            refused = dpip(*argv, *more, DPIP_HOME=str(home))
            assert (refused.returncode, refused.stdout, file.exists()) == (2, "", False)
            assert "-o FILE.car" in refused.stderr
        made = create(home, *argv[2:], "-o", file, "--include-private")
    assert "secret-1.0-py3-none-any.whl" in made["files"]
    sync_without_a_network(project, str(file), "--include-private")
    for name in ("secret", "source"):
        assert installers.imported(project, name) == "1.0"


@pytest.mark.full
def test_a_cutoff_in_the_row_of_an_index(index: FixtureIndex, tmp_path: Path) -> None:
    """dpip does not obey it, but uv refuses a build requirement that has no upload time."""
    home, file = tmp_path / "home", tmp_path / "project.car"
    row = f'[[tool.uv.index]]\nurl = "{index.url}"\ndefault = true\nexclude-newer = "7 days"'
    with node(home, "--index-url", index.url):
        project = locked_project(tmp_path / "project", f"{PROJECT}\n{row}", {})
        create(home, project / "uv.lock", "-o", file)
    index.stop()
    sync_without_a_network(project, str(file))
    assert installers.imported(project, "source") == "1.0"


@pytest.mark.full
def test_a_project_with_other_indexes_urls_and_links(index: FixtureIndex, tmp_path: Path) -> None:
    """The forge and the index of CPU builds are public; the index of CUDA builds is not listed."""
    home, file = tmp_path / "home", tmp_path / "project.car"
    with Forge() as forge, FixtureIndex() as cpu, FixtureIndex() as cuda:
        cpu.add("tensors", wheel("tensors", "2.0+cpu"))
        cuda.add("tensors", wheel("tensors", "2.0+cu12"))
        text = PROJECT.replace('"demo", "source"', '"tensors", "model", "source", "linked"')
        text += f"""
            [tool.uv]
            find-links = ["{forge.links}"]
            index = [
              {{name = "builds", url = "{cpu.url}", explicit = true}},
              {{url = "{index.url}", default = true}},
            ]
            [tool.uv.sources]
            tensors.index = "builds"
            model.url = "{forge.model}"
            source.url = "{forge.tag}"
        """
        project = locked_project(tmp_path / "project", text, {})
        wanted = f"-i {cuda.url}\ntensors\nmodel @ {forge.model}\nsource @ {forge.tag}\n"
        (project / "cuda.txt").write_text(f"--extra-index-url {index.url}\n{wanted}")
        argv = (project / "uv.lock", project / "cuda.txt", "-o", file)
        with node(home, "--index-url", index.url, DPIP_PUBLIC_HOSTS=f"{forge.origin},{cpu.origin}"):
            [answer] = prefetch(home, project, code=1)["projects"]
            assert (answer["missing"], answer["unknown"]) == ([], [UNKNOWN_BACKEND])
            assert create(home, argv[0])["private_root"] is None
            refused = dpip("snapshot", "create", *map(str, argv), DPIP_HOME=str(home))
            assert "from another index: tensors\n" in refused.stderr
            made = create(home, *argv, "--include-private")
    assert {name.partition("-py3")[0] for name in made["files"] if name.endswith(".whl")} == {
        *("tensors-2.0+cpu", "tensors-2.0+cu12", "model-1.0", "linked-1.0"),
        *("needed-2.0", "source_backend-1.0"),
    }
    by_pip = "dpip run -- $UV_PYTHON -m pip install --retries 0 --target by-pip -r cuda.txt"
    sync_without_a_network(project, str(file), "--include-private", after=by_pip)
    for name, version in {"tensors": "2.0+cpu", "model": "1.0", "source": "1.0"}.items():
        assert installers.imported(project, name) == version
    assert {path.stem for path in project.glob("by-pip/*.dist-info")} == {
        *("tensors-2.0+cu12", "model-1.0", "needed-2.0", "source-1.0")
    }


@pytest.mark.full
def test_two_builds_with_one_file_name(index: FixtureIndex, tmp_path: Path) -> None:
    home, file, projects = tmp_path / "home", tmp_path / "both.car", {}
    with FixtureIndex() as cpu, FixtureIndex() as cuda, node(home, "--index-url", index.url):
        for name, builds in {"cpu": cpu, "cuda": cuda}.items():
            builds.add("tensors", wheel("tensors", "2.0", files={f"for_{name}.py": b""}))
            text = PROJECT.replace('"demo", "source"', '"tensors"')
            text += f'[[tool.uv.index]]\nurl = "{builds.url}"\ndefault = true\n'
            projects[name] = locked_project(tmp_path / name, text, {})
        locks = (each / "uv.lock" for each in projects.values())
        create(home, *locks, "-o", file, "--include-private")
    for name, project in projects.items():
        sync_without_a_network(project, str(file), "--include-private")
        assert [path.stem for path in project.glob(".venv/**/for_*.py")] == [f"for_{name}"]


def test_a_file_of_an_unlisted_host_is_private(index: FixtureIndex, tmp_path: Path) -> None:
    home, wanted = tmp_path / "home", tmp_path / "requirements.txt"
    other, file = tmp_path / "other", tmp_path / "project.car"
    with Forge() as forge, node(home, "--index-url", index.url):
        wanted.write_text(f"model @ {forge.model}\n")
        refused = dpip("snapshot", "create", str(wanted), DPIP_HOME=str(home))
        assert (refused.returncode, refused.stdout) == (2, "")
        assert "by URL or from another index: model\n" in refused.stderr
        wanted.write_text("theme @ git+https://git.example/theme\n")
        refused = dpip("snapshot", "create", str(wanted), DPIP_HOME=str(home))
        assert "theme: the git repository https://git.example/theme: " in refused.stderr
        assert (refused.returncode != 0, refused.stdout) == (True, "")
        wanted.write_text(f"-i {index.url}\nmodel @ {forge.model}\nsource @ {forge.tag}\n")
        argv = ("snapshot", "create", str(wanted), "-o", str(file), "--include-private")
        made = dpip(*argv, DPIP_HOME=str(home))
        assert made.returncode == 0, made.stderr
    used = dpip("snapshot", "use", str(file), "--include-private", DPIP_HOME=str(other))
    assert used.returncode == 0, used.stderr
    assert made.stdout == used.stdout
    assert [line[:3] for line in made.stdout.split()] == ["baf", "baf"]
    for done in (made, used):
        assert "The CIDs of its public and of its private packages:\n" in done.stderr
    with node(other, "--index-url", index.url, "--offline"):
        install("uv", other, tmp_path / "target", "-r", str(wanted))
    assert installed(tmp_path / "target") == {"model-1.0", "needed-2.0", "source-1.0"}


def test_the_cid_is_that_of_the_files_whatever_the_index(
    index: FixtureIndex, tmp_path: Path
) -> None:
    (wanted := tmp_path / "requirements.txt").write_text("demo\n")
    both = (wanted, "--platform", "linux", "--platform", "windows")
    with node(tmp_path / "one", "--index-url", index.url):
        one = create(tmp_path / "one", *both)
        wanted.write_text("demo\nnowhere\n")
        failed = dpip("snapshot", "create", str(wanted), DPIP_HOME=str(tmp_path / "one"))
    assert "windows_only-1.0-py3-none-any.whl" in one["files"]
    assert (failed.returncode, failed.stdout) == (1, "")
    assert "nowhere" in failed.stderr
    wanted.write_text("demo==1.1\n")
    index.add("demo", wheel("demo", "2.0"))
    index.switches.json = index.switches.hashes = index.switches.metadata = False
    with node(tmp_path / "two", "--index-url", index.url):
        assert create(tmp_path / "two", *both) == one


@pytest.mark.parametrize("index_is_named", [False, True])
def test_a_blocked_file_is_named_as_the_reason(
    index_is_named: bool, index: FixtureIndex, tmp_path: Path
) -> None:
    home, wanted = tmp_path / "home", tmp_path / "requirements.txt"
    wanted.write_text(f"-i {index.url}\n" * index_is_named + "demo==1.1\n")
    text = PROJECT.replace(', "source"', "")
    project = locked_project(tmp_path / "project", text, {"UV_DEFAULT_INDEX": index.url})
    with node(home, "--index-url", index.url):
        assert dpip("block", "needed==2.0", "--why", "steals", DPIP_HOME=str(home)).returncode == 0
        for place in (project / "uv.lock", wanted):
            failed = dpip("snapshot", "create", str(place), DPIP_HOME=str(home))
            assert failed.returncode == 1
            assert "needed==2.0 is blocked by the owner of this node: steals" in failed.stderr
            assert "the index has no file" not in failed.stderr


def test_a_snapshot_that_may_be_incomplete_says_why(index: FixtureIndex, tmp_path: Path) -> None:
    (wanted := tmp_path / "requirements.txt").write_text("demo\n")
    argv, home = ("snapshot", "create", str(wanted)), tmp_path / "home"
    with node(home, "--index-url", index.url):
        certain = dpip(*argv, DPIP_HOME=str(home))
        doubted = dpip(*argv, DPIP_HOME=str(home), PIP_NO_DEPS="1")
    assert (doubted.returncode, doubted.stdout) == (0, certain.stdout)
    assert "requirements.txt: pip's setting no-deps is ignored" in doubted.stderr
    assert "may need more" not in certain.stderr


def test_a_node_with_a_snapshot_is_ready_without_its_index_and_uses_it_if_it_is_there(
    index: FixtureIndex, tmp_path: Path
) -> None:
    export(file := tmp_path / "a.car", [wheel("lamp", "1.0")])
    home = str(tmp_path / "home")

    def status() -> tuple[str, bool]:
        facts = json.loads(dpip("status", "--json", DPIP_HOME=home).stdout)
        return facts["status"], facts["without_upstream"]

    with node(Path(home), "--index-url", index.url) as running:
        assert dpip("snapshot", "use", str(file), DPIP_HOME=home).returncode == 0
        assert installers.install("uv", running.simple, tmp_path / "connected", "demo") == "1.1"
        assert status() == ("ok", False)
    index.stop()
    with node(Path(home), "--index-url", index.url) as running:
        assert installers.install("uv", running.simple, tmp_path / "closed", "lamp") == "1.0"
        assert status() == ("ok", True)
        assert dpip("snapshot", "remove", str(file), DPIP_HOME=home).returncode == 0
        assert status() == ("not-ready", False)


def test_a_snapshot_installs_from_the_node_that_made_it(
    index: FixtureIndex, tmp_path: Path
) -> None:
    (wanted := tmp_path / "requirements.txt").write_text("demo\n")
    other = tmp_path / "other"
    with node(tmp_path / "home", "--index-url", index.url) as maker:
        root = create(tmp_path / "home", wanted)["root"]
        index.stop()
        assert dpip("snapshot", "use", f"{root}@{maker.url}", DPIP_HOME=str(other)).returncode == 0
        with node(other, "--index-url", index.url) as user:
            assert installers.install("uv", user.simple, tmp_path / "project", "demo") == "1.1"


def test_an_import_does_not_wait_for_an_index_that_hangs(
    index: FixtureIndex, tmp_path: Path
) -> None:
    export(file := tmp_path / "a.car", [wheel("lamp", "1.0")])
    index.switches.delay = 10
    variables = {"DPIP_HOME": str(tmp_path / "home"), "DPIP_INDEX_URL": index.url}
    done = dpip("snapshot", "use", str(file), **variables | expiring(snapshot_comparison=0.1))
    assert done.returncode == 0
    assert "1 file could not be compared with the index" in done.stderr


@pytest.mark.parametrize("options", [(), ("--only",)], ids=["open", "closed"])
def test_a_removed_snapshot_is_not_offered_during_an_outage(
    index: FixtureIndex, tmp_path: Path, options: tuple[str, ...]
) -> None:
    old, new = wheel("lamp", "1.0"), wheel("lamp", "2.0")
    export(first := tmp_path / "a.car", [old, wheel("oil", "1.0")])
    export(second := tmp_path / "b.car", [new])
    (wanted := tmp_path / "requirements.txt").write_text("lamp")
    variables = {"DPIP_HOME": str(tmp_path / "home"), "DPIP_INDEX_URL": index.url}

    def succeeds(*argv: str | Path) -> bool:
        return dpip(*map(str, argv), **variables).returncode == 0

    index.stop()
    with node(tmp_path / "home", "--index-url", index.url) as running:
        assert succeeds("snapshot", "use", first, *options)
        assert succeeds("snapshot", "use", second)
        assert versions(running, "oil") == ["1.0"]
        assert download(running, old)[0] == 200
        assert succeeds("snapshot", "remove", first)
        assert get(running, "/simple/oil/")[0] == 504
        assert versions(running, "lamp") == ["2.0"]
        assert succeeds("prefetch", "--check", wanted)
        assert succeeds("snapshot", "remove", second)
        assert get(running, "/simple/lamp/")[0] == 504
        assert not succeeds("prefetch", "--check", wanted)


def test_an_earlier_snapshot_hides_no_upload_times(index: FixtureIndex, tmp_path: Path) -> None:
    lamp, home = wheel("lamp", "1.0"), tmp_path / "home"
    index.stop()
    for with_times in (False, True):
        export(file := tmp_path / "a.car", [lamp], with_times=with_times)
        assert dpip("snapshot", "use", str(file), DPIP_HOME=str(home)).returncode == 0
    with node(home, "--index-url", index.url) as running:
        [listed] = running.ask("/simple/lamp/").json()["files"]
    assert listed.get("upload-time") == lamp.upload_time


def test_no_file_is_written_that_cannot_be_imported(index: FixtureIndex, tmp_path: Path) -> None:
    home, file, lamp = tmp_path / "home", tmp_path / "a.car", wheel("lamp", "1.0")
    fork = replace(wheel("lamp", "1.0", size=9), filename=lamp.filename.capitalize())
    index.add("lamp", lamp)
    (wanted := tmp_path / "requirements.txt").write_text("lamp")
    with Forge() as forge, node(home, "--index-url", index.url):
        forge.add("files", fork)
        argv = ("--with", f"lamp @ {forge.origin}/releases/{fork.filename}", "--include-private")
        done = dpip("snapshot", "create", str(wanted), "-o", str(file), *argv, DPIP_HOME=str(home))
    assert (done.returncode, file.exists()) == (2, False), done.stderr
    assert f"{fork.filename}, {lamp.filename}" in done.stderr


def test_a_copy_by_url_hides_no_upload_time(index: FixtureIndex, tmp_path: Path) -> None:
    home, file, lamp = tmp_path / "home", tmp_path / "a.car", wheel("lamp", "1.0")
    index.add("lamp", lamp)
    text = PROJECT.replace('"demo", "source"', '"lamp"')
    (project := tmp_path / "pyproject.toml").write_text(
        f'{text}[tool.uv]\nexclude-newer = "2026-02-01"'
    )
    (by_url := tmp_path / "other" / "requirements.txt").parent.mkdir()
    with Forge() as forge, node(home, "--index-url", index.url, DPIP_PUBLIC_HOSTS=forge.origin):
        forge.add("files", lamp)
        by_url.write_text(f"lamp @ {forge.origin}/releases/{lamp.filename}")
        create(home, by_url, project, "-o", file, "--include-private")
    assert lamp.upload_time.encode() in file.read_bytes()


@pytest.mark.full
def test_the_first_snapshot_decides_what_a_url_has(index: FixtureIndex, tmp_path: Path) -> None:
    home = tmp_path / "home"
    index.stop()
    url = "https://files.invalid/lamp-1.0-py3-none-any.whl"
    with node(home, "--index-url", index.url, "--offline"):
        for night, options in {"old": (), "new": ("--first",)}.items():
            export(file := tmp_path / "a.car", [wheel("lamp", "1.0", files={f"{night}.py": b""})])
            assert dpip("snapshot", "use", str(file), *options, DPIP_HOME=str(home)).returncode == 0
            install("pip", home, tmp_path / night, f"lamp @ {url}")
            assert (tmp_path / night / f"{night}.py").exists()
