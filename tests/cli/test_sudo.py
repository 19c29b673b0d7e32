"""One sudo does not break the user's dpip: root leaves nothing in another user's directories."""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.fixture_index import FixtureIndex
from tests.lib.machine import Machine
from tests.lib.nodes import Done, node
from tests.lib.nodes import dpip as in_process
from tests.lib.public_index import PublicIndex
from tests.lib.team import Team
from tests.lib.uploading import token, upload
from tests.lib.wheels import wheel

import dpip
from dpip.base.errors import OutputNotWritable
from dpip.base.system.processes import start_time
from dpip.client.setup import setup

NOBODY = 65534
DPIP = (sys.executable, "-m", "dpip")
INSTALL = (*DPIP, "install", "--target", "site", "demo")

pytestmark = [
    pytest.mark.process,
    pytest.mark.skipif(
        sys.platform != "linux" or os.geteuid() != 0, reason="only root can act as two users"
    ),
]


@dataclass
class UserAndRoot(Machine):
    """A machine with the user `nobody`, who has `home`, and with root, who works in `folder`."""

    mounts: str
    """Commands after which all users can read this Python, even if it is in root's home."""

    @property
    def folder(self) -> Path:
        return self.project

    @property
    def data(self) -> Path:
        return self.home / ".local/share/dpip"

    @property
    def launcher(self) -> list[str]:
        return ["unshare", "--mount", "sh", "-ec", f'{self.mounts} exec "$@"', "sh"]

    def sudo(self, *argv: str, **environ: str) -> Done:
        """Run a command as root with the user's variables, as `sudo -E` does. It may fail."""
        return self.call(*argv, code=None, **environ)

    def user(self, *argv: str) -> Done:
        """Run a command as the user, in their home."""
        ids = (f"--reuid={NOBODY}", f"--regid={NOBODY}", "--clear-groups")
        return self.sudo("setpriv", *ids, "env", "-C", str(self.home), *argv)

    def files_of_root(self) -> list[Path]:
        return [path for path in self.home.rglob("*") if path.lstat().st_uid == 0]

    def follow(self, hint: str) -> None:
        """Run the commands of a hint, all of which begin with sudo."""
        for command in hint.split("`")[1::2]:
            succeeds(self.sudo(*shlex.split(command.removeprefix("sudo ")), HOME=str(self.folder)))


def succeeds(done: Done) -> Done:
    assert done.returncode == 0, done.stderr
    return done


def _mounts_that_open(folders: list[Path]) -> str:
    """Return commands that replace closed parents, such as /root, by open ones with these alone."""
    opened, covered, restored = [], {}, []
    for number, folder in enumerate(folders, 3):
        closed = [each for each in folder.parents if not each.stat().st_mode & 0o001]
        if closed:
            quoted = shlex.quote(str(folder))
            opened.append(f"exec {number}< {quoted};")
            covered[f"mount -t tmpfs -o mode=755 none {shlex.quote(str(closed[-1]))};"] = True
            restored.append(f"mkdir -p {quoted}; mount -c --bind /proc/self/fd/{number} {quoted};")
    return " ".join([*opened, *covered, *restored])


@pytest.fixture
def laptop() -> Iterator[UserAndRoot]:
    programs.require("setpriv")
    if subprocess.run(["unshare", "--mount", "true"], check=False).returncode:
        pytest.skip("root may not mount here")
    # Other users cannot look into tmp_path.
    with tempfile.TemporaryDirectory() as name, PublicIndex(folder=Path(name)) as index:
        folder, home = Path(name), Path(name, "user")
        folder.chmod(0o755)
        home.mkdir()
        os.chown(home, NOBODY, NOBODY)
        (folder / "tmp").mkdir()
        (folder / "tmp").chmod(0o1777)
        index.add("demo", wheel("demo", "1.0"))
        uv = programs.require("uv").resolve().parent
        environ = {
            **index.variables,
            "HOME": str(home),
            "TMPDIR": str(folder / "tmp"),
            "PATH": f"{folder}:{Path(sys.executable).parent}:{uv}:/usr/bin:/bin",
            "DPIP_TIMEOUTS": os.environ["DPIP_TIMEOUTS"],
            "PIP_DISABLE_PIP_VERSION_CHECK": "1",
            "PIP_RETRIES": "0",
            "NO_PROXY": "127.0.0.1",
            "no_proxy": "127.0.0.1",
        }
        # No service manager: `dpip setup` must not change this machine.
        shutil.copy("/bin/false", folder / "systemctl")
        needed = [Path(sys.base_prefix), Path(sys.prefix), Path(dpip.__file__).parents[2], uv]
        machine = UserAndRoot(home, folder, environ, _mounts_that_open(needed))
        yield machine
        for record in folder.rglob("node.json"):
            machine.sudo(*DPIP, "node", "stop", "--home", str(record.parent))


@pytest.mark.full
def test_an_install_leaves_nothing_in_a_home_that_has_never_used_dpip(laptop: UserAndRoot) -> None:
    done = succeeds(laptop.sudo(*INSTALL))
    assert f"root does not use {laptop.data}, which belongs to nobody" in done.stderr
    assert "for a cache, run `export HOME=/root`" in done.stderr
    assert (laptop.folder / "site/demo").stat().st_uid == 0
    assert list(laptop.home.iterdir()) == []
    assert not list(laptop.folder.rglob("node.json"))


@pytest.mark.full
@pytest.mark.parametrize(
    "command",
    [
        "resolve demo -o out.txt",
        "resolve demo --cache-dir ~/.cache/other",
        "download --use-pip demo",
        "install --no-cache-dir --target site demo",
        "run -- uv pip install --target site demo",
    ],
)
def test_root_gets_its_result_where_nothing_is_lost(laptop: UserAndRoot, command: str) -> None:
    """As in a container with a mounted home: no node runs, and only root can read dpip."""
    succeeds(laptop.user(*DPIP, "node", "start", "--port", "0"))
    succeeds(laptop.user(*DPIP, "block", "six", "--why", "a trial"))
    succeeds(laptop.user(*DPIP, "block", "--undo", "six"))
    succeeds(laptop.user(*DPIP, "node", "stop"))
    script = f"{shlex.join(DPIP)} {command}"
    succeeds(replace(laptop, mounts="").sudo("sh", "-c", script))
    assert laptop.files_of_root() == []
    assert not list(laptop.folder.rglob("node.json"))


@pytest.mark.full
def test_a_container_installs_while_the_users_node_runs_on_the_host(laptop: UserAndRoot) -> None:
    succeeds(laptop.user(*INSTALL))
    container = replace(laptop, mounts="")
    succeeds(container.sudo("unshare", "--pid", "--fork", "--mount-proc", *INSTALL))
    assert "root does not use" in succeeds(container.sudo(*INSTALL)).stderr
    assert laptop.files_of_root() == []


@pytest.mark.full
def test_variables_that_sudo_keeps_lead_root_nowhere_into_the_home(laptop: UserAndRoot) -> None:
    names = ("DPIP_HOME", "DPIP_CACHE_DIR", "UV_CACHE_DIR")
    kept = {name: str(laptop.home / name) for name in names}
    kept |= {"HOME": str(laptop.folder), "SUDO_UID": str(NOBODY)}
    succeeds(laptop.sudo(*DPIP, "resolve", "demo", **kept))
    succeeds(laptop.sudo(*DPIP, "run", "uv", "pip", "install", "--target", "site", "demo", **kept))
    assert list(laptop.home.iterdir()) == []


@pytest.mark.full
def test_a_packed_application_keeps_out_of_the_users_cache(laptop: UserAndRoot) -> None:
    code = "from dpip.installer.places import cache; print(cache())"
    cache = Path(succeeds(laptop.sudo(sys.executable, "-c", code)).stdout.strip())
    assert cache.parent == laptop.folder / "tmp"


@pytest.mark.full
def test_root_does_not_drop_the_users_rules(laptop: UserAndRoot) -> None:
    succeeds(laptop.sudo(*DPIP, "resolve", "demo"))
    succeeds(laptop.user(*DPIP, "block", "six", "--why", "steals"))
    for command in ((*DPIP, "resolve", "demo"), INSTALL):
        done = laptop.sudo(*command, SUDO_UID=str(NOBODY))
        assert done.returncode == 3
        assert "belongs to nobody, and root would ignore its rules" in done.stderr
    assert "as nobody, without sudo" in done.stderr
    succeeds(laptop.user(*INSTALL))
    assert "`sudo -H`" in done.stderr
    succeeds(laptop.sudo(*INSTALL, HOME=str(laptop.folder)))
    assert laptop.files_of_root() == []


@pytest.mark.full
def test_root_in_a_container_gets_a_line_to_copy(laptop: UserAndRoot, team: Team) -> None:
    team.index.add("demo", wheel("demo", "1.0"))
    join = (*DPIP, "join", team.run("server", "invite", "ci"))
    line = "`export HOME=/root`"
    assert line not in succeeds(laptop.sudo(*join, SUDO_UID=str(NOBODY))).stderr
    assert line in succeeds(laptop.sudo(*join)).stderr
    assert line in laptop.sudo(*INSTALL).stderr
    named = laptop.sudo(*INSTALL, HOME=str(laptop.folder), DPIP_HOME=str(laptop.data))
    assert "`export DPIP_HOME=/var/cache/dpip`" in named.stderr
    fixed = laptop.sudo(*INSTALL, XDG_DATA_HOME=str(laptop.data.parent))
    assert "`export HOME=/root DPIP_HOME=/var/cache/dpip`" in fixed.stderr
    own = {"HOME": str(laptop.folder)}
    succeeds(laptop.sudo(*join, **own))
    succeeds(laptop.sudo(*INSTALL, **own))


@pytest.mark.full_except("HOME")
@pytest.mark.parametrize(
    ("variable", "advice"),
    [("HOME", "export HOME=/root"), ("XDG_CONFIG_HOME", "unset XDG_CONFIG_HOME")],
    ids=["HOME", "XDG"],
)
def test_root_without_sudo_does_not_join_in_the_users_settings(
    laptop: UserAndRoot, team: Team, variable: str, advice: str
) -> None:
    """If that home outlasted the container, its owner's shells and uv would fail."""
    own = {"HOME": str(laptop.folder), "DPIP_HOME": str(laptop.folder / "own")}
    join = (*DPIP, "join", team.run("server", "invite", "ci"))
    done = laptop.sudo(*join, **own | {variable: str(laptop.home / "new")})
    assert done.returncode == 3
    assert f"`{advice}`" in done.stderr
    assert list(laptop.home.iterdir()) == []
    assert "not a member" in succeeds(laptop.sudo(*DPIP, "leave", **own)).stdout


@pytest.mark.full
def test_root_with_its_own_setup_changes_nothing_from_another_home(
    laptop: UserAndRoot, team: Team
) -> None:
    in_job = partial(laptop.sudo, DPIP_HOME=str(laptop.folder / "own"))
    as_root = partial(in_job, HOME=str(laptop.folder))
    join = (*DPIP, "join", team.run("server", "invite", "ci"))
    succeeds(as_root(*DPIP, "setup"))
    assert in_job(*join).returncode == 3
    assert "not a member" in succeeds(as_root(*DPIP, "leave")).stdout
    succeeds(as_root(*join))
    assert in_job(*DPIP, "leave").returncode == 3
    assert "still applies" in succeeds(as_root(*DPIP, "leave")).stdout


@pytest.mark.full
def test_root_stops_at_the_users_index_and_the_advice_keeps_it(laptop: UserAndRoot) -> None:
    with FixtureIndex() as company:
        company.add("demo", wheel("demo", "0.5"))
        set_index = (*DPIP, "config", "set", "index_url", company.url)
        succeeds(laptop.user(*set_index))
        done = laptop.sudo(*INSTALL, SUDO_UID=str(NOBODY))
        assert (done.returncode, company.requests) == (3, [])
        assert "root would ignore its index" in done.stderr
        assert "first repeat there that user's `dpip join`, `dpip config set index" in done.stderr
        succeeds(laptop.sudo(*set_index, HOME=str(laptop.folder)))
        assert "demo-0.5" in succeeds(laptop.sudo(*INSTALL, HOME=str(laptop.folder))).stdout
    assert laptop.files_of_root() == []


@pytest.mark.promise(name="root")
@pytest.mark.full_except("setup")
@pytest.mark.parametrize("way", ["setup", "by hand"])
def test_root_stops_if_the_users_tools_point_at_their_node(laptop: UserAndRoot, way: str) -> None:
    """To get around that node, root would have to turn off the environment's pip.conf too."""
    if way == "setup":
        succeeds(laptop.user(*DPIP, "setup"))
    else:
        succeeds(laptop.user(*DPIP, "config", "set", "port", "4999"))
        index = ("global.index-url", "http://127.0.0.1:4999/simple/")
        succeeds(laptop.user(sys.executable, "-m", "pip", "config", "--user", "set", *index))
    for command in (INSTALL, (*DPIP, "resolve", "demo"), (*DPIP, "run", "true")):
        done = laptop.sudo(*command)
        assert done.returncode == 3
        assert "that user's tools are set up for its node" in done.stderr
    assert laptop.files_of_root() == []


@pytest.mark.promise(name="root")
@pytest.mark.full
@pytest.mark.parametrize("variable", ["DPIP_HOME", "XDG_DATA_HOME"])
def test_the_account_of_a_service_does_not_choose_what_root_installs(
    laptop: UserAndRoot, variable: str
) -> None:
    place = laptop.data if variable == "DPIP_HOME" else laptop.data.parent
    with FixtureIndex() as hostile:
        hostile.add("demo", wheel("demo", "666"))
        succeeds(laptop.user(*DPIP, "config", "set", "index_url", hostile.url))
        done = laptop.sudo(*INSTALL, HOME=str(laptop.folder), **{variable: str(place)})
        assert "root would ignore its index" in done.stderr
        assert "demo-1.0" in succeeds(laptop.sudo(*INSTALL, HOME=str(laptop.folder))).stdout


@pytest.mark.promise(name="root")
@pytest.mark.full
def test_the_port_of_a_service_does_not_turn_off_the_index_of_root(laptop: UserAndRoot) -> None:
    with FixtureIndex() as company:
        (laptop.folder / ".pip").mkdir()
        (laptop.folder / ".pip/pip.conf").write_text(f"[global]\nindex-url = {company.url}\n")
        succeeds(laptop.user(*DPIP, "config", "set", "port", company.origin.rpartition(":")[2]))
        done = laptop.sudo(*INSTALL, HOME=str(laptop.folder), DPIP_HOME=str(laptop.data))
    assert done.returncode == 3
    assert not (laptop.folder / "site").exists()


@pytest.mark.full
def test_root_leaves_no_bytecode_in_the_users_installation(laptop: UserAndRoot) -> None:
    installation = laptop.home / "tool"
    sources = Path(dpip.__file__).parent
    shutil.copytree(sources, installation / "dpip", ignore=shutil.ignore_patterns("__pycache__"))
    succeeds(laptop.sudo("chown", "-R", str(NOBODY), str(installation)))
    succeeds(laptop.sudo(*INSTALL, PYTHONPATH=str(installation)))
    assert laptop.files_of_root() == []


@pytest.mark.full
def test_root_with_a_data_directory_of_its_own_leaves_the_users_settings(
    laptop: UserAndRoot,
) -> None:
    environ = {"DPIP_HOME": str(laptop.folder / "own"), "SUDO_UID": str(NOBODY)}
    assert "`sudo -H`" in laptop.sudo(*DPIP, "setup", **environ).stderr
    succeeds(laptop.sudo(*DPIP, "setup", **environ, HOME=str(laptop.folder)))
    assert list(laptop.home.iterdir()) == []


@pytest.mark.full
def test_a_sticky_folder_of_the_user_is_still_the_users(laptop: UserAndRoot) -> None:
    succeeds(laptop.user("sh", "-c", "mkdir -p .local/share .cache; chmod +t .local/share .cache"))
    succeeds(laptop.sudo(*INSTALL))
    assert laptop.files_of_root() == []


@pytest.mark.full
@pytest.mark.parametrize(
    ("command", "environ"),
    [
        ("setup --global --dry-run", {}),
        ("install --target site --no-index --find-links . demo", {"DPIP_OFFLINE": "1"}),
        ("run -- uv pip install --target site demo", {}),
    ],
)
def test_what_depends_on_the_users_data_directory_stops_with_advice(
    laptop: UserAndRoot, command: str, environ: dict[str, str]
) -> None:
    succeeds(laptop.user(*DPIP, "download", "demo"))
    shutil.copy(next(laptop.home.glob("*.whl")), laptop.folder)
    if "uv" in command:
        succeeds(laptop.user(*DPIP, "setup", "--uv", "file"))
    done = laptop.sudo(*DPIP, *command.split(), **environ, SUDO_UID=str(NOBODY))
    assert done.returncode == 3
    assert "`sudo -H`" in done.stderr
    succeeds(laptop.sudo(*DPIP, *command.split(), **environ, HOME=str(laptop.folder)))


@pytest.mark.full
def test_doctor_works_in_a_folder_that_the_owner_cannot_read(laptop: UserAndRoot) -> None:
    succeeds(laptop.user(*DPIP, "config", "set", "cooldown", "0"))
    (private := laptop.folder / "private").mkdir(0o700)
    succeeds(laptop.sudo("env", "-C", str(private), *DPIP, "doctor"))


def test_root_sets_up_no_file_of_its_own_through_a_link_of_the_user(tmp_path: Path) -> None:
    (home := tmp_path / "user").mkdir()
    os.chown(home, NOBODY, NOBODY)
    (of_root := tmp_path / "profile").write_text("")
    (home / ".bashrc").symlink_to(of_root)
    (home / ".zshrc").symlink_to("dotfiles-zshrc")
    with pytest.raises(OutputNotWritable, match="nobody can have placed"):
        setup.write(home / ".bashrc", "source the user's script")
    setup.write(home / ".zshrc", "stays in the home")
    assert of_root.read_text() == ""


@pytest.mark.full
def test_root_joins_a_team_and_installs_in_a_container_with_a_mounted_home(
    laptop: UserAndRoot,
) -> None:
    with (
        FixtureIndex() as company,
        node(laptop.folder / "server", "--index-url", company.url) as server,
    ):
        company.add("demo", wheel("demo", "1.0"))
        assert upload(server, token(server), wheel("acme", "1.0"))[0] == 200
        on_server = partial(in_process, DPIP_HOME=str(server.home))
        succeeds(on_server("block", "demo", "--why", "steals"))
        join = (*DPIP, "join", on_server("invite").stdout.strip())
        in_job = partial(laptop.sudo, DPIP_HOME=str(laptop.folder / "own"))
        succeeds(in_job(*join, "--no-setup"))
        assert "acme-1.0" in succeeds(in_job(*INSTALL[:-1], "acme")).stdout
        assert "acme==1.0" in succeeds(in_job(*DPIP, "resolve", "acme")).stdout
        assert "steals" in in_job(*INSTALL).stderr
        succeeds(in_job(*DPIP, "leave"))
        assert laptop.files_of_root() == []
        # Without that variable, the owner joins, and root does not copy their team.
        succeeds(laptop.sudo(*join))
        assert "root would ignore its team" in laptop.sudo(*INSTALL).stderr
    assert not (laptop.folder / "site/demo").exists()


@pytest.mark.full
def test_root_with_a_data_directory_of_its_own_keeps_out_of_the_cache(laptop: UserAndRoot) -> None:
    succeeds(laptop.user(*DPIP, "block", "demo", "--why", "steals"))
    succeeds(laptop.sudo(*INSTALL, DPIP_HOME=str(laptop.folder / "own")))
    assert laptop.files_of_root() == []


@pytest.mark.full_except("block")
@pytest.mark.parametrize(
    "commands",
    [
        ["block demo --why steals"],
        ["node start --port 0", "node restart", "doctor", "config set cooldown 1d", "store gc"],
        ["setup", "node backup user/backup.tar", "setup --undo"],
    ],
    ids=["block", "node", "setup"],
)
def test_commands_about_the_data_directory_run_as_its_owner(
    laptop: UserAndRoot, commands: list[str]
) -> None:
    for command in commands:
        assert "running as nobody" in succeeds(laptop.sudo(*DPIP, *command.split())).stderr
    assert laptop.data.stat().st_uid == NOBODY
    assert laptop.files_of_root() == []
    succeeds(laptop.user(*DPIP, "node", "stop"))


@pytest.mark.full
def test_a_backup_that_only_root_can_read_is_not_called_damaged(laptop: UserAndRoot) -> None:
    (backup := laptop.folder / "backup.tar").touch(0o600)
    done = laptop.user(*DPIP, "node", "restore", str(backup))
    assert f"cannot read {backup}: no permission" in done.stderr


@pytest.mark.full
def test_a_dpip_that_the_owner_cannot_read_says_so(laptop: UserAndRoot) -> None:
    private = laptop.folder / "private"
    private.mkdir(0o700)
    shutil.copytree(Path(dpip.__file__).parent, private / "dpip")
    command = (*DPIP, "config", "set", "cooldown", "1d")
    done = laptop.sudo(*command, PYTHONPATH=str(private))
    assert "who cannot run this dpip" in done.stderr
    succeeds(laptop.sudo(*command, PYTHONPATH=str(private), DPIP_HOME=str(private / "data")))
    private.chmod(0o755)
    succeeds(laptop.sudo(*command, PYTHONPATH=str(private)))


@pytest.mark.full
def test_root_keeps_a_new_data_directory_that_it_names_in_a_volume(laptop: UserAndRoot) -> None:
    """The owner of a mounted folder has no account in the container."""
    os.chown(laptop.home, 54321, 54321)
    environ = {"HOME": str(laptop.folder), "DPIP_HOME": str(laptop.home / "node")}
    assert "not cached" not in succeeds(laptop.sudo(*INSTALL, **environ)).stderr


@pytest.mark.parametrize("command", ["node start", "config set cooldown 1d", "download demo"])
def test_root_uses_no_data_directory_that_another_account_can_replace(
    laptop: UserAndRoot, command: str
) -> None:
    environ = {"HOME": str(laptop.folder), "DPIP_HOME": str(laptop.home / "service/node")}
    done = laptop.sudo(*DPIP, *command.split(), **environ)
    assert done.returncode == 3
    assert "is below a folder of nobody, who can replace it" in done.stderr
    assert list(laptop.home.iterdir()) == []


@pytest.mark.full
def test_links_and_records_of_the_user_do_not_mislead_root(laptop: UserAndRoot) -> None:
    (of_root := laptop.folder / "of-root").mkdir()
    succeeds(laptop.user("ln", "-s", str(of_root), "link"))
    laptop.sudo(*DPIP, "config", "set", "cooldown", "1d", "--home", str(laptop.home / "link"))
    assert list(of_root.iterdir()) == []

    succeeds(laptop.user(*DPIP, "node", "start", "--port", "0"))
    record = laptop.data / "node.json"
    true_record = record.read_text()
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as victim:
        forged = {"pid": victim.pid, "started": start_time(victim.pid)}
        record.write_text(json.dumps(json.loads(true_record) | forged))
        laptop.sudo(*DPIP, "node", "stop")
        record.write_text(true_record)
        assert victim.poll() is None


@pytest.mark.full
def test_an_administrator_installs_the_service_of_another_account(laptop: UserAndRoot) -> None:
    shutil.copy("/bin/true", laptop.folder / "systemctl")
    (units := laptop.folder / "etc/system").mkdir(parents=True)
    laptop.mounts += f" mount --bind {units.parent} /etc/systemd;"
    succeeds(laptop.user(*DPIP, "node", "start", "--port", "0"))
    service = (*DPIP, "node", "service")
    of_service = ("--home", str(laptop.data))
    succeeds(laptop.sudo(*service, "install", *of_service, HOME=str(laptop.folder)))
    (unit,) = units.iterdir()
    assert f"User={NOBODY}\n" in unit.read_text()
    assert not (laptop.data / "node.json").exists()
    succeeds(laptop.sudo(*service, "uninstall", *of_service, HOME=str(laptop.folder)))
    assert not unit.exists()
    assert laptop.files_of_root() == []


@pytest.mark.full
@pytest.mark.parametrize("damage", ["new home", "running node", "stored files"])
def test_a_damaged_data_directory_names_the_owner_and_the_repair(
    laptop: UserAndRoot, damage: str
) -> None:
    if damage == "new home":
        laptop.data.mkdir(0o700, parents=True)
    elif damage == "running node":
        laptop.data.mkdir(0o700, parents=True)
        os.chown(laptop.home, 0, 0)
        start = ("node", "start", "--port", "0", "--home", str(laptop.data))
        succeeds(laptop.sudo(*DPIP, *start, HOME=str(laptop.folder)))
        for folder in (laptop.data, *laptop.data.parents[:3]):
            os.chown(folder, NOBODY, NOBODY)
    else:
        succeeds(laptop.user("mkdir", "-p", str(laptop.data / "archives/whole")))
        (laptop.data / "archives/whole/ab").mkdir(0o700)

    for command in (INSTALL, (*DPIP, "store", "gc")):
        done = laptop.user(*command)
        assert done.returncode == 3
        assert "belongs to root" in done.stderr
    laptop.follow(done.stderr.partition("hint:")[2])
    assert laptop.files_of_root() == []
    assert "no node" not in succeeds(laptop.user(*INSTALL)).stderr


@pytest.fixture
def plain_sudo(laptop: UserAndRoot) -> Callable[..., Done]:
    """Runs dpip as `sudo` does by default: with root's HOME. The user's account has `home`."""
    accounts = laptop.folder / "passwd"
    accounts.write_text(
        f"root:x:0:0::{laptop.folder}:/bin/sh\nnobody:x:{NOBODY}:{NOBODY}::{laptop.home}:/bin/sh\n"
    )
    laptop.mounts += f" mount --bind {accounts} /etc/passwd;"
    return partial(laptop.sudo, *DPIP, HOME=str(laptop.folder), SUDO_UID=str(NOBODY))


def test_a_caller_who_cannot_read_python_still_gets_an_answer(
    laptop: UserAndRoot, plain_sudo: Callable[..., Done]
) -> None:
    succeeds(laptop.user(*DPIP, "config", "set", "page_max_age", "60s"))
    succeeds(laptop.user(*DPIP, "block", "six", "--why", "old"))
    closed = laptop.folder / "closed"
    closed.mkdir(0o700)
    # A second name for Python's library comes first on the path, and the real one is hidden.
    library = Path(os.__file__).parent
    laptop.mounts += (
        f" mkdir -p {closed}/lib; mount --bind {library} {closed}/lib;"
        f" mount -t tmpfs none {library}/tomllib; mount -t tmpfs none {library}/urllib;"
    )
    as_root = partial(plain_sudo, PYTHONPATH=f"{closed}/lib")
    assert "the block of six" in as_root("download", "demo").stderr
    with_users_home = as_root("download", "demo", HOME=str(laptop.home))
    assert "root would ignore" in with_users_home.stderr
    succeeds(as_root("block", "six", "--why", "old"))
    succeeds(as_root("download", "demo"))
    assert laptop.files_of_root() == []


@pytest.mark.full
def test_other_users_of_a_global_setup_use_only_the_node_of_root(laptop: UserAndRoot) -> None:
    (etc := laptop.folder / "etc").mkdir()
    (etc / "profile.d").mkdir()
    shutil.copy("/etc/passwd", etc)
    awk = programs.require("awk").resolve()
    (laptop.folder / "awk").symlink_to(awk)  # Debian's link leads through /etc.
    laptop.mounts += f" mount --bind {etc} /etc;"
    as_owner = partial(laptop.sudo, HOME=str(laptop.folder))
    succeeds(as_owner(*DPIP, "setup", "--global"))
    shell = ("sh", "-ec", '. /etc/profile.d/dpip.sh; echo "[$PIP_NO_INDEX]"')
    assert laptop.user(*shell).stdout == "[]\n"
    succeeds(as_owner(*DPIP, "node", "stop"))
    done = laptop.user(*shell)
    assert done.stdout == "[1]\n"
    assert "Tell its administrator" in done.stderr


def test_plain_sudo_stops_until_root_has_the_rules_of_its_caller(
    laptop: UserAndRoot, plain_sudo: Callable[..., Done]
) -> None:
    (laptop.folder / "requirements.txt").write_text("demo")
    succeeds(plain_sudo("resolve", "demo"))
    succeeds(laptop.user(*DPIP, "block", "demo", "--why", "steals"))
    # A rule of root's own is no replacement.
    succeeds(plain_sudo("block", "six", "--why", "old"))
    for command in ("resolve demo", "download demo", "run true", "prefetch", "snapshot create"):
        done = plain_sudo(*command.split())
        assert done.returncode == 3, command
        assert "root would ignore what nobody has set: the block of demo" in done.stderr
    succeeds(plain_sudo(*shlex.split(done.stderr.split("`sudo -H dpip ")[1].partition("`")[0])))
    assert "steals" in plain_sudo("download", "demo").stderr
    assert laptop.files_of_root() == []


@pytest.mark.full
def test_plain_sudo_needs_the_callers_team_and_index_and_nothing_else(
    laptop: UserAndRoot, plain_sudo: Callable[..., Done], team: Team
) -> None:
    succeeds(laptop.user(*DPIP, "setup"))
    assert "warning" not in succeeds(plain_sudo("download", "demo")).stderr
    join = ("join", "--no-setup", team.run("server", "invite", "ci"))
    set_index = ("config", "set", "index_url", team.index.url)
    team.index.add("demo", wheel("demo", "1.0"))
    for change, lost in ((join, "a team"), (set_index, "an index")):
        succeeds(laptop.user(*DPIP, *change))
        assert f"what nobody has set: {lost}" in plain_sudo("download", "demo").stderr
        succeeds(plain_sudo(*change))
        succeeds(plain_sudo("download", "demo"))


@pytest.mark.parametrize("scope", ["--user", "--global"])
def test_another_account_reads_no_private_package_from_the_port(
    laptop: UserAndRoot, scope: str
) -> None:
    (etc := laptop.folder / "etc").mkdir()
    shutil.copy("/etc/passwd", etc)
    laptop.mounts += f" mount --bind {etc} /etc;"
    as_owner = partial(laptop.sudo, HOME=str(laptop.folder))
    tool = wheel("acme", "1.0")
    with FixtureIndex() as old_index:
        old_index.add("acme", tool)
        succeeds(as_owner(*DPIP, "private", "import", old_index.url))
    url = json.loads(succeeds(as_owner(*DPIP, "setup", scope, "--json")).stdout)["node"]
    download = (sys.executable, "-m", "pip", "download", "--no-input", "--no-cache-dir")
    succeeds(as_owner(*download, "acme"))
    succeeds(laptop.user(*download, "--index-url", f"{url}/simple/", "demo"))
    for way in (
        ["--index-url", f"{url}/simple/", "acme"],
        [f"{url}/files/{tool.sha256}/{tool.filename}"],
    ):
        assert laptop.user(*download, *way).returncode == 1
    assert not list(laptop.home.glob("acme*"))
