"""The caches of pip and uv, and the check after a command, beyond `test_guarantees.py`."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest
from tests.features.guard.records import ask, command
from tests.features.guard.two_releases import NEW, OLD, home, index
from tests.features.private.old_index import import_archives
from tests.features.resolve.resolving import built_sdist
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.programs import require
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.base.pip.config import read_settings
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.uv_caches import caches_of_command, project_cache, remember_caches
from dpip.features.guard.copies.checked_run import _is_offline
from dpip.features.guard.copies.copies import Copy, Fault, Judgement, installed_copy
from dpip.features.guard.copies.environments import installed, used_environments
from dpip.features.guard.copies.installs import (
    PackageInventory,
    named_environments,
    reused_environments,
)
from dpip.features.guard.copies.uv_cache import UvCache, UvCacheNotCleaned

__all__ = ["home", "index"]  # fixtures

SCRIPT = "# /// script\n# dependencies = ['{}']\n# ///\nprint('ran')\n"


@pytest.fixture
def cache(home: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    monkeypatch.delenv("UV_NO_CACHE")
    monkeypatch.setenv("UV_CACHE_DIR", str(Path("uv-cache").absolute()))
    return Path("uv-cache").resolve()


def uv(*argv: str, program: str = "uv") -> bool:
    """Run uv without dpip; return whether it has succeeded."""
    return (
        subprocess.run([require(program, f"{program}/bin/uv"), *argv], check=False).returncode == 0
    )


@pytest.mark.promise(name="blocks")
@pytest.mark.full_except("uv")
@pytest.mark.process
@pytest.mark.parametrize("user", ["uv", "old-uv"])
def test_a_block_takes_only_its_own_from_the_cache(
    home: Path, index: FixtureIndex, cache: Path, user: str
) -> None:
    """Whichever version of uv has filled the cache."""
    index.add("other", wheel("other", "1.0"))
    for name in ("demo", "other"):
        Path(f"{name}_job.py").write_text(SCRIPT.format(name))
    source = built_sdist(NEW, home.with_name("builds"))
    index.add("demo", source)
    urls = [f"{index.origin}/packages/{each.filename}" for each in (NEW, source)]
    blocked = [
        ("run", "demo_job.py"),
        *(("tool", "run", "--from", each, "python", "-V") for each in ("demo", *urls)),
    ]
    unrelated = [
        ("run", "other_job.py"),
        ("pip", "install", "--reinstall", "--target=site", "other"),
    ]
    assert all(uv(*argv, program=user) for argv in (*blocked, *unrelated))
    remember_caches(home, [cache])
    with node(home):
        command(home, "block", "demo==2.0", "--why", "steals tokens")
    assert not any(uv("--offline", *argv, program=user) for argv in blocked)
    assert all(uv("--offline", *argv, program=user) for argv in unrelated)
    # The cache is sound: from the index itself, uv gets all of it again.
    assert all(uv(*argv, program=user) for argv in blocked)


@pytest.mark.promise(name="blocks")
@pytest.mark.process
def test_a_block_of_the_team_reaches_the_cache_without_a_command(home: Path, cache: Path) -> None:
    install, server = ("pip", "install", "--reinstall", "--target=site", "demo"), Path("server")
    assert uv(*install)
    remember_caches(home, [cache])
    with node(server.absolute()):
        invitation = command(server, "invite").strip()
        with node(home, DPIP_TEAM=invitation) as member:
            assert ask(f"{member.simple}demo/")[0] == 200
            assert uv("--offline", *install)
            command(server, "block", "demo==2.0", "--why", "steals tokens")
            until(lambda: "removed from uv's cache" in (home / "node.log").read_text())
            assert not uv("--offline", *install)


@pytest.mark.process
def test_only_the_strangers_copy_of_a_private_release_is_removed(home: Path, cache: Path) -> None:
    install = ("pip", "install", "--reinstall", "--target=site", "demo==2.0")
    assert uv(*install)
    with node(home) as running:
        command(home, "rules", "route", "set", "demo", "private")
        assert upload(running, token(running), wheel("demo", "2.0", size=9))[0] == 200
        done = dpip("run", "--", str(require("uv")), *install)
        assert "warning" not in done.stderr
        assert Path("site/demo/data.bin").exists(), done.stderr
        dpip("run", "--", str(require("uv")), "--version")
        assert list(cache.rglob("data.bin"))


@pytest.mark.process
def test_doctor_fails_until_a_blocked_release_is_gone(home: Path, cache: Path) -> None:
    assert uv("venv") and uv("pip", "install", "-p", ".venv", "demo")  # noqa: PT018
    with node(home) as running:
        command(home, "block", "demo==2.0", "--why", "steals tokens")
        assert "Not seen: environments that only plain" in command(home, "rules", "who-has", "demo")
        done = dpip("doctor")
        assert done.returncode == 1
        assert f"uv can still install from {cache}: demo==2.0 is blocked" in done.stdout
        assert (
            "plain pip and plain uv, all rules: an extra index" in dpip("doctor", "--gaps").stdout
        )
        running.run_tasks("guard: caches of uv")
        done = dpip("doctor")
        assert (done.returncode, "uv can still" in done.stdout) == (1, False)
        assert f"installed in {Path('.venv').resolve()}: demo==2.0 is blocked" in done.stdout
        shutil.rmtree(".venv")
        assert dpip("doctor").returncode == 0


@pytest.mark.full_except("uv")
@pytest.mark.process
@pytest.mark.parametrize("tool", ["uv", "pip"])
def test_a_build_of_the_source_archive_is_not_taken_for_the_blocked_wheel(
    home: Path, index: FixtureIndex, cache: Path, monkeypatch: pytest.MonkeyPatch, tool: str
) -> None:
    monkeypatch.delenv("PIP_NO_CACHE_DIR")
    monkeypatch.setenv("PIP_CACHE_DIR", str(Path("pip-cache").absolute()))
    monkeypatch.setenv("PATH", str(require("uv").parent), prepend=os.pathsep)
    index.add("demo", built_sdist(wheel("demo", "2.0", size=77), home.with_name("builds")))
    Path(NEW.filename).write_bytes(NEW.content)
    install = ("install",) if tool == "pip" else ("run", "--", str(require("uv")), "pip", "install")
    with node(home):
        command(home, "block", NEW.sha256, "--why", "steals tokens")
        # The second time, pip takes what it has built from its cache.
        for target in ("first", "second"):
            done = dpip(*install, "--target", target, "demo==2.0")
            assert done.returncode == 0, done.stderr
            assert "blocked file" not in done.stderr
        links = {"PIP_FIND_LINKS": ".", "UV_FIND_LINKS": "."}
        done = dpip(*install, "--target", "third", "--no-index", "demo", **links)
    assert done.returncode == 1
    # Only `dpip install` sees that file coming.
    said = "cannot tell whether the command has got a blocked file of demo"
    assert (said if tool == "uv" else "steals tokens; its file is in") in done.stderr


@pytest.mark.process
def test_a_download_from_a_folder_is_judged_and_its_name_stays_here(
    home: Path, index: FixtureIndex
) -> None:
    Path("wheels").mkdir()
    for archive in (NEW, wheel("secret", "1.0")):
        Path("wheels", archive.filename).write_bytes(archive.content)
    with node(home, DPIP_COOLDOWN="7 days"):
        command(home, "block", NEW.sha256, "--why", "steals tokens")
        # `dpip download` would refuse the file before it is saved.
        download = ("download", "--no-index", "-f", "wheels", "-d", "got")
        done = dpip("run", "--", str(require("pip")), *download, "demo", "secret")
        again = dpip(*download, "secret")
    assert "got: demo==2.0 is blocked" in again.stderr
    assert (done.returncode, "steals tokens" in done.stderr) == (1, True)
    assert "cooldown, as the node does not know the files: secret==1.0" in done.stderr
    assert index.count("/simple/secret") == 0


@pytest.mark.process
def test_pip_takes_no_page_from_its_cache(
    home: Path, index: FixtureIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("PIP_NO_CACHE_DIR")
    monkeypatch.setenv("PIP_TRUSTED_HOST", "127.0.0.1")
    index.switches.max_age = 600
    download = (str(require("pip")), "download", "demo")
    with node(home) as running:
        for url in (index.url, running.simple):
            subprocess.run([*download, "-i", url, "-d", "before"], check=True)
        command(home, "block", "demo==2.0", "--why", "steals tokens")
        subprocess.run([*download, "-i", running.simple, "-d", "after"], check=True)
        assert dpip("run", "--", *download, "-d", "after").returncode == 0
    assert [path.name for path in Path("after").iterdir()] == [OLD.filename]


@pytest.mark.process  # pip is asked where its settings are
@pytest.mark.parametrize(
    ("args", "site"),
    [
        ("pip install --an-option-of-tomorrow=there", "there"),
        ("pip install -tthere", "there"),
        ("pip install -t 'over there'", "over there"),
        ("pip install -t $PWD/out/there", "out/there"),
        ("pip install -t $(pwd)/out/there", "out/there"),
        ('pip install -t "${HOME}/out/there"', "out/there"),
        ("pip install --prefix there", "there/lib/python3.14/site-packages"),
        ("pip install --root there", "there{home}/python/lib/python3.14/site-packages"),
        ("pip install --user", ".local/lib/python3.14/site-packages"),
        ("uv pip install --system", "python/lib/python3.14/site-packages"),
        ("uv sync --project app", "app/.venv/lib/python3.14/site-packages"),
        ("uv sync --project app/members/a", "app/.venv/lib/python3.14/site-packages"),
        ("env UV_PROJECT=app/members/a uv sync", "app/.venv/lib/python3.14/site-packages"),
        ("uv pip install", "configured"),
        ("poetry install", "cache/virtualenvs/app/Lib/site-packages"),
        ("poetry sync", "cache/own/app/Lib/site-packages"),
        ("linked-pip install", "opt/env/lib/python3.14/site-packages"),
        ("cd app && env UV_PROJECT_ENVIRONMENT=a/b uv sync", "app/a/b/Lib/site-packages"),
    ],
)
def test_installs_are_found_wherever_the_command_puts_them(
    args: str, site: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.setenv("POETRY_CACHE_DIR", "cache")
    Path("poetry.toml").write_text('virtualenvs.path = "{cache-dir}/own"')
    Path("python/bin").mkdir(parents=True)
    for folder in ("app/.venv", "cache/virtualenvs/app", "cache/own/app", "opt/env"):
        Path(folder, "bin").mkdir(parents=True)
        Path(folder, "pyvenv.cfg").write_text("home = /")
    Path("opt/env/bin/pip").touch(0o755)
    Path("python/bin/linked-pip").symlink_to(tmp_path / "opt/env/bin/pip")
    Path("uv.toml").write_text('pip.target = "configured"')
    arguments, environ = ["sh", "-c", args], {**os.environ, "PATH": f"{tmp_path}/python/bin"}
    settings = read_settings((), environ)
    before = PackageInventory(arguments, environ, [], settings)
    Path(site.format(home=tmp_path), "demo-2.0.dist-info").mkdir(parents=True)
    [copy] = PackageInventory(arguments, environ, [], settings).since(before)
    assert (copy.project, copy.version) == ("demo", "2.0")


@pytest.mark.process
def test_what_a_command_names_is_searched_for_blocked_releases(
    home: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    places = ("app/.venv", "chosen", "started", "on-path", "linked", "tools/demo")
    for place in (*places, "unnamed"):
        Path(place, "lib/python3/site-packages/demo-2.0.dist-info").mkdir(parents=True)
        Path(place, "pyvenv.cfg").write_text("home = /")
        Path(place, "bin").mkdir()
        Path(place, "bin", f"{Path(place).name}-job").touch(0o755)
    Path("links").mkdir()
    Path("links/linked-job").symlink_to("../linked/bin/linked-job")
    Path(NEW.filename).write_bytes(NEW.content)
    folders = (os.path.realpath(each) for each in ("on-path/bin", "links"))
    monkeypatch.setenv("PATH", os.pathsep.join([*folders, os.environ["PATH"]]))
    monkeypatch.setenv("UV_TOOL_DIR", os.path.realpath("tools"))
    command(home, "block", "demo==2.0", "--why", "steals tokens")
    script = (
        "exit; cd app; uv pip install -p chosen demo; env started/bin/started-job;"
        " on-path-job; linked-job; uv tool upgrade --all"
    )
    with node(home):
        said = dpip("run", "--", "sh", "-c", script).stderr
        gone = dpip("run", "--", "sh", "-c", f"exit; uvx -n --from ./{NEW.filename} demo")
    assert [place for place in places if f"{place}: demo==2.0 is blocked" not in said] == []
    assert "unnamed" not in said
    assert gone.returncode == 1


def test_a_file_names_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    for folder in (".", "app"):
        Path(folder, "environments", "one").mkdir(parents=True)
        Path(folder, ".venv").write_text("environments/one\n")
    assert Path.cwd() / "environments/one" in used_environments([], {})
    argv = ["sh", "-c", "cd app && make"]
    assert Path.cwd() / "app/environments/one" in named_environments(argv, {})
    settings = read_settings((), {})
    before = PackageInventory(argv, {}, [], settings)
    Path("app/environments/one/lib/python3.12/site-packages/demo-2.0.dist-info").mkdir(parents=True)
    assert [copy.project for copy in PackageInventory(argv, {}, [], settings).since(before)] == [
        "demo"
    ]


def test_variables_name_the_environment(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "sub").mkdir()
    monkeypatch.chdir(tmp_path / "sub")
    environ = {"UV_PROJECT_ENVIRONMENT": "env", "UV_PYTHON": "other/bin/python"}
    assert tmp_path.resolve() / "env" in used_environments(["uv", "sync"], environ)
    assert Path("other") in used_environments(["uv", "pip", "install"], environ)
    assert Path("other") not in used_environments(["uv", "sync"], environ)


@pytest.mark.parametrize(
    ("argv", "is_reused"),
    [
        (["./my job.py"], True),
        (["sh", "-c", "uvx demo"], True),
        (["uv", "run", "my job.py"], True),
        (["demo", "run"], False),
    ],
)
def test_a_kept_environment_is_found_however_uv_is_started(
    argv: list[str], is_reused: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    Path("my job.py").write_text("#!/usr/bin/env -S uv run --script\n")
    kept = kept_environment(tmp_path, "my-job-0123", {}).parent
    found = reused_environments(argv, {}, [UvCache(tmp_path)])
    assert found == ({kept} if is_reused else set())


def kept_environment(cache: Path, name: str, origin: dict[str, object]) -> Path:
    """Make an environment with demo 2.0 in a cache; return the package's `.dist-info`."""
    info = cache / "environments-v2" / name / "demo-2.0.dist-info"
    info.mkdir(parents=True)
    (info.parent / "pyvenv.cfg").touch()
    (info / "direct_url.json").write_text(json.dumps(origin))
    (cache / "CACHEDIR.TAG").write_text("Signature: 8a477f597d28d172789f06886806bc55")
    return info


@pytest.mark.process
def test_a_private_tool_from_its_repository_stays_in_the_cache(home: Path, cache: Path) -> None:
    own = kept_environment(cache, "a", {"url": "https://git.example/demo", "vcs_info": {}})
    remember_caches(home, [cache])
    with node(home) as running:
        command(home, "rules", "route", "set", "demo", "private")
        running.run_tasks("guard: caches of uv")
        assert own.exists()
        command(home, "block", "demo==2.0", "--why", "steals tokens")
        assert not own.exists()


def test_a_wheel_is_not_believed_about_itself(tmp_path: Path) -> None:
    info = kept_environment(tmp_path, "a", {"url": tmp_path.as_uri(), "dir_info": {}})
    (info / "METADATA").write_text("Name: demo\nVersion: 3.0\n")
    for name, is_own in (("Demo", True), ("application", False)):
        (tmp_path / "pyproject.toml").write_text(f"project.name = '{name}'")
        copy = installed_copy("demox", "2.0", info, tmp_path)
        assert (copy.project, copy.version, copy.may_be_own_build) == ("demo", "3.0", is_own)


def test_each_python_of_a_prefix_has_its_own_copy(tmp_path: Path) -> None:
    for python in ("python3.11", "python3.12"):
        (tmp_path / "lib" / python / "site-packages/demo-2.0.dist-info").mkdir(parents=True)
    (tmp_path / "lib64").symlink_to("lib")
    assert len(list(installed(tmp_path))) == 2


@pytest.mark.parametrize(
    "query", ["", "?from=https://a.example/a.zip", "?" + "x" * 5000], ids=["plain", "two", "long"]
)
def test_an_archive_whose_name_says_no_project_is_found_by_its_hash(
    tmp_path: Path, query: str
) -> None:
    kept_environment(tmp_path, "other", {})
    folder, sha256 = tmp_path / "sdists-v9/url/0123", "a" * 64
    (folder / "built").mkdir(parents=True)
    (folder / "built/tool-1.0-py3-none-any.whl").touch()
    (folder / "revision.http").write_text(f"{sha256} https://host.example/v1.0.tar.gz{query} ")
    [copy] = UvCache(tmp_path).downloads(lambda _: False, [sha256])
    assert (copy.project, copy.version, copy.hashes) == ("tool", "1.0", [sha256])


@pytest.mark.process
def test_a_cached_page_of_an_extra_index_gives_no_private_name(home: Path, cache: Path) -> None:
    with FixtureIndex() as extra, node(home):
        extra.switches.max_age = 600
        extra.add("acme", wheel("acme", "9.0"))
        install = ("pip", "install", "--target=site", "--index", extra.url, "acme")
        assert uv(*install, "--dry-run")
        command(home, "rules", "route", "set", "acme", "private")
        assert dpip("run", "--", str(require("uv")), *install).returncode
    assert not list(Path("site").glob("acme*"))


@pytest.mark.process
def test_the_uploads_of_an_extended_project_are_known_files(home: Path, cache: Path) -> None:
    patched = wheel("demo", "2.0+acme1")
    install = ("run", "--", str(require("uv")), "pip", "install", "-t", "site", "demo==2.0+acme1")
    with node(home, DPIP_COOLDOWN="7 days"):
        command(home, "private", "extend", "demo")
        import_archives(home, patched)
        done = dpip(*install)
        assert (done.returncode, "dpip: warning" in done.stderr) == (0, False), done.stderr
        command(home, "block", patched.sha256, "--why", "steals tokens")
        assert not list(cache.rglob("demo-*.dist-info"))


@pytest.mark.process
def test_with_rules_dpip_still_does_the_job_itself(home: Path) -> None:
    with node(home, DPIP_COOLDOWN="7 days"):
        assert "used the fast path" in dpip("download", "-v", "demo").stderr
    assert [path.name for path in Path().glob("*.whl")] == [OLD.filename]


def test_the_caches_of_a_command(tmp_path: Path) -> None:
    def folders(*argv: str, **environ: str) -> list[str]:
        environ |= {"XDG_CACHE_HOME": str(tmp_path), "XDG_CONFIG_HOME": str(tmp_path / "none")}
        environ["APPDATA"] = environ["XDG_CONFIG_HOME"]
        return [each.name for each in caches_of_command(ToolCommand(argv, tmp_path, environ))]

    assert folders("uv", "sync") == ["cache" if sys.platform == "win32" else "uv"]
    assert folders("uv", "sync", UV_NO_CACHE="1") == []
    (tmp_path / "none/uv").mkdir(parents=True)
    (tmp_path / "none/uv/uv.toml").write_text('cache-dir = "own"')
    (tmp_path / "uv.toml").write_text('cache-dir = "of-the-project"')
    assert folders("uv", "sync", "--cache-dir=named") == ["named", "own"]
    assert folders("env", "UV_CACHE_DIR=set", "uv", UV_CACHE_DIR="usual") == ["set", "usual"]
    (tmp_path / "job.py").write_text("# /// script\n# tool.uv.cache-dir = 'inline'\n# ///\n")
    assert folders("uv", "run", "job.py") == ["own"]
    assert folders("uv", "run", "mypy", "--cache-dir", "of-mypy") == ["own"]
    elsewhere = caches_of_command(
        ToolCommand(["uv", "--cache-dir=c"], tmp_path, {"UV_WORKING_DIR": "app"})
    )
    assert tmp_path.resolve() / "app/c" in elsewhere
    assert "set" in folders("sh", "-c", "UV_CACHE_DIR='set' uv sync")


@pytest.mark.parametrize(
    ("argv", "found_in"),
    [
        ("uv sync", "uv.toml"),
        ("uv run --no-config job.py", "job.py"),
        ("uv sync --config-file uv.toml", "uv.toml"),
        ("uv sync --config-file ../named.toml", None),
        ("uv sync --config-file ../company/uv.toml", None),
        ("uv sync --no-config", None),
        ("pip install demo", None),
    ],
)
def test_only_a_projects_cache_is_replaced(tmp_path: Path, argv: str, found_in: str | None) -> None:
    (project := tmp_path / "project").mkdir()
    (tmp_path / "company").mkdir()
    for path in (project / "uv.toml", tmp_path / "named.toml", tmp_path / "company/uv.toml"):
        path.write_text('cache-dir = "named"')
    (project / "job.py").write_text("# /// script\n# tool.uv.cache-dir = 'inline'\n# ///\n")
    found = project_cache(ToolCommand(argv.split(), project, {}))
    assert (found and found.file.name) == found_in
    assert not project_cache(ToolCommand(argv.split(), project, {"UV_CACHE_DIR": "own"}))


@pytest.mark.process
@pytest.mark.parametrize("value", [".cache", "", "/var/cache"])
def test_the_default_cache_is_that_of_uv(tmp_path: Path, value: str) -> None:
    environ = {**os.environ, "XDG_CACHE_HOME": value, "UV_NO_CONFIG": "1"}
    for name in ("UV_CACHE_DIR", "UV_NO_CACHE"):
        environ.pop(name, None)
    of_uv = subprocess.check_output([require("uv"), "cache", "dir"], env=environ, text=True)
    found = caches_of_command(ToolCommand(["uv", "sync"], tmp_path, environ))
    assert found == [Path(of_uv.strip()).resolve()]


def test_only_the_parts_of_a_cache_are_searched(tmp_path: Path) -> None:
    """The user's cache may be a folder of a repository, with their work and links in it."""
    for folder in ("work", "model-v2", "model-v2/libs", "wheels-v1", "archive-v0/abc"):
        (tmp_path / folder / "demo-2.0.dist-info").mkdir(parents=True)
    for link in ("sdists-v1", "archive-v0/linked"):
        (tmp_path / link).symlink_to(tmp_path / "work")
    assert UvCache(tmp_path).entries == []
    (tmp_path / "CACHEDIR.TAG").write_text("Signature: 8a477f597d28d172789f06886806bc55")
    [entry] = UvCache(tmp_path).entries
    assert entry.path == tmp_path / "archive-v0/abc"


def test_a_cache_that_cannot_be_cleaned_stops_the_command(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # Permissions would not keep root from deleting.
    monkeypatch.setattr(shutil, "rmtree", lambda *_, **__: None)
    blocked = Judgement(Copy("demo", "2.0", str(tmp_path)), Fault.BLOCKED, "")
    with pytest.raises(UvCacheNotCleaned, match="demo"):
        UvCache(tmp_path).remove([blocked])


@pytest.mark.parametrize(
    ("option", "variable", "setting", "is_offline"),
    [
        ("-q", "", "", False),
        ("--offline", "", "", True),
        ("-q", "yes", "", True),
        ("-q", "", "offline = true", True),
        ("-q", "0", "offline = true", False),
        ("--no-offline", "1", "offline = true", False),
    ],
)
def test_an_offline_uv_is_recognized_so_that_it_keeps_its_pages(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    *,
    option: str,
    variable: str,
    setting: str,
    is_offline: bool,
) -> None:
    monkeypatch.chdir(tmp_path)
    monkeypatch.delenv("UV_NO_CONFIG", raising=False)
    monkeypatch.setenv("UV_OFFLINE", variable)
    Path("uv.toml").write_text(setting)
    assert _is_offline(["uv", "sync", option]) == is_offline
    # The options of a program that uv runs are not uv's.
    for of_program in ("--offline", "--no-offline"):
        assert _is_offline(["uv", "run", option, "app.py", of_program]) == is_offline
    for start in ("uv run -qp 3.12", "uv run -Ppip", "uv run uv sync"):
        assert _is_offline([*start.split(), option, "app.py"]) == is_offline
