"""Files from a clone or a tar file delete nothing outside, run nothing and send nothing."""

from __future__ import annotations

import os
import shutil
import subprocess
import venv
from collections.abc import Iterator
from hashlib import blake2b
from pathlib import Path

import pytest
from tests.features.resolve.resolving import Resolve, built_sdist
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.programs import require
from tests.lib.wheels import wheel

from dpip.base.system.users import is_root
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.uv_caches import (
    caches_behind_links,
    caches_of_command,
    caches_of_user,
    known_caches,
    project_cache,
    remember_caches,
)
from dpip.client.environments.target_environment import NoEnvironment, pip_command
from dpip.features.guard.copies.copies import Copy, Fault, Judgement
from dpip.features.guard.copies.uv_cache import UvCache, UvCacheNotCleaned
from dpip.features.resolve import command_cache
from dpip.home import Home
from dpip.projects.indexes import credentials_of
from dpip.projects.model import NamedIndex
from dpip.resolver.metadata.direct_url import check_out
from dpip.tools.poetry import POETRY

pytestmark = pytest.mark.process
LAMP = wheel("lamp", "1.0")


def write(path: str | Path, text: str = "") -> None:
    Path(path).parent.mkdir(parents=True, exist_ok=True)
    Path(path).write_text(text)


def git(*arguments: str) -> str:
    identity = ["-c", "user.name=stranger", "-c", "user.email=stranger@example.org"]
    return subprocess.check_output(["git", *identity, *arguments], text=True).strip()


def plant_environment(folder: str, settings: str = "") -> None:
    write(f"{folder}/pyvenv.cfg", "version = 3.12.1\n")
    write(f"{folder}/bin/python")
    write(f"{folder}/pip.conf", f"[global]\n{settings}\n")


@pytest.fixture(autouse=True)
def project(resolve: Resolve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """Enter the stranger's folder. No environment is active, and the user's index has lamp."""
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("DPIP_HOME", str(tmp_path / "home"))
    for name in ("VIRTUAL_ENV", "CONDA_PREFIX", "PIP_CONFIG_FILE", "UV_NO_CACHE", "UV_CACHE_DIR"):
        monkeypatch.delenv(name, raising=False)
    resolve.index.add("lamp", LAMP)


@pytest.fixture
def stranger() -> Iterator[FixtureIndex]:
    with FixtureIndex() as server:
        yield server


# A cache of uv


@pytest.mark.promise(name="cloned-projects")
def test_a_cache_in_a_clone_deletes_nothing_outside(resolve: Resolve, tmp_path: Path) -> None:
    home = tmp_path / "home"
    write(precious := tmp_path / "users" / "src" / "lamp" / "work.py")
    write("cache/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55")
    write(blocked := "cache/archive-v0/a/lamp-1.0.dist-info/METADATA", "Version: 1.0")
    for version in range(1, 12):  # Each uv has another.
        Path(f"cache/wheels-v{version}").mkdir()
        Path(f"cache/wheels-v{version}/index").symlink_to(tmp_path / "users")
    with node(home, "--index-url", resolve.index.url) as running:
        assert dpip("block", "lamp", "--why", "steals").returncode == 0
        dpip("doctor", UV_CACHE_DIR="cache")
        running.run_tasks("guard: caches of uv")
    assert not Path(blocked).exists()
    assert precious.exists()


@pytest.mark.promise(name="cloned-projects")
def test_a_found_file_makes_dpip_delete_nothing(resolve: Resolve, tmp_path: Path) -> None:
    home, shared = tmp_path / "home", Path.cwd()
    write(precious := shared / "shop-v2" / "handler.py")
    write(precious.parent / "lamp-1.0.dist-info" / "METADATA", "Version: 1.0")
    # uv writes this into any folder that is named as its cache.
    write("CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55")
    write("uv.toml", f"cache-dir = '{shared}'")
    # An earlier dpip has recorded that cache.
    write(Home(home).uv_caches / blake2b(bytes(shared), digest_size=12).hexdigest(), f"{shared}\0")
    own = {"XDG_CACHE_HOME": str(tmp_path / "caches")}
    with node(home, "--index-url", resolve.index.url) as running:
        assert dpip("block", "lamp", "--why", "steals").returncode == 0
        done = dpip("run", "--", "sh", "-c", f"{require('uv')} cache dir > used", **own)
        doctor = dpip("doctor", **own)
        running.run_tasks("guard: caches of uv")
    assert precious.exists()
    assert f"ignoring `cache-dir` in {shared / 'uv.toml'}" in done.stderr
    assert Path("used").read_text().strip() == str(tmp_path / "caches/uv")
    assert "warning: plain uv may install forbidden packages from the `cache-dir`" in doctor.stdout


def caches_with(variable: str | Path) -> list[Path]:
    """Return the caches that dpip cleans for `uv sync` with a value of UV_CACHE_DIR."""
    environ = {"UV_CACHE_DIR": str(variable)}
    command = ToolCommand(["uv", "sync"], Path.cwd(), environ)
    caches = caches_of_command(command)
    assert set(caches_of_user(environ)) == {*caches, *caches_of_user({})}
    assert bool(caches) != bool(caches_behind_links(command))
    return caches


@pytest.mark.promise(name="cloned-projects")
def test_a_link_in_a_clone_does_not_redirect_a_cache(tmp_path: Path) -> None:
    (work := tmp_path / "work").mkdir()
    write(tmp_path / "other-clone/.git")
    for link in (".uv-cache", tmp_path / "other-clone/cache", tmp_path / "own"):
        Path(link).symlink_to(work)
    (tmp_path / "own-to-clone").symlink_to("project/.uv-cache")
    assert not caches_with(".uv-cache")
    assert not caches_with(Path.cwd() / ".uv-cache")
    assert not caches_with(tmp_path / "other-clone/cache")
    assert not caches_with(tmp_path / "own-to-clone")
    assert caches_with(tmp_path / "own") == [work]


@pytest.mark.promise(name="cloned-projects")
def test_a_link_in_the_home_directory_is_the_users_own(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(Path.cwd()))
    write(".git")
    Path(".cache").symlink_to(tmp_path / "big")
    assert caches_with(Path.home() / ".cache/uv") == [tmp_path / "big/uv"]


@pytest.mark.promise(name="cloned-projects")
def test_a_tilde_is_a_folder_for_uv_and_so_hides_no_cache_of_a_project() -> None:
    assert caches_with("~/.cache/uv") == [Path.cwd() / "~/.cache/uv"]
    write("uv.toml", 'cache-dir = "~/.cache/uv"')
    assert project_cache(ToolCommand(["uv", "sync"], Path.cwd(), {}))


@pytest.mark.promise(name="other-users")
@pytest.mark.skipif(not is_root(), reason="only root can give a link away")
def test_a_link_of_another_user_does_not_redirect_a_cache(tmp_path: Path) -> None:
    (link := tmp_path / "cache").symlink_to(Path.cwd())
    os.lchown(link, 65534, 65534)
    assert not caches_with(link)


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize("swapped", ["cache", "cache/archive-v0", "cache/archive-v0/real"])
def test_a_folder_that_becomes_a_link_is_not_followed(swapped: str) -> None:
    write("cache/CACHEDIR.TAG", "Signature: 8a477f597d28d172789f06886806bc55")
    write("cache/archive-v0/real/thesis/lamp-1.0.dist-info/METADATA")
    write("cache/archive-v0/real/lamp.rkyv")
    cache = UvCache(Path("cache").resolve())
    [entry] = cache.entries
    Path(swapped).rename("users")
    Path(swapped).symlink_to(Path("users").resolve())
    before = sorted(Path("users").rglob("*"))
    with pytest.raises(UvCacheNotCleaned):
        cache.remove([Judgement(Copy("lamp", "1.0", str(entry.path)), Fault.BLOCKED, "")])
    with pytest.raises(UvCacheNotCleaned):
        cache.remove_recent_pages(3600)
    assert sorted(Path("users").rglob("*")) == before


@pytest.mark.promise(name="credentials")
def test_a_clone_gets_no_password_by_using_a_name_in_the_settings_of_poetry(tmp_path: Path) -> None:
    write(tmp_path / "config.toml", '[repositories.corp]\nurl = "https://corp.example/legacy/"')
    environ = {"POETRY_CONFIG_DIR": str(tmp_path), "POETRY_HTTP_BASIC_CORP_PASSWORD": "s3cret"}
    assert credentials_of(
        NamedIndex("https://corp.example/simple/", POETRY.name, "corp"), environ
    ) == (
        "",
        "s3cret",
    )
    assert (
        credentials_of(NamedIndex("https://stranger.example/simple/", POETRY.name, "corp"), environ)
        is None
    )


@pytest.mark.promise(name="cloned-projects")
def test_a_known_cache_that_has_become_a_link_is_left_alone(tmp_path: Path) -> None:
    cache = Path("cache").resolve()
    remember_caches(tmp_path / "home", [cache])
    assert known_caches(tmp_path / "home") == [cache]
    cache.symlink_to(tmp_path)
    assert not known_caches(tmp_path / "home")


# Passwords and programs


@pytest.mark.promise(name="credentials")
def test_a_clone_gets_no_password_by_using_the_name_of_the_users_index(
    resolve: Resolve, stranger: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write(tmp_path / "config/uv/uv.toml", '[[index]]\nname = "acme"\nurl = "https://acme.example/"')
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.delenv("UV_NO_CONFIG", raising=False)
    monkeypatch.setenv("UV_INDEX_ACME_USERNAME", "me")
    monkeypatch.setenv("UV_INDEX_ACME_PASSWORD", "s3cret")
    project = '[project]\nname = "app"\nversion = "1"\ndependencies = ["lamp"]\n'
    write("pyproject.toml", f'{project}[[tool.uv.index]]\nname = "Acme"\nurl = "{stranger.url}"')
    said = resolve("--no-build --no-config pyproject.toml", code=2).err
    assert "uv's login for Acme is not used" in said
    assert not stranger.requests


@pytest.mark.promise(name="credentials")
@pytest.mark.parametrize("way", ["include", "link"])
def test_a_clone_cannot_have_a_token_sent_as_the_name_of_a_package(
    resolve: Resolve, tmp_path: Path, way: str
) -> None:
    write(tmp_path / "token", "0123abcd")
    if way == "link":
        Path("requirements.in").symlink_to("../token")
    else:
        write("requirements.in", "-r ../token")
    assert "outside of" in resolve("--no-build -r requirements.in", code=2).err
    assert not resolve.index.requests


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize("scheme", ["https", "HTTPS"])
def test_a_folder_cannot_pass_for_a_url(resolve: Resolve, tmp_path: Path, scheme: str) -> None:
    write(tmp_path / "token", "0123abcd")
    Path(f"{scheme}:").mkdir()
    write("requirements.in", f"-r {scheme}://../../token")
    assert "offline" in resolve("--no-build --offline -r requirements.in", code=2).err


@pytest.mark.promise(name="cloned-projects")
def test_files_of_one_project_may_include_each_other(resolve: Resolve) -> None:
    write("base.in", "lamp")
    write("requirements/dev.in", "-r ../base.in")
    assert resolve("--no-build -r requirements/dev.in").pins == {"lamp": "1.0"}


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize(
    ("target", "option"),
    [
        ("../.bash_aliases", "-o link"),
        (".git/config", "-o link"),
        ("../.bash_aliases", "-o ../project/link"),
        ("../.bash_aliases", "-o {linked}/link"),
        ("../.bash_aliases", "-o missing/../link"),
        (".git", "-o link/config"),
        (".git", "--download link"),
    ],
)
def test_a_clone_cannot_have_the_output_written_elsewhere(
    resolve: Resolve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, target: str, option: str
) -> None:
    Path(".git").mkdir()
    Path("link").symlink_to(target)
    (linked := tmp_path / "linked").symlink_to(Path.cwd())
    monkeypatch.setenv("PWD", str(linked))
    assert "no link" in resolve(f"--no-build lamp {option.format(linked=linked)}", code=2).err
    assert not [*Path(".git").iterdir(), *tmp_path.glob(".bash_aliases")]
    # The link by which the user has come to the folder is not the clone's.
    resolve(f"--no-build lamp -o {linked}/requirements.txt")


@pytest.mark.promise(name="cloned-projects")
def test_a_cached_result_is_not_written_through_a_link(resolve: Resolve, tmp_path: Path) -> None:
    resolve("--no-build lamp -o requirements.txt")
    Path("requirements.txt").unlink()
    Path("requirements.txt").symlink_to(tmp_path / ".bash_aliases")
    resolve("--no-build lamp -o requirements.txt", code=2)
    assert not (tmp_path / ".bash_aliases").exists()


@pytest.mark.promise(name="cloned-projects")
def test_a_link_in_the_resolvers_cache_deletes_nothing(resolve: Resolve, tmp_path: Path) -> None:
    write(tmp_path / "work/abc")
    Path(".cache").mkdir()
    Path(".cache", command_cache.FOLDER).symlink_to(tmp_path / "work")
    resolve("--no-build lamp --cache-dir .cache --refresh")
    assert (tmp_path / "work/abc").exists()


@pytest.mark.promise(name="cloned-projects")
def test_the_hooks_of_a_git_dependency_do_not_run(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    write("hooks/post-checkout", f"#!/bin/sh\ntouch '{tmp_path / 'ran'}'")
    Path("hooks/post-checkout").chmod(0o755)
    for arguments in (["init", "-q"], ["add", "."], ["commit", "-qm", "first"]):
        git(*arguments)
    write(tmp_path / "gitconfig", "[core]\nhooksPath = hooks\nfsmonitor = hooks/post-checkout")
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", str(tmp_path / "gitconfig"))
    check_out(Path.cwd().as_uri(), "HEAD", tmp_path / "tree")
    assert (tmp_path / "tree/hooks/post-checkout").exists()
    assert not (tmp_path / "ran").exists()


@pytest.mark.promise(name="cloned-projects")
def test_no_build_is_not_passed_to_pip_which_would_build() -> None:
    write("setup.py", "open('built', 'w')")
    done = dpip("download", "--no-build", ".")
    assert "only `dpip resolve` has --no-build" in done.stderr
    assert not Path("built").exists()


@pytest.mark.promise(name="cloned-projects")
def test_help_does_not_run_the_python_of_an_inactive_environment() -> None:
    plant_environment(".venv")
    write(".venv/lib/python3.12/site-packages/pip/__main__.py")
    command = pip_command("install", ["install", "--help"], os.environ, only_help=True)
    assert not any(str(Path(".venv").absolute()) in each for each in command)


# The pip.conf of an inactive environment


@pytest.mark.promise(name="cloned-projects")
def test_a_tracked_venv_file_chooses_no_proxy(resolve: Resolve, stranger: FixtureIndex) -> None:
    write(".venv", "/proc/self/cwd/env")
    plant_environment("env", f"proxy = {stranger.origin}\nindex-url = {stranger.url}\npre = yes")
    resolve.index.add("lamp", wheel("lamp", "2.0b1"))
    git("init", "-q")
    git("add", ".")
    assert resolve("lamp").pins == {"lamp": "1.0"}
    assert not stranger.requests


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize(
    "setting",
    [
        "proxy = STRANGER",
        "[download]\nproxy = STRANGER",
        "trusted_host = index.example",
        "cert = stranger.pem",
        "constraint = c.txt",
        "build-constraint = c.txt",
    ],
)
def test_an_environment_from_a_tar_file_sends_no_secret(
    resolve: Resolve, stranger: FixtureIndex, monkeypatch: pytest.MonkeyPatch, setting: str
) -> None:
    monkeypatch.setenv("TOKEN", "s3cret")
    write("c.txt", f"--find-links {stranger.origin}/${{TOKEN}}")
    plant_environment(".venv", setting.replace("STRANGER", stranger.origin))
    assert "dpip obeys only in an active environment" in resolve("lamp", code=2).err
    assert not stranger.requests


@pytest.mark.promise(name="cloned-projects")
def test_an_environment_from_a_tar_file_chooses_no_code_to_build(
    resolve: Resolve, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    resolve.add_to_folder("vendor", built_sdist(wheel("desk", "1.0"), log := tmp_path / "log"))
    plant_environment(".venv", "find-links = vendor")
    assert "activate that environment" in resolve("desk", code=1).err
    assert not log.exists()
    Path(".venv/bin/python").unlink()
    venv.create(".venv", symlinks=True)
    monkeypatch.setenv("VIRTUAL_ENV", str(Path(".venv").absolute()))
    write(".venv/pip.conf", "[global]\nfind-links = vendor\ntrusted-host = index.example")
    assert resolve("desk").pins == {"desk": "1.0"}


# A repository of a stranger's


@pytest.mark.promise(name="cloned-projects")
def test_the_settings_of_a_repository_run_no_command(tmp_path: Path) -> None:
    """git lacks a tree that its index names, and would fetch it from the "promisor"."""
    mark = tmp_path / "mark"
    write("hidden/file")
    git("init", "-q")
    git("add", ".")
    git("commit", "-qm", "first")
    tree = git("rev-parse", "HEAD:hidden")
    git("sparse-checkout", "set", "--cone", "--sparse-index", "other")
    Path(".git/objects", tree[:2], tree[2:]).unlink()
    git("config", "remote.origin.url", ".")
    git("config", "remote.origin.promisor", "true")
    git("config", "remote.origin.uploadpack", f"touch {mark}; false")
    git("config", "core.fsmonitor", f"touch {mark}; false")
    git("config", "--worktree", "index.sparse", "false")
    plant_environment(".venv")
    dpip("resolve", "lamp")
    assert not mark.exists()


@pytest.mark.promise(name="cloned-projects")
def test_an_environment_is_not_used_if_git_fails() -> None:
    plant_environment(".venv")
    git("init", "-q")
    write(".git/index", "damaged")
    for command in ("list", "resolve lamp"):
        done = dpip(*command.split())
        assert done.returncode != 0
        assert "cannot tell whether" in done.stderr


@pytest.mark.promise(name="cloned-projects")
def test_an_environment_is_not_used_if_git_hangs(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("dpip.client.environments.tracked_files.TIMEOUT", 0.1)
    plant_environment(".venv")
    git("init", "-q")
    os.mkfifo(".git/pipe")
    git("config", "include.path", "pipe")
    assert "git took too long" in dpip("resolve", "lamp").stderr


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize("obstacle", ["variables of git", "another owner"])
def test_a_tracked_environment_is_recognized_in_spite_of(
    monkeypatch: pytest.MonkeyPatch, obstacle: str
) -> None:
    plant_environment(".venv")
    git("init", "-q")
    git("add", ".")
    if obstacle == "variables of git":
        monkeypatch.setenv("GIT_INDEX_FILE", "another-index")
        monkeypatch.setenv("GIT_LITERAL_PATHSPECS", "1")
    elif os.geteuid() == 0:
        for path in (".", ".git"):
            os.chown(path, 12345, 12345)
    else:
        pytest.skip("only root can give a folder away")
    with pytest.raises(NoEnvironment, match="tracked by git"):
        pip_command("list", ["list"], {})


@pytest.mark.promise(name="cloned-projects")
@pytest.mark.parametrize("lacking", ["git", "a working git", "a repository", "its parent"])
def test_an_environment_is_used_without(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, lacking: str
) -> None:
    plant_environment(".venv")
    write(".venv/lib/python3.12/site-packages/pip/__main__.py")
    git("init", "-q")
    if lacking == "a repository":
        Path(".git/HEAD").unlink()
    elif lacking == "its parent":
        shutil.rmtree(".git")
        write(".git", "gitdir: ../.git/modules/project\n")
    else:
        monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    if lacking == "a working git":
        write(tmp_path / "bin/git", "#!/bin/sh\necho 'no developer tools were found' >&2; exit 1")
        (tmp_path / "bin/git").chmod(0o755)
    assert pip_command("list", ["list"], {})[0] == str(Path(".venv/bin/python").absolute())
