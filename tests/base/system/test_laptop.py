"""Each feature once, with real processes, pip and uv, for the systems on which few others run.

`make test-windows` runs this under Wine, `make test-without-proc` under the conditions of a Mac.
"""

from __future__ import annotations

import os
import re
import shlex
import subprocess
import sys
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from tests.docs.tutorial import STEP, tutorial_of
from tests.lib import programs
from tests.lib.machine import PATIENCE, Machine
from tests.lib.public_index import PublicIndex
from tests.lib.timeouts import STREAMING
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.base.system import files, services
from dpip.home import Home
from dpip.ipc.process import read_record

if sys.platform == "win32":
    import winreg

pytestmark = [pytest.mark.process, pytest.mark.laptop, pytest.mark.timeout(3 * PATIENCE)]
changes_account = pytest.mark.skipif(
    not os.environ.get("DPIP_DISPOSABLE_ACCOUNT"),
    reason="changes the settings of the user's account; DPIP_DISPOSABLE_ACCOUNT=1 allows that",
)
"""Such a test also needs the mark `alone`: the tools of other tests would read these settings."""
on_windows = pytest.mark.skipif(sys.platform != "win32", reason="only Windows has a registry")
BACKEND = b"""
import pathlib, time
def prepare_metadata_for_build_wheel(folder, config_settings=None):
    time.sleep(0.1)  # a backend that wrongly thinks that dpip has ended, exits now
    info = pathlib.Path(folder, "shed-1.dist-info")
    info.mkdir()
    text = "Metadata-Version: 2.1\\nName: shed\\nVersion: 1\\nRequires-Dist: click\\n"
    (info / "METADATA").write_text(text)
    return info.name
"""


@pytest.fixture
def index(tmp_path: Path) -> Iterator[PublicIndex]:
    with PublicIndex(folder=tmp_path) as found:
        found.add("flask", wheel("flask", "3.0", requires=["click"]))
        found.add("click", wheel("click", "8.0"))
        found.add("rich", wheel("rich", "14.0", files={"rich/__main__.py": b"print('shines')"}))
        yield found


def make_laptop(root: Path, variables: dict[str, str]) -> Machine:
    """Return a machine with the installed dpip. Its paths have a space and letters beyond ASCII."""
    user = root / "Łucja Ø"
    (user / "work").mkdir(parents=True)
    places = {"DPIP_CACHE_DIR": "cache", "UV_CACHE_DIR": "uv", "XDG_CONFIG_HOME": "config"}
    # HOME stays as it is, because the service manager knows no other.
    environ = {
        **{name: text for name, text in os.environ.items() if name != "VIRTUAL_ENV"},
        **{name: str(user / place) for name, place in places.items()},
        **{name: text for name, text in variables.items() if name in os.environ or text},
        "DPIP_HOME": str(user / "home"),
        "DPIP_PORT": "0",
        "PIP_NO_CACHE_DIR": "1",
        "UV_PYTHON_DOWNLOADS": "never",
    }
    installed = (str(programs.INSTALLED_PYTHON), "-m", "dpip")
    return Machine(user, user / "work", environ, dpip_command=installed)


@pytest.fixture
def new_laptop(tmp_path: Path, index: PublicIndex) -> Iterator[Callable[[], Machine]]:
    made: list[Machine] = []

    def new() -> Machine:
        made.append(make_laptop(tmp_path / str(len(made)), index.variables))
        return made[-1]

    yield new
    for each in made:
        each.stop_node()


@pytest.fixture
def laptop(new_laptop: Callable[[], Machine]) -> Machine:
    return new_laptop()


def get(url: str) -> bytes:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(url) as response:
        return bytes(response.read())


def test_the_laptop_tutorial(laptop: Machine, index: PublicIndex) -> None:
    for commands, shown in STEP.findall(tutorial_of(programs.ROOT / "docs/manual/first-steps.md")):
        output = ""
        for line in commands.splitlines():
            match shlex.split(line):
                case ["mkdir", name]:
                    (laptop.project / name).mkdir()
                case ["cd", name]:
                    laptop.project /= name
                case ["python3", *argv]:
                    laptop.call(sys.executable, *argv)
                case ["dpip", *argv]:
                    done = laptop.dpip(*argv)
                    assert not re.search("dpip: (no node|not cached)", done.stderr)
                    output += done.stdout
                    if "--offline" in argv:
                        index.stop()
                case _:
                    pytest.fail(f"not a command for every system: {line}")
        pattern = ".*".join(re.escape(part.strip()) for part in shown.split("…"))
        assert re.search(pattern, output, re.DOTALL), output


def test_the_node_is_found_in_another_time_zone_and_stops_in_order(laptop: Machine) -> None:
    laptop.environ["TZ"] = "UTC0"
    pid = laptop.json("node", "start")["pid"]
    laptop.environ |= {"TZ": "EST5", "LC_TIME": "de_DE.UTF-8"}
    paths = Home(laptop.data)
    assert laptop.dpip("config", "get", "home").stdout.strip() == str(laptop.data)
    assert all(map(files.is_private, (laptop.data, paths.owner_key, paths.state)))
    assert laptop.json("node", "stop") == {"stopped": pid}
    assert laptop.log().endswith(": stopped\n")
    assert not paths.node_record.exists()


def test_files_are_stored_and_deleted_while_clients_read_them(
    laptop: Machine, index: PublicIndex
) -> None:
    large = wheel("large", "1.0", size=3 * 2**20)
    index.add("large", large)
    index.switches.slow_piece = 0.02
    laptop.environ |= STREAMING
    url = laptop.json("node", "start")["url"]
    get(f"{url}/simple/large/")
    address = f"{url}/files/{large.sha256}/{large.filename}"
    assert get(address) == get(address) == large.content
    assert index.count("/packages/") == 1
    index.switches.slow_piece = 0
    until(lambda: any(Home(laptop.data).whole_archives.rglob("*.whl")))
    [stored] = Home(laptop.data).whole_archives.rglob("*.whl")
    laptop.dpip("store", "verify")
    with files.open_shared(stored) as reader:
        laptop.dpip("store", "gc", "--cache", "--grace", "0")
        assert get(address) == reader.read() == large.content
    assert index.count("/packages/") == 2


def test_uv_runs_through_the_node_also_offline(laptop: Machine, index: PublicIndex) -> None:
    uv, python = programs.require("uv"), laptop.create_environment()
    laptop.environ["PATH"] = os.pathsep.join(
        [str(python.parent), str(uv.parent), laptop.environ["PATH"]]
    )
    install = ("run", "--", "uv", "pip", "install", "--no-cache", "--reinstall", "flask")
    assert "dpip:" not in laptop.dpip(*install).stderr
    index.stop()
    assert "flask==3.0" in laptop.dpip(*install).stderr
    # Left to itself, Windows would start the Python that runs dpip, which has no flask.
    laptop.dpip("run", "--", "python", "-c", "import flask; raise SystemExit(7)", code=7)


def test_resolve_builds_and_writes_paths_that_pip_reads(laptop: Machine) -> None:
    local, project = wheel("lamp", "1.0"), laptop.project / "shed"
    (laptop.project / local.filename).write_bytes(local.content)
    project.mkdir()
    (project / "backend.py").write_bytes(BACKEND)
    (project / "pyproject.toml").write_text(
        '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
    )
    assert "click==8.0" in laptop.dpip("resolve", f".{os.sep}shed").stdout
    laptop.dpip("resolve", laptop.project / local.filename, "-o", "lock.txt")
    laptop.call(sys.executable, "-m", "pip", "install", "--no-index", "-t", "t", "-r", "lock.txt")
    assert (laptop.project / "t" / "lamp").is_dir()


def test_a_packed_program_runs(laptop: Machine) -> None:
    laptop.dpip("pack", "rich", "-m", "rich", "-o", "rich.pyz")
    assert laptop.call(sys.executable, "rich.pyz").stdout == "shines\n"


def test_a_mirror_serves_a_peer(new_laptop: Callable[[], Machine], index: PublicIndex) -> None:
    server, peer = new_laptop(), new_laptop()
    server.dpip("mirror", "init", "--allow", "flask", "--with-dependencies")
    url = server.json("node", "start")["url"]
    server.dpip("mirror", "sync")
    assert index.count("/packages/") >= 2
    own = peer.json("node", "start")["url"]
    peer.dpip("peers", "add", url)
    [archive] = index.projects["click"]
    get(f"{own}/simple/click/")
    index.switches.wrong_bytes = True
    assert get(f"{own}/files/{archive.sha256}/{archive.filename}") == archive.content


def test_a_member_gets_the_private_packages_and_blocks_of_its_team(
    new_laptop: Callable[[], Machine],
) -> None:
    server, member, tool = new_laptop(), new_laptop(), wheel("acme-tool", "1.0", requires=["click"])
    (server.project / tool.filename).write_bytes(tool.content)
    url = server.json("node", "start")["url"]
    server.dpip("rules", "route", "set", "acme-*", "private")
    token = server.dpip("private", "token", "add", "release", "--project", "acme-tool").stdout
    publish = ("publish", "--token", token.strip(), "--publish-url", f"{url}/legacy/")
    server.call(programs.require("uv"), *publish, tool.filename)
    server.dpip("block", "rich", "--why", "an exercise")
    member.dpip("join", "--no-setup", server.dpip("invite", "alice").stdout.strip())
    assert "click-8.0" in member.dpip("download", "acme-tool").stdout
    assert "an exercise" in member.dpip("download", "rich", code=1).stderr


@pytest.mark.skipif("WINEPREFIX" in os.environ, reason="Wine can take minutes to list all sockets")
def test_rules_reach_an_index_that_only_pip_knows(laptop: Machine, tmp_path: Path) -> None:
    """The proxy has to find out which process is connecting."""
    laptop.dpip("block", "rich", "--why", "an exercise")
    with PublicIndex(folder=tmp_path / "other", hosts=("other.example",)) as other:
        other.add("rich", wheel("rich", "14.0"))
        laptop.environ |= {
            name: other.variables[name] for name in laptop.environ.keys() & {*other.variables}
        }
        pip = [sys.executable, "-m", "pip", "index", "versions", "rich", "-i"]
        script = (
            f"import subprocess; exit(subprocess.call({pip} + ['https://other.example/simple']))"
        )
        (laptop.project / "script.py").write_text(script, "utf-8")
        done = laptop.dpip("run", "--", sys.executable, "script.py", code=1)
    assert re.search("(?m)^dpip: .*rich.*blocked", done.stderr), done.stderr


@changes_account
@pytest.mark.alone
def test_after_setup_plain_pip_and_uv_use_the_node(laptop: Machine, index: PublicIndex) -> None:
    uv = programs.require("uv")
    del laptop.environ["PIP_CONFIG_FILE"], laptop.environ["DPIP_PORT"]
    try:
        laptop.dpip("setup", "--user", "--no-service", "--uv", "file")
        laptop.call(sys.executable, "-m", "pip", "download", "flask")
        index.stop()
        python = laptop.create_environment()
        assert "flask==3.0" in laptop.call(uv, "pip", "install", "-p", python, "flask").stderr
    finally:
        laptop.dpip("setup", "--undo")


@changes_account
@pytest.mark.alone
@on_windows
def test_the_node_starts_at_login(laptop: Machine) -> None:
    def registered() -> dict[str, str]:
        found: dict[str, str] = {}
        if sys.platform == "win32":
            with winreg.OpenKey(winreg.HKEY_CURRENT_USER, services.RUN_KEY) as key:
                count = winreg.QueryInfoKey(key)[1]
                found = dict(winreg.EnumValue(key, number)[:2] for number in range(count))
        return found

    laptop.dpip("config", "set", "port", "0")
    laptop.environ["DPIP_HOST"] = "127.0.0.2"
    try:
        script = Path(
            laptop.dpip("node", "service", "install").stdout.removeprefix("Installed ").strip()
        )
        assert files.is_private(script)
        until(lambda: read_record(laptop.data))
        assert "//127.0.0.1:" in repr(read_record(laptop.data)), "the shell's settings do not apply"
        laptop.dpip("node", "stop")
        # As Windows does at login.
        login = subprocess.Popen(registered()[script.stem], env=laptop.environ)
        until(lambda: read_record(laptop.data))
    finally:
        laptop.dpip("node", "service", "uninstall")
    assert login.wait(PATIENCE) == 0
    assert script.stem not in registered()
    assert read_record(laptop.data) is None
