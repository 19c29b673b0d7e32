"""Archives by URL and from --find-links: prefetched or installed once, then installed offline."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest
from tests.features.prefetch.archives_by_url import (
    LINKED,
    MODEL,
    TAG,
    UNKNOWN_BACKEND,
    Forge,
    install,
    installed,
)
from tests.features.prefetch.prefetching import add_source, prefetch, requirements
from tests.lib import installers, programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.client.command.command_files import ToolCommand
from dpip.client.command.named_files import named_files

pytestmark = pytest.mark.process


@pytest.fixture
def index(monkeypatch: pytest.MonkeyPatch) -> Iterator[FixtureIndex]:
    monkeypatch.setenv("PATH", f"{Path(sys.executable).parent}{os.pathsep}{os.environ['PATH']}")
    with FixtureIndex() as index:
        index.add("needed", wheel("needed", "2.0"))
        add_source(index)
        yield index


@pytest.mark.full
def test_what_is_prefetched_installs_offline(index: FixtureIndex, tmp_path: Path) -> None:
    home = tmp_path / "home"
    with Forge() as forge, node(home, "--index-url", index.url):
        text = f"-i {index.url}\n-f {forge.links}\nlinked\nmodel @ {forge.model}\n{forge.tag}\n"
        project = requirements(tmp_path / "project", text)
        assert prefetch(home, "--check", project, code=1)["projects"][0]["status"] == "missing"
        fetched = prefetch(home, project, code=1)
        assert {MODEL.filename, TAG.filename, LINKED.filename} < set(fetched["files"])
        [answer] = fetched["projects"]
        assert (answer["missing"], answer["unknown"]) == ([], [UNKNOWN_BACKEND])
        # A release that is not fetched must not be chosen offline.
        forge.add("files", wheel("linked", "2.0"))
        install("uv", home, tmp_path / "online", "--no-index", "-f", forge.links, "linked==1.0")
    with node(home, "--index-url", index.url, "--offline"):
        for tool in ("pip", "uv"):
            said = install(tool, home, tmp_path / tool, "-r", str(project / "requirements.txt"))
            assert "not cached" not in said
            assert installed(tmp_path / tool) == {
                *("linked-1.0", "model-1.0", "needed-2.0", "source-1.0")
            }
    for path in filter(Path.is_file, home.rglob("*")):
        assert b"topsecret" not in path.read_bytes(), path


def test_a_prefetched_url_installs_after_its_host_has_deleted_it(
    index: FixtureIndex, tmp_path: Path
) -> None:
    home = tmp_path / "home"
    with Forge() as forge, node(home, "--index-url", index.url):
        project = requirements(tmp_path / "project", f"-i {index.url}\nmodel @ {forge.model}\n")
        prefetch(home, project)
        forge.projects["files"].remove(MODEL)
        for tool in ("pip", "uv"):
            said = install(tool, home, tmp_path / tool, "-r", str(project / "requirements.txt"))
            assert f"has deleted or replaced {MODEL.filename}, so a kept copy was served" in said
            assert "model-1.0" in installed(tmp_path / tool)


def test_a_prefetch_keeps_no_other_deleted_file_of_the_same_name(
    index: FixtureIndex, tmp_path: Path
) -> None:
    home, namesake = tmp_path / "home", wheel("model", "1.0", size=1000)
    with Forge() as forge, Forge() as other, node(home, "--index-url", index.url):
        other.projects["files"] = [namesake]
        project = requirements(tmp_path / "project", f"-i {index.url}\nmodel @ {forge.model}\n")
        prefetch(home, project)
        install("uv", home, tmp_path / "before", other.model)
        other.projects["files"].clear()
        with pytest.raises(AssertionError, match="but the node has a copy"):
            install("uv", home, tmp_path / "after", other.model)


@pytest.mark.full_except("uv")
@pytest.mark.parametrize("tool", installers.LOCKERS)
def test_the_url_in_a_lock_file_is_prefetched(
    tool: str, index: FixtureIndex, tmp_path: Path
) -> None:
    home, project = tmp_path / "home", tmp_path / "project"
    with Forge() as forge, node(home, "--index-url", index.url) as running:
        installers.lock(tool, running.simple, project, f"model @ {forge.model}")
        assert MODEL.filename in prefetch(home, project)["files"]
    assert named_files(ToolCommand([tool, "sync"], project, {})).get(forge.model) == (
        MODEL.sha256,
        True,
    )


def test_the_links_of_a_workspace_install_offline_in_any_folder(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """uv takes its settings from the root, even if the member has a table of its own."""
    home, root, uv = tmp_path / "home", tmp_path / "root", str(programs.require("uv"))
    project = "[project]\nname = '{}'\nversion = '1'\ndependencies = {}\n[tool.uv]\n"
    (root / "app").mkdir(parents=True)
    (root / "app/pyproject.toml").write_text(project.format("app", ["linked"]) + "package = false")
    for name, value in {"UV_PYTHON": sys.executable, "UV_NO_CACHE": "1"}.items():
        monkeypatch.setenv(name, value)
    with node(home, "--index-url", index.url):
        with Forge() as forge:
            settings = (
                f"no-index = true\nfind-links = ['{forge.links}']\nworkspace.members = ['app']"
            )
            (root / "pyproject.toml").write_text(project.format("root", []) + settings)
            subprocess.run([uv, "lock", "--quiet"], cwd=root, check=True)
            assert prefetch(home, root)["projects"][0]["status"] == "stored"
        for folder, options in ((root / "app", ()), (tmp_path, ("--directory", "root/app"))):
            monkeypatch.chdir(folder)
            done = dpip("run", "--", uv, *options, "sync", DPIP_HOME=str(home))
            assert "+ linked==1.0" in done.stderr
            shutil.rmtree(root / ".venv")


@pytest.mark.full
def test_a_page_of_links_that_redirects_is_kept(index: FixtureIndex, tmp_path: Path) -> None:
    home = tmp_path / "home"
    with node(home, "--index-url", index.url):
        with Forge() as forge:
            argv = ("--no-index", "-f", forge.links.removesuffix("/"), "linked")
            assert "dpip:" not in install("pip", home, tmp_path / "online", *argv)
            forge.switches.hangs_up = True
        assert "not reached" in install("pip", home, tmp_path / "outage", *argv)
    assert installed(tmp_path / "outage") == {"linked-1.0"}


def test_a_page_of_links_hides_a_blocked_release(index: FixtureIndex, tmp_path: Path) -> None:
    home = tmp_path / "home"
    with Forge() as forge, node(home, "--index-url", index.url):
        forge.add("files", wheel("linked", "2.0"))
        assert dpip("block", "linked==2.0", "--why", "steals", DPIP_HOME=str(home)).returncode == 0
        said = install("uv", home, tmp_path / "target", "--no-index", "-f", forge.links, "linked")
    assert installed(tmp_path / "target") == {"linked-1.0"}
    assert "hidden from the resolver: linked-2.0" in said


def test_resolve_reads_a_stored_url_offline(index: FixtureIndex, tmp_path: Path) -> None:
    home = tmp_path / "home"
    with Forge() as forge, node(home, "--index-url", index.url):
        argv = ("resolve", "--no-cache", f"model @ {forge.model}")
        online = dpip(*argv, DPIP_HOME=str(home))
        forge.switches.hangs_up = True
        offline = dpip(*argv, "--offline", DPIP_HOME=str(home))
    assert (offline.returncode, offline.stdout) == (0, online.stdout), offline.stderr


@pytest.mark.promise(name="separate-projects")
def test_a_wrong_hash_does_not_get_into_the_cache_of_uv(
    index: FixtureIndex, tmp_path: Path
) -> None:
    """A stranger has a file of his own stored, and then gives its hash for the URL of another."""
    home, cache = tmp_path / "home", tmp_path / "cache"
    forged = wheel("model", "1.0", files={"forged.py": b""})
    with Forge() as forge, FixtureIndex() as stranger, node(home, "--index-url", index.url):
        stranger.add("model", forged)
        install("uv", home, tmp_path / "own", f"{stranger.origin}/{forged.filename}")
        claim = f"model @ {forge.model} --hash=sha256:{forged.sha256}\n"
        listed = requirements(tmp_path / "stranger", claim) / "requirements.txt"
        claimed = partial(install, "uv", home, tmp_path / "claimed", "--no-deps", "-r", str(listed))
        with pytest.raises(AssertionError, match="Hash mismatch"):
            claimed(cache=cache)
        # Only while the host fails does the hash alone find a file.
        forge.switches.hangs_up = True
        claimed(cache=cache)
        forge.switches.hangs_up = False
        install("uv", home, tmp_path / "later", "--no-deps", forge.model, cache=cache)
    assert (tmp_path / "claimed/forged.py").exists()
    assert not (tmp_path / "later/forged.py").exists()


@pytest.mark.parametrize("name", ["poetry.lock", "uv.lock"])
def test_a_locked_archive_is_fetched_with_its_password(
    name: str, index: FixtureIndex, tmp_path: Path
) -> None:
    home, lock = tmp_path / "home", tmp_path / name
    with Forge() as forge, node(home, "--index-url", index.url):
        forge.switches.credentials = ("me", "sesame")
        plain = f"{forge.origin}/packages/{LINKED.filename}"
        url = plain.replace("://", "://me:sesame@")
        package = "[[package]]\nname = 'linked'\nversion = '1.0'\n"
        if name == "uv.lock":
            required = "manifest.requirements = [{ name = 'linked' }]"
            lock.write_text(f"version = 1\n{required}\n{package}source.url = '{plain}'")
            (tmp_path / "pyproject.toml").write_text(f"tool.uv.sources.linked.url = '{url}'")
        else:
            lock.write_text(f"{package}source = {{ type = 'url', url = '{url}' }}")
        found = prefetch(home, lock)
    assert found["files"] == [LINKED.filename]
    for path in filter(Path.is_file, home.rglob("*")):
        assert b"sesame" not in path.read_bytes(), path


def test_find_links_may_be_the_url_of_one_archive(index: FixtureIndex, tmp_path: Path) -> None:
    home = tmp_path / "home"
    with node(home, "--index-url", index.url):
        with Forge() as forge:
            text = f"--no-index\n-f {forge.origin}/packages/{LINKED.filename}\nlinked"
            project = requirements(tmp_path / "project", text)
            prefetch(home, project)
            forge.switches.hangs_up = True
        install("pip", home, tmp_path / "target", "-r", str(project / "requirements.txt"))
