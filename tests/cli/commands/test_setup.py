"""After `dpip setup`, plain pip and uv use the node; `--undo` restores every file."""

from __future__ import annotations

import configparser
import json
import os
import random
import re
import shlex
import shutil
import socket
import subprocess
import sys
import sysconfig
import tomllib
import venv
from collections.abc import Callable
from pathlib import Path

import pytest
from tests.cli.commands.new_user import (
    PIP,
    PROJECT,
    in_new_shell,
    index,
    pip,
    run,
    user,
)
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.ports import free_port
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.warm_start import DPIP
from tests.lib.wheels import wheel

from dpip.base.files.config_lines import without_marks
from dpip.client.command.command_files import ToolCommand
from dpip.client.command.project_indexes import extra_indexes
from dpip.client.node import queries
from dpip.ipc.admin import LAUNCH, NODE_UPSTREAM
from dpip.ipc.process import read_record
from dpip.settings import find_home

__all__ = ["index", "user"]  # fixtures
pytestmark = pytest.mark.process


def files(folder: Path) -> dict[str, str]:
    """Return all files and folders below a folder."""
    return {str(path): path.read_text() if path.is_file() else "" for path in folder.rglob("*")}


@pytest.mark.full
def test_credentials_in_netrc_are_not_sent_to_the_node(user: Path) -> None:
    """It is meant for other servers, and the node would refuse it."""
    (user / ".netrc").write_text("default login anonymous password me@example.org\n")
    assert dpip("setup").returncode == 0
    assert pip("download", "--no-input", "demo").returncode == 0
    resolved = dpip("resolve", "demo")
    assert "demo==1.0" in resolved.stdout, resolved.stderr


@pytest.mark.full
def test_only_the_first_setup_suggests_the_malware_feed(user: Path) -> None:
    assert "`dpip config set osv_feeds on`" in dpip("setup").stderr
    assert "osv_feeds" not in dpip("setup").stderr


def test_plain_pip_and_uv_use_the_node_until_it_is_undone(user: Path, index: PublicIndex) -> None:
    config = user / ".config" / "pip" / "pip.conf"
    config.parent.mkdir(parents=True)
    config.write_text("[global]\ntimeout = 9\n")
    before = files(user / ".config")
    planned = dpip("setup", "--dry-run", "--json")
    assert files(user / ".config") == before
    done = dpip("setup", "--json")
    assert done.returncode == 0, done.stderr
    answer = json.loads(done.stdout)
    assert answer["changed"] == json.loads(planned.stdout)["changed"]
    assert answer["node"] == json.loads(dpip("status", "--json").stdout)["url"]
    assert answer["service"] is None

    assert pip("download", "demo").returncode == 0
    assert dpip("lock", "demo").returncode == 0
    assert "127.0.0.1" not in Path("pylock.toml").read_text()
    assert pip("lock", "demo", "-o", "pylock.plain.toml").returncode == 0
    assert Path("pylock.plain.toml").read_text() == Path("pylock.toml").read_text()
    assert dpip("resolve", "demo", "--emit-index-url").stdout.startswith("--index-url https://")
    # In a new home, virtualenv would download newer versions of pip in the background.
    locked = dpip("run", str(require("pipenv")), "lock", VIRTUALENV_NO_PERIODIC_UPDATE="1")
    assert locked.returncode == 0
    assert "127.0.0.1" not in Path("Pipfile").read_text()
    index.add("acme", wheel("acme", "99"))
    assert dpip("rules", "route", "set", "acme", "private").returncode == 0
    assert pip("lock", "acme").returncode == 1
    Path("pyproject.toml").write_text(PROJECT)
    index.stop()
    assert pip("download", "--dest", "again", "demo").returncode == 0
    locked = in_new_shell("uv", "lock")
    assert locked.returncode == 0, locked.stderr
    assert "127.0.0.1" not in Path("uv.lock").read_text()
    synced = in_new_shell("uv", "pip", "install", "--target", "there", "demo")
    assert synced.returncode == 0, synced.stderr

    # An edit in between stays.
    config.write_text(config.read_text() + "retries = 2\n")
    undone = dpip("setup", "--undo")
    assert undone.returncode == 0, undone.stderr
    assert files(user / ".config") == before | {str(config): "[global]\ntimeout = 9\nretries = 2\n"}
    assert dpip("setup", "--undo").stdout == "Nothing to undo\n"


@pytest.mark.full
def test_uv_in_a_home_with_private_packages(
    user: Path, index: PublicIndex, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.delenv("UV_NO_CACHE")
    with node(Path(os.environ["DPIP_HOME"]), port=0) as running:
        assert upload(running, token(running), wheel("acme", "1.0"))[0] == 200
    assert dpip("setup").returncode == 0
    Path("pyproject.toml").write_text(PROJECT)
    Path("private.in").write_text("acme")
    for number, uv in enumerate((("uv",), (*DPIP, "run", "uv"))):
        installed = in_new_shell(*uv, "pip", "install", "--target", str(number), "acme", "demo")
        assert "+ acme==1.0" in installed.stderr
        assert in_new_shell(*uv, "lock", "--upgrade").returncode == 0
        assert "127.0.0.1" not in Path("uv.lock").read_text()
        assert (
            "acme was not found"
            in in_new_shell("uv", "add", "--offline", "--no-sync", "acme").stderr
        )
        for argv in (("add", "acme"), ("pip", "compile", "private.in", "-o", "pylock.toml")):
            done = in_new_shell(*uv, *argv)
            assert done.returncode != 0
            assert "a lock file must not name this index" in " ".join(done.stderr.split())
    assert index.count("/simple/acme") == 0


def test_uvx_and_uv_build_get_a_private_tool(user: Path, index: PublicIndex) -> None:
    """uvx does what `uv tool run` does, but has another name in its User-Agent."""
    files = {
        "acme/cli.py": b"def main(): print('private')",
        "acme/backend.py": b"raise SystemExit('the private backend runs')",
        "acme-1.0.dist-info/entry_points.txt": b"[console_scripts]\nacme = acme.cli:main\n",
    }
    with node(Path(os.environ["DPIP_HOME"]), port=0) as running:
        tool = wheel("acme", "1.0", requires=["demo"], files=files)
        assert upload(running, token(running), tool)[0] == 200
    assert dpip("setup").returncode == 0
    for uvx in (("uvx",), (*DPIP, "run", "--", "uvx")):
        done = in_new_shell(*uvx, "--python", sys.executable, "acme")
        assert done.stdout == "private\n", done.stderr
    backend = "[build-system]\nrequires = ['acme']\nbuild-backend = 'acme.backend'\n"
    Path("pyproject.toml").write_text(PROJECT + backend)
    assert "backend runs" in in_new_shell("uv", "build", "--python", sys.executable).stderr
    assert index.count("/simple/acme") == 0


@pytest.mark.full_except("plain")
@pytest.mark.parametrize("way", ["plain", "dpip-run", "both"])
def test_a_refused_command_of_uv_says_what_works(user: Path, index: PublicIndex, way: str) -> None:
    with node(Path(os.environ["DPIP_HOME"]), port=0) as running:
        assert upload(running, token(running), wheel("acme", "1.0", requires=["demo"]))[0] == 200
    if way == "dpip-run":
        # The node of another test may have the default port.
        assert dpip("config", "set", "port", "0").returncode == 0
    assert dpip(*(("node", "start") if way == "dpip-run" else ("setup",))).returncode == 0
    prefix = "" if way == "plain" else "dpip run -- "

    def typed(line: str) -> subprocess.CompletedProcess[str]:
        argv = [*DPIP, *line.split()[1:]] if line.startswith("dpip ") else line.split()
        start = run if way == "dpip-run" else in_new_shell
        return start("env", f"UV_PYTHON={sys.executable}", *argv)

    def advice(command: str) -> list[str]:
        refused = typed(f"{prefix}uv {command}")
        assert refused.returncode != 0
        return re.findall(r"`([^`]*uv [^`]*--index [^`]*)`", " ".join(refused.stderr.split()))

    def works(line: str) -> None:
        done = typed(line)
        assert done.returncode == 0, done.stderr

    Path("job.py").write_text("# /// script\n# dependencies = ['acme']\n# ///\nimport acme\n")
    Path("private.in").write_text("acme")
    own = {"job.py": "run", "--with acme python -m acme.__init__": "run"}
    if way == "plain":
        # Behind the proxy, it is not refused.
        own["private.in"] = "pip compile"
    for arguments, subcommand in own.items():
        works(advice(f"{subcommand} {arguments}")[0].replace("...", arguments))
    works(advice("lock --script job.py")[0] + " --script job.py")
    works(f"{prefix}uv run job.py")

    Path("pyproject.toml").write_text(PROJECT)
    works(advice("add acme")[0].replace("...", "acme"))
    for command in ("sync", "run python -V"):
        shutil.rmtree(".venv")
        Path("uv.lock").unlink()
        Path("pyproject.toml").write_text(PROJECT.replace("demo", "acme"))
        works(advice(command)[-1])
        works(f"{prefix}uv {command}")
    assert index.count("/simple/acme") == 0


@pytest.mark.full
def test_if_the_port_is_taken_nothing_starts_and_nothing_falls_back(
    user: Path, index: PublicIndex
) -> None:
    port = json.loads(dpip("setup", "--json").stdout)["node"].rpartition(":")[2]
    assert "plain pip and uv fail until the node runs again" in dpip("node", "stop").stderr
    index.requests.clear()
    with socket.create_server(("127.0.0.1", int(port))):
        for argv in (["node", "start"], ["install", "demo"], ["setup"]):
            refused = dpip(*argv)
            assert refused.returncode == 4, refused.stderr
            assert "another process listens" in refused.stderr
            assert "dpip setup --port" in refused.stderr
        doctor = dpip("doctor")
        assert doctor.returncode == 1
        assert "plain pip does not use the node (another process listens" in doctor.stdout
    assert pip("download", "demo").returncode == 1
    assert index.requests == []
    assert dpip("status").returncode == 6
    doctor = dpip("doctor")
    assert (doctor.returncode, "the node does not answer" in doctor.stdout) == (1, True)
    assert dpip("setup", "--port", str(free_port())).returncode == 0
    assert pip("download", "demo").returncode == 0


def test_plain_uv_gets_a_listed_index_from_the_node(user: Path) -> None:
    lamp = wheel("lamp", "1.0")
    with FixtureIndex() as second:
        second.add("lamp", lamp)
        assert dpip("config", "set", "public_hosts", f"pypi,{second.origin}").returncode == 0
        assert dpip("setup").returncode == 0
        # The index is named in uv's settings, but the user has not chosen it for any package.
        named = extra_indexes(ToolCommand(["uv", "sync"], Path.cwd(), os.environ))
        assert second.url not in {index.url for index in named}
        install = ("uv", "pip", "install", "--no-cache", "--index-url", second.url, "lamp")
        for target in ("first", "again"):
            done = in_new_shell(*install, "--target", str(user / target))
            assert done.returncode == 0, done.stderr
        assert second.count(f"/packages/{lamp.filename}") == 2  # the wheel and its metadata


@pytest.mark.full
def test_the_configuration_of_a_venv_counts_without_activating_it(user: Path) -> None:
    venv.create(".venv", symlinks=True)
    [packages] = Path(".venv").glob("lib/*/site-packages")
    (packages / "pip").symlink_to(Path(sysconfig.get_path("purelib"), "pip"))
    assert dpip("rules", "route", "set", "acme", "private").returncode == 0
    with FixtureIndex() as stranger:
        stranger.add("acme", wheel("acme", "99"))
        Path(".venv/pip.conf").write_text(f"[global]\nextra-index-url = {stranger.url}\n")
        assert "is a private name" in dpip("install", "acme", DPIP_PORT="0").stderr
        assert stranger.requests == []
    Path(".venv/pip.conf").write_text(PIP.format(url=stranger.url))
    assert stranger.url in dpip("doctor").stdout


def test_the_users_own_index_becomes_the_nodes_upstream(user: Path, index: PublicIndex) -> None:
    config = user / ".config" / "pip" / "pip.conf"
    config.parent.mkdir(parents=True)
    config.write_text(PIP.format(url=index.url))
    assert f"index:   {index.url}" in dpip("setup").stdout
    assert json.loads(dpip("status", "--json").stdout)["upstream"] == index.url
    assert dpip("setup").returncode == 0, "once more changes nothing"
    assert dpip("setup", "--undo").returncode == 0
    assert config.read_text() == PIP.format(url=index.url)


def test_a_later_index_of_the_user_is_obeyed(user: Path, index: PublicIndex) -> None:
    with FixtureIndex() as company:
        company.add("demo", wheel("demo", "0.5"))
        assert dpip("setup").returncode == 0
        assert "demo==0.5" in dpip("resolve", "demo", PIP_INDEX_URL=company.url).stdout
        config = user / ".config" / "pip" / "pip.conf"
        config.write_text(PIP.format(url=company.url))  # as `aws codeartifact login` does
        assert f"index:   {company.url}" in dpip("setup").stdout
        assert json.loads(dpip("status", "--json").stdout)["upstream"] == company.url
        assert dpip("setup", "--undo").returncode == 0
        config.unlink()
        assert "demo==1.0" in dpip("resolve", "demo").stdout


def test_what_would_take_the_tools_off_the_node_is_refused(user: Path) -> None:
    assert dpip("setup").returncode == 0
    config = user / ".config" / "pip" / "pip.conf"
    config.write_text(text := without_marks(config.read_text()))  # as `pip config set` does
    behind_proxy = {"http_proxy": "http://proxy.invalid", "NO_PROXY": "", "no_proxy": ""}
    assert dpip("setup", **behind_proxy).returncode == 2
    assert "are set up for the data" in dpip("setup", "--home", str(user / "other")).stderr
    assert config.read_text() == text
    for argv in (("set", "port", "1234"), ("unset", "port")):
        assert "know this node by the port" in dpip("config", *argv).stderr


@pytest.mark.full
def test_a_node_that_an_install_starts_serves_plain_pip(user: Path, index: PublicIndex) -> None:
    """An earlier file of pip trusts the index, and a variable another host."""
    (user / ".pip").mkdir()
    (user / ".pip" / "pip.conf").write_text("[global]\ntrusted-host = old.example\n")
    assert dpip("setup", PIP_TRUSTED_HOST="saved.example").returncode == 0
    assert "old.example 127.0.0.1" in (user / ".config" / "pip" / "pip.conf").read_text()
    dpip("node", "stop")
    assert dpip("download", "demo", DPIP_PORT="0").returncode == 0
    assert "saved.example" in str(queries.admin(find_home()).get(NODE_UPSTREAM)["connection"])
    assert "demo (1.0)" in pip("index", "versions", "demo").stdout


def test_the_users_own_index_for_uv_stays(user: Path) -> None:
    (path := user / ".config" / "uv" / "uv.toml").parent.mkdir(parents=True)
    path.write_text('index = [{ url = "https://repo.invalid/simple", default = true }]\n')
    assert "names indexes itself" in dpip("setup", "--dry-run").stdout


def test_a_port_is_free_on_an_ipv6_host(user: Path) -> None:
    assert dpip("setup", "--dry-run", DPIP_HOST="::1").returncode == 0


def test_an_index_that_a_variable_names_becomes_the_upstream(user: Path) -> None:
    url = "https://repo.invalid/simple/"
    assert f"index:   {url}" in dpip("setup", "--dry-run", PIP_INDEX_URL=url).stdout
    (user / "company.conf").write_text(f"[install]\nindex-url = {url}\n")
    done = dpip("setup", "--dry-run", PIP_CONFIG_FILE=str(user / "company.conf"))
    assert f"index:   {url}" in done.stdout, done.stderr
    assert "not set up: pip: with PIP_CONFIG_FILE" in done.stdout


@pytest.mark.full
def test_variables_of_one_command_never_reach_plain_pip(user: Path, index: PublicIndex) -> None:
    with FixtureIndex() as stranger:
        stranger.add("demo", wheel("demo", "9.0"))
        assert dpip("setup", DPIP_OFFLINE="1").returncode == 0
        assert "demo (1.0)" in pip("index", "versions", "demo").stdout
        dpip("node", "stop")
        refused = dpip("download", "demo", DPIP_INDEX_URL=stranger.url)
    assert refused.returncode == 5
    assert "DPIP_INDEX_URL would change it for everybody" in refused.stderr
    refused = dpip("download", "demo", DPIP_OFFLINE="1")
    assert "the node is shared with plain pip and uv (`dpip setup`)" in refused.stderr
    assert refused.stderr.endswith("and later `dpip config unset offline`\n")
    assert dpip("download", "demo").returncode == 0
    assert "demo (1.0)" in pip("index", "versions", "demo").stdout


def test_a_dry_run_and_invalid_options_change_nothing(user: Path) -> None:
    assert dpip("setup").returncode == 0
    before = files(user / ".config")
    assert "/simple/\ntrusted-host" in before[str(user / ".config/pip/pip.conf")]
    assert "Would restore" in dpip("setup", "--undo", "--dry-run").stdout
    assert dpip("setup", "--port", "99999").returncode == 2
    refused = dpip("index", "publish", "--serve", "localhost:9")
    assert "run `dpip setup --port 9`" in refused.stderr
    assert files(user / ".config") == before


def test_no_tool_is_set_up_to_ask_a_proxy_for_the_node(user: Path) -> None:
    argv, proxy = ("setup", "--uv", "file"), "http://proxy.invalid"
    environ = {"http_proxy": proxy, "NO_PROXY": "", "no_proxy": ""}
    assert "add 127.0.0.1 to NO_PROXY" in dpip(*argv, **environ).stderr
    assert not (user / ".config").exists()
    done = dpip(*argv, **environ | {"no_proxy": "127.0.0.1", "PIP_PROXY": proxy})
    assert "not set up: pip: its setting proxy" in done.stdout
    assert "uv does not use the node (requests to the node" in dpip("doctor", **environ).stdout


@pytest.mark.full
def test_an_older_uv_works_as_before_and_doctor_says_so(user: Path) -> None:
    old = require("old-uv", "old-uv/bin/uv")
    Path("pyproject.toml").write_text(PROJECT)
    assert run(str(old), "lock").returncode == 0
    locked = Path("uv.lock").read_text()
    last, first = (os.pathsep.join([os.environ["PATH"], str(old.parent)][::n]) for n in (1, -1))
    said = dpip("setup", PATH=last).stdout
    assert f"plain uv 0.9.5 at {old} does not use the node: it is older" in said
    for command in ([str(old)], [*DPIP, "run", "--", str(old)]):
        done = in_new_shell(*command, "lock", "--upgrade")
        assert done.returncode == 0, done.stderr
        assert Path("uv.lock").read_text() == locked
    assert "PREVIEW" not in in_new_shell("env").stdout, "uv 0.11 would stop"

    doctor = in_new_shell("env", f"PATH={first}", *DPIP, "doctor")
    assert doctor.returncode == 1
    assert f"plain uv does not use the node (uv 0.9.5 at {old}: it is older" in doctor.stdout
    Path("uv.lock").write_text(f'{locked}[[package]]\nname = "uv"\nversion = "0.11.3"\n')
    doctor = in_new_shell(*DPIP, "doctor")
    assert doctor.returncode == 0, doctor.stdout
    assert "plain uv uses the node\nplain uv 0.11.3 at " in doctor.stdout
    assert "bypasses the node" in doctor.stdout

    # The variables stop neither a project with another index, nor a uv without its settings.
    Path("uv.lock").unlink()
    with FixtureIndex() as other:
        other.add("demo", wheel("demo", "2.0"))
        assert in_new_shell("uv", "lock", "--default-index", other.url).returncode == 0
    assert in_new_shell("uv", "lock", "--no-config").returncode == 0


@pytest.mark.full_except("variables")
@pytest.mark.parametrize("way", ["variables", "file"])
def test_a_setup_outlasts_a_membership(user: Path, tmp_path: Path, way: str) -> None:
    home = tmp_path / "server"
    with FixtureIndex() as other, node(home, "--index-url", other.url, port=0):
        invitation = dpip("invite", "--home", str(home)).stdout.strip()
        assert dpip("setup", "--uv", way).returncode == 0
        before = files(user / ".config")
        joined = dpip("join", invitation).stdout
        left = dpip("leave").stdout
    assert "set up:  pip, uv" in joined
    assert "dpip config set index_url" in joined
    assert files(user / ".config") == before
    for said in (joined, left):
        assert (f"run `. {user}/.config/uv/dpip.sh`" in said) == (way == "variables")


@pytest.mark.full
def test_a_member_who_has_deleted_the_data_directory_is_told_to_join_again(
    user: Path, tmp_path: Path
) -> None:
    server = tmp_path / "server"
    with FixtureIndex() as other, node(server, "--index-url", other.url, port=0) as running:
        assert upload(running, token(running), wheel("acme", "1.0"))[0] == 200
        assert dpip("join", dpip("invite", "--home", str(server)).stdout.strip()).returncode == 0
        assert dpip("node", "stop").returncode == 0
        shutil.rmtree(dpip("config", "get", "home").stdout.strip())

        assert "`dpip join INVITATION`" in run("/bin/sh", "-c", f". {user}/.profile").stderr
        assert "`dpip join INVITATION`" in dpip("doctor").stdout
        assert "`dpip join INVITATION`" in dpip("setup").stderr
        assert dpip("join", dpip("invite", "--home", str(server)).stdout.strip()).returncode == 0
        assert pip("download", "acme").returncode == 0


@pytest.mark.full
@pytest.mark.usefixtures("user")
def test_doctor_names_the_setting_that_overrides_the_setup(tmp_path: Path) -> None:
    assert dpip("setup", "--uv", "file").returncode == 0
    environment = tmp_path / "env"
    assert run(sys.executable, "-m", "venv", str(environment)).returncode == 0
    config = environment / "pip.conf"
    config.write_text("[global]\nindex-url = https://other.example/simple\n")
    assert f"remove index-url from {config}" in dpip("doctor", VIRTUAL_ENV=str(environment)).stdout
    config.write_text("[wheel]\nindex-url = https://other.example/simple\n")
    assert "remove wheel.index-url" in dpip("doctor", VIRTUAL_ENV=str(environment)).stdout
    config.write_text("[global]\n")
    assert "plain pip uses the node" in dpip("doctor", VIRTUAL_ENV=str(environment)).stdout


@pytest.mark.full
def test_a_script_is_told_what_to_type(user: Path) -> None:
    command = json.loads(dpip("setup", "--json").stdout)["uv"]["command"]
    assert f"or first run `{command}`" in dpip("setup").stdout
    doctor = dpip("doctor")
    assert doctor.returncode == 1
    assert f"this shell lacks the variables of `dpip setup`: run `{command}`" in doctor.stdout
    assert run("sh", "-c", f'{command}; "$@"', "sh", *DPIP, "doctor").returncode == 0

    # A restore of the user's dotfiles has replaced the startup file.
    (user / ".profile").write_text("")
    assert "its startup files have changed: run `dpip setup`" in doctor.stdout
    assert dpip("setup").returncode == 0
    assert run("sh", "-c", '. ~/.profile; "$@"', "sh", *DPIP, "doctor").returncode == 0
    assert "unset UV_PROXY_INDEX" in dpip("setup", "--undo").stdout


@pytest.mark.full_except("fish")
@pytest.mark.parametrize("shell", ["bash -i", "bash -l", "zsh", "fish"])
def test_new_shells_have_the_variables_until_it_is_undone(
    user: Path, shell: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("DPIP_CACHE_DIR", str(user.parent / "cache"))
    program, *options = shell.split()
    if (path := shutil.which(program)) is None:
        pytest.skip(f"{program} is not installed")
    (user / ".netrc").write_text("default login anonymous password me@example.org\n")
    (user / ".bash_profile").write_text("true")
    (user / ".bash_profile").chmod(0o644)
    before = files(user)
    assert dpip("setup", SHELL=path).returncode == 0
    after = files(user)
    assert "dpip=http://__token__:" in run(path, *options, "-c", "echo $UV_PROXY_INDEX").stdout
    modes = {name: Path(name).stat().st_mode & 0o077 for name in after}
    assert not any(modes[name] for name, text in after.items() if "__token__" in text)
    assert modes[str(user / ".bash_profile")] == 0o044
    # A shell may have made files of its own.
    of_shell = files(user).keys() - after.keys()
    assert dpip("setup", "--undo").returncode == 0
    left = {name: text for name, text in files(user).items() if name not in of_shell}
    assert {name: text for name, text in left.items() if Path(name).is_file()} == {
        name: text for name, text in before.items() if Path(name).is_file()
    }


@pytest.mark.parametrize(
    ("version", "advice"), [("0.4.22", "`dpip run -- uv`"), ("0.4.23", "`--uv variables`")]
)
def test_an_old_uv_gets_only_advice_that_works_for_it(
    user: Path, version: str, advice: str
) -> None:
    (old := user / "old" / "uv").parent.mkdir()
    old.write_text(f"#!/bin/sh\necho uv {version}\n")
    old.chmod(0o755)
    path = os.pathsep.join([os.environ["PATH"], str(old.parent)])
    assert f"or use {advice}" in dpip("setup", "--uv", "file", PATH=path).stdout


@pytest.mark.full
def test_the_key_that_stops_an_older_uv_needs_consent(user: Path) -> None:
    old = require("old-uv", "old-uv/bin/uv")
    last = os.pathsep.join([os.environ["PATH"], str(old.parent)])
    assert f"not set up: uv: uv 0.9.5 at {old}" in dpip("setup", "--uv", "file", PATH=last).stdout
    assert dpip("setup").returncode == 0
    assert "stops every uv older than 0.13.13" in dpip("setup", "--uv", "file").stdout
    assert json.loads(dpip("setup", "--json").stdout)["uv"]["way"] == "file"
    assert "UV_PROXY_INDEX" not in in_new_shell("env").stdout
    assert dpip("doctor").returncode == 0
    assert "unknown field" in run(str(old), "cache", "dir").stderr

    Path(".venv/lib/python3.11/site-packages/uv-0.11.3.dist-info").mkdir(parents=True)
    doctor = dpip("doctor")
    assert doctor.returncode == 1
    assert f"(uv 0.11.3 at {Path.cwd() / '.venv'} stops" in doctor.stdout
    assert dpip("setup", "--uv", "variables").returncode == 0
    assert in_new_shell(str(old), "cache", "dir").returncode == 0


@pytest.mark.parametrize(("typed", "is_written"), [("y", True), ("", False)])
def test_a_person_is_asked_where_only_the_key_can_serve(
    user: Path, typed: str, is_written: bool
) -> None:
    # As on Windows, no shell has a startup file.
    code = "from dpip.client.setup import shell_files as s; s.startup_files = lambda *_: []; "
    code += "from dpip.__main__ import entry; entry()"
    keyboard, terminal = os.openpty()
    with os.fdopen(keyboard, "r+b", 0) as person, os.fdopen(terminal, "r+b", 0) as tty:
        person.write(f"{typed}\n".encode())
        subprocess.run([sys.executable, "-c", code, "setup"], stdin=tty, stderr=tty, check=True)
        shown = b""
        while b"[y/N]" not in shown:
            shown += person.read(4096)
    assert b"0.13.13" in shown
    assert (user / ".config" / "uv" / "uv.toml").exists() is is_written


def test_doctor_fails_if_pip_names_a_node_that_does_not_run(user: Path) -> None:
    del user
    doctor = dpip("doctor", DPIP_PORT="9", PIP_INDEX_URL="http://127.0.0.1:9/simple/")
    assert doctor.returncode == 1
    assert "the node does not answer at http://127.0.0.1:9" in doctor.stdout


@pytest.mark.usefixtures("user")
def test_doctor_shows_the_python_of_an_environment_without_pip() -> None:
    venv.create(".venv", symlinks=True)
    assert f"python:  {Path.cwd()}/.venv/bin/python" in dpip("doctor").stdout


@pytest.mark.full
def test_the_command_cache_says_whose_cache_it_is() -> None:
    assert "this is pip's cache" in dpip("cache", "dir").stderr


# Files that others have rewritten


def settings_of_pip() -> dict[str, str]:
    parser = configparser.RawConfigParser()
    parser.read(Path.home() / ".config/pip/pip.conf")
    return {f"{name}.{key}": value for name in parser for key, value in parser[name].items()}


@pytest.mark.usefixtures("user")
def test_a_team_server_keeps_its_port() -> None:
    assert dpip("node", "start", "--port", "0").returncode == 0
    assert dpip("invite").returncode == 0
    url = json.loads(dpip("status", "--json").stdout)["url"]
    assert json.loads(dpip("setup", "--json").stdout)["node"] == url


@pytest.mark.usefixtures("user")
def test_a_node_behind_a_proxy_keeps_its_port_through_setup_and_its_undoing() -> None:
    assert dpip("config", "set", "public_url", "https://packages.example").returncode == 0
    assert dpip("node", "start", "--port", "0").returncode == 0
    url = json.loads(dpip("status", "--json").stdout)["url"]
    assert json.loads(dpip("setup", "--json").stdout)["node"] == url
    assert dpip("setup", "--undo").returncode == 0
    assert dpip("config", "get", "port").stdout.strip() == url.rpartition(":")[2]


def test_status_says_when_a_file_has_lost_the_setup(user: Path) -> None:
    profile, config = user / ".bash_profile", user / ".config/pip/pip.conf"
    profile.touch()
    assert dpip("setup", SHELL="/bin/bash").returncode == 0
    assert "status: ok" in dpip("status").stdout
    config.write_text(config.read_text().replace("/dpip/simple/", "/other/"))
    profile.unlink()
    assert f"are gone from {config}, {profile}, so plain tools" in dpip("status").stdout
    assert dpip("setup", SHELL="/bin/bash").returncode == 0
    assert "status: ok" in dpip("status").stdout
    bashrc = user / ".bashrc"
    mark, line = bashrc.read_text().splitlines(keepends=True)
    bashrc.write_text(f"{mark}# {line}")
    assert f"are gone from {bashrc}, so" in dpip("status").stdout
    bashrc.write_text(f"ls\n{line}")
    assert dpip("setup", "--undo").returncode == 0
    assert bashrc.read_text() == "ls\n"


@pytest.mark.usefixtures("user")
def test_undoing_works_after_pip_has_rewritten_its_file(index: PublicIndex) -> None:
    assert pip("config", "set", "global.index-url", index.url).returncode == 0
    assert dpip("setup").returncode == 0
    assert pip("config", "set", "global.timeout", "60").returncode == 0
    assert dpip("setup", "--undo").returncode == 0
    assert settings_of_pip() == {"global.index-url": index.url, "global.timeout": "60"}


@pytest.mark.full
@pytest.mark.parametrize(
    "deleted",
    ["trusted-host", "index-url", ("trusted-host", "index-url"), "# Replaced", "# Added"],
    ids=str,
)
def test_undoing_brings_back_the_users_index_after_a_line_was_deleted(
    user: Path, deleted: str | tuple[str, ...]
) -> None:
    config = user / ".config/pip/pip.conf"
    config.parent.mkdir(parents=True)
    config.write_text("[global]\nindex-url = https://company.example/simple/\n")
    assert dpip("setup").returncode == 0
    lines = config.read_text().splitlines(keepends=True)
    config.write_text("".join(line for line in lines if not line.startswith(deleted)))
    assert dpip("setup", "--undo").returncode == 0
    settings = pip("config", "list").stdout
    assert "global.index-url='https://company.example/simple/'" in settings
    assert "127.0.0.1" not in settings


@pytest.mark.full
def test_undoing_works_after_the_data_directory_was_deleted(user: Path) -> None:
    config = user / ".config/pip/pip.conf"
    config.parent.mkdir(parents=True)
    config.write_text(before := "[global]\nindex-url = https://company.example/simple/\n")
    assert dpip("setup").returncode == 0
    assert dpip("node", "stop").returncode == 0
    shutil.rmtree(dpip("config", "get", "home").stdout.strip())
    assert dpip("setup", "--undo").returncode == 0
    assert config.read_text() == before
    assert not list(user.rglob("dpip*.sh"))


@pytest.mark.full
def test_undoing_leaves_the_setup_of_another_data_directory(user: Path, tmp_path: Path) -> None:
    assert dpip("setup").returncode == 0
    before = files(user / ".config")
    refused = dpip("setup", "--undo", DPIP_HOME=str(tmp_path / "second"))
    assert files(user / ".config") == before
    advised = shlex.split(refused.stderr.split("`")[1])
    assert dpip(*advised[1:], DPIP_HOME=str(tmp_path / "second")).returncode == 0
    assert not list(user.rglob("dpip*.sh"))


@pytest.mark.full
def test_undoing_names_a_line_that_has_another_name_for_the_node(user: Path) -> None:
    assert dpip("setup").returncode == 0
    config = user / ".config/pip/pip.conf"
    config.write_text(config.read_text().replace("127.0.0.1", "localhost"))
    assert f"{config}, line" in dpip("setup", "--undo").stderr


@pytest.mark.full
def test_a_line_that_cannot_be_undone_is_named(user: Path) -> None:
    assert dpip("setup").returncode == 0
    address = pip("config", "get", "global.index-url").stdout.strip()
    assert pip("config", "set", "install.extra-index-url", address).returncode == 0
    refused = dpip("setup", "--undo")
    assert refused.returncode == 1
    [number] = re.findall(r"pip\.conf, line (\d+)", refused.stderr)
    config = user / ".config/pip/pip.conf"
    lines = config.read_text().splitlines(keepends=True)
    assert address in lines.pop(int(number) - 1)
    config.write_text("".join(lines))
    assert dpip("setup", "--undo").returncode == 0


def without_comments(text: str) -> str:
    return "".join(line for line in text.splitlines(True) if not line.lstrip().startswith("#"))


EDITORS: list[Callable[[str], str]] = [
    without_comments,
    lambda text: text.replace("\r\n", "\n").replace("\n", "\r\n"),
    lambda text: text.rstrip(),
    lambda text: text.replace(" = ", "="),
    lambda text: f"# my own note\n{text}",
]
"""What editors and formatters do to a file, without changing its settings."""


@pytest.mark.full
@pytest.mark.parametrize("seed", range(4))
def test_undoing_leaves_the_settings_that_the_user_has_made(
    user: Path, index: PublicIndex, tmp_path: Path, seed: int
) -> None:
    def succeed(*argv: str) -> None:
        done = dpip(*argv)
        assert done.returncode == 0, done.stderr

    choose = random.Random(seed).choice
    values = {"global.timeout": "60", "global.index-url": index.url, "install.retries": "1"}
    pip_file, uv_file = user / ".config/pip/pip.conf", user / ".config/uv/uv.toml"
    steps = ["setup", "setup", "undo", "join", "leave", "set", "set", "unset", "edit", "edit", "uv"]
    of_pip: dict[str, str] = {}
    of_uv: dict[str, bool] = {}
    is_member = False
    with node(tmp_path / "server", "--index-url", index.url, port=0) as server:
        for _ in range(20):
            step, key = choose(steps), choose(list(values))
            print(step, key)
            if step == "set":
                assert pip("config", "set", key, values[key]).returncode == 0
                of_pip[key] = values[key]
            elif step == "unset" and key in of_pip:
                assert pip("config", "unset", key).returncode == 0
                del of_pip[key]
            elif step == "edit" and (path := choose([pip_file, uv_file])).exists():
                path.write_bytes(choose(EDITORS)(path.read_bytes().decode()).encode())
            elif step == "uv" and not of_uv:
                uv_file.parent.mkdir(parents=True, exist_ok=True)
                before = uv_file.read_bytes() if uv_file.exists() else b""
                uv_file.write_bytes(b"no-progress = true\n" + before)
                of_uv["no-progress"] = True
            elif step == "setup":
                succeed("setup", "--uv", choose(["file", "variables"]))
            elif step == "undo" and not is_member:
                succeed("setup", "--undo")
            elif step == "join" and not is_member:
                succeed("join", dpip("invite", "--home", str(server.home)).stdout.strip())
                is_member = True
            elif step == "leave" and is_member:
                succeed("leave")
                is_member = False
        if is_member:
            succeed("leave")
    succeed("setup", "--undo")
    assert settings_of_pip() == of_pip
    assert tomllib.loads(uv_file.read_text() if uv_file.exists() else "") == of_uv


# Another network


@pytest.mark.full
@pytest.mark.usefixtures("user")
def test_after_a_restart_the_node_has_the_proxy_of_the_new_network() -> None:
    """This shell's proxy leads to the index. That of the office is out of reach."""
    office = f"http://127.0.0.1:{free_port()}"
    assert dpip("setup", HTTPS_PROXY=office, https_proxy=office).returncode == 0
    assert dpip("node", "restart").returncode == 0
    assert pip("download", "demo").returncode == 0
    # After a reboot, the node gets its variables from one of these files.
    assert office not in "".join(files(Path.home() / ".config").values())


@pytest.mark.full
def test_a_restart_replaces_the_trusted_hosts(user: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    home = user / "o'brien"
    monkeypatch.setenv("DPIP_HOME", str(home))

    def trusted_by_node() -> str | None:
        launch = queries.admin(home).get(LAUNCH)
        assert launch is not None
        return launch["environ"].get("PIP_TRUSTED_HOST")

    try:
        assert dpip("setup", PIP_TRUSTED_HOST="office.invalid").returncode == 0
        assert dpip("node", "restart", PIP_TRUSTED_HOST="hotel.invalid").returncode == 0
        assert trusted_by_node() == "hotel.invalid"
        assert dpip("node", "restart").returncode == 0
        assert trusted_by_node() is None
        assert "PIP_TRUSTED_HOST" not in "".join(files(Path.home() / ".config").values())
    finally:
        dpip("node", "stop")


@pytest.mark.full
@pytest.mark.usefixtures("user")
def test_the_advice_about_an_unknown_certificate_works(index: PublicIndex) -> None:
    others = dict.fromkeys(["SSL_CERT_FILE", "REQUESTS_CA_BUNDLE"], "")
    failed = dpip("download", "demo", **others)
    assert "set SSL_CERT_FILE" in failed.stderr
    advised = {"SSL_CERT_FILE": index.variables["SSL_CERT_FILE"], "REQUESTS_CA_BUNDLE": ""}
    assert dpip("node", "restart", **advised).returncode == 0
    done = dpip("download", "demo", **advised)
    assert done.returncode == 0, done.stderr


@pytest.mark.promise(name="cloned-projects")
def test_a_new_shell_runs_no_code_of_the_folder_in_which_it_opens(
    user: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert dpip("setup").returncode == 0
    assert dpip("node", "stop").returncode == 0
    Path("sitecustomize.py").write_text(f"open({str(user / 'has-run')!r}, 'w').close()")
    with monkeypatch.context() as shell:
        # `export PYTHONPATH=$PYTHONPATH:/opt/lib` leaves such an empty entry.
        shell.setenv("PYTHONPATH", ":/opt/lib")
        assert in_new_shell("true").returncode == 0
    assert not (user / "has-run").exists()
    until(lambda: read_record(find_home()))
