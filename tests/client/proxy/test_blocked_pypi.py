"""A lock file has PyPI's URLs, pip.conf names a mirror, and the network blocks PyPI."""

from __future__ import annotations

import re
import shlex
import sys
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path

import pytest
from pip._internal.models.index import PyPI
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.machine import Machine
from tests.lib.ports import free_port
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.full]
LAMP = wheel("lamp", "1.0")
PYTHON = "{}.{}".format(*sys.version_info)
ADVICE = re.compile(r"`dpip (config set index_url \S+)`")


@dataclass
class Firewall(PublicIndex):
    """The company's proxy, with PyPI behind it."""

    connect_status: int = 200
    """Its answer to CONNECT. With 0, there is none until the test ends."""
    ended: threading.Event = field(default_factory=threading.Event)

    def handler(self) -> type[IndexHandler]:
        firewall, base = self, super().handler()

        def connect(handler: IndexHandler) -> None:
            if firewall.connect_status == 200:
                vars(base)["do_CONNECT"](handler)
            elif firewall.connect_status:
                handler.send(firewall.connect_status, "text/html", b"<h1>Access denied</h1>")
            else:
                firewall.ended.wait()
                handler.close_connection = True

        return type("Handler", (base,), {"do_CONNECT": connect})


@dataclass
class BehindFirewall:
    pypi: Firewall
    mirror: FixtureIndex
    machine: Machine

    def configure_pip(self, setting: str) -> None:
        path = self.machine.home / "pip" / "pip.conf"
        path.parent.mkdir(exist_ok=True)
        path.write_text(f"[global]\n{setting}")

    def block_pypi(self, way: str) -> None:
        environ = self.machine.environ
        proxies = [name for name in environ if name.lower() in {"http_proxy", "https_proxy"}]
        match way:
            case "refused":
                environ |= dict.fromkeys(proxies, f"http://127.0.0.1:{free_port()}")
            case "no DNS":
                environ |= dict.fromkeys(proxies, "http://proxy.invalid:3128")
            case "time-out":
                self.pypi.connect_status = 0
                # uv's time includes connecting to the proxy. What is left must exceed `LONG_WAIT`.
                environ |= {"UV_HTTP_TIMEOUT": "4", "DPIP_UPSTREAM_TIMEOUT": "4"}
            case "proxy 403" | "proxy 407":
                self.pypi.connect_status = int(way.removeprefix("proxy "))
            case "403 page":
                self.pypi.switches.status = 403
            case "intercepted":
                del environ["SSL_CERT_FILE"], environ["REQUESTS_CA_BUNDLE"]

    def run(self, command: str, *, fails: bool = False) -> str:
        done = self.machine.dpip(*shlex.split(command), code=None)
        assert bool(done.returncode) == fails, done.stdout + done.stderr
        return done.stderr

    def command(self, name: str) -> str:
        """Write the files for one of the `COMMANDS`, and return its arguments."""
        url, project = self.pypi._file_url(LAMP), self.machine.project
        if name in {"install URL", "resolve URL"}:
            (project / "requirements.txt").write_text(f"lamp @ {url}#sha256={LAMP.sha256}")
        elif name == "install pylock":
            (project / "pylock.toml").write_text(
                'lock-version = "1.0"\ncreated-by = "uv"\n'
                '[[packages]]\nname = "lamp"\nversion = "1.0"\n'
                f'wheels = [{{url = "{url}", hashes = {{sha256 = "{LAMP.sha256}"}}}}]'
            )
        else:
            (project / "pyproject.toml").write_text(
                '[project]\nname = "room"\nversion = "1"\ndependencies = ["lamp"]\n'
                'requires-python = ">=3.11"'
            )
            (project / "uv.lock").write_text(
                'version = 1\nrequires-python = ">=3.11"\n'
                '[[package]]\nname = "lamp"\nversion = "1.0"\n'
                f'source = {{registry = "{PyPI.simple_url}"}}\n'
                f'wheels = [{{url = "{url}", hash = "sha256:{LAMP.sha256}"}}]\n'
                '[[package]]\nname = "room"\nversion = "1"\nsource = {virtual = "."}\n'
                'dependencies = [{name = "lamp"}]\n'
                '[package.metadata]\nrequires-dist = [{name = "lamp"}]'
            )
        if name == "uv sync":
            return f"run -- {require('uv')} sync --frozen --python {sys.executable}"
        return COMMANDS[name]


COMMANDS = {
    "uv sync": "",
    "snapshot": f"snapshot create --python {PYTHON} -o ../room.car",
    "prefetch": f"prefetch --python {PYTHON}",
    "install pylock": "install -r pylock.toml --target ../target",
    "install URL": "install -r requirements.txt --target ../target",
    "resolve URL": "resolve requirements.txt",
}
WAYS = ["refused", "no DNS", "time-out", "proxy 403", "proxy 407", "403 page", "intercepted"]


@pytest.fixture
def laptop(tmp_path: Path) -> Iterator[BehindFirewall]:
    with Firewall(folder=tmp_path) as pypi, FixtureIndex() as mirror:
        pypi.add("lamp", LAMP)
        mirror.add("lamp", LAMP)
        environ = {
            **pypi.variables,
            **dict.fromkeys(("NO_PROXY", "no_proxy"), "127.0.0.1"),
            "XDG_CONFIG_HOME": str(tmp_path),
            "PIP_RETRIES": "0",
            "UV_HTTP_RETRIES": "0",
            "UV_NO_CACHE": "1",
        }
        laptop = BehindFirewall(pypi, mirror, Machine.create(tmp_path, **environ))
        del laptop.machine.environ["PIP_CONFIG_FILE"]  # It would turn off pip.conf.
        laptop.configure_pip(f"index-url = {mirror.url}")
        yield laptop
        pypi.ended.set()
        laptop.machine.stop_node()


@pytest.mark.parametrize(
    ("name", "way"),
    [("uv sync", way) for way in WAYS]
    + [("snapshot", way) for way in ("refused", "proxy 407", "intercepted")]
    + [(name, "403 page") for name in COMMANDS if name != "uv sync"],
)
def test_the_advice_makes_the_command_succeed(laptop: BehindFirewall, name: str, way: str) -> None:
    command = laptop.command(name)
    files = {path: path.read_text() for path in laptop.machine.project.iterdir()}
    laptop.block_pypi(way)
    if name == "resolve URL":
        laptop.run("node start")  # With an empty store, this command starts none.
    said = laptop.run(command, fails=True)
    assert "--exclude" not in said
    advice = ADVICE.findall(said)
    assert len(advice) == 1, said
    # In tests, a node that restarts waits without limit for its unanswered requests.
    laptop.pypi.ended.set()
    laptop.run(advice[0])
    laptop.run(command)
    assert {path: path.read_text() for path in files} == files


def test_the_advice_for_a_variable_of_pip_has_no_password(laptop: BehindFirewall) -> None:
    laptop.mirror.switches.credentials = "me", "secret"
    laptop.configure_pip("")
    laptop.machine.environ["PIP_INDEX_URL"] = laptop.mirror.url
    laptop.block_pypi("refused")
    command = laptop.command("uv sync")
    said = laptop.run(command, fails=True)
    assert "secret" not in said
    assert "add the user name and password" in said
    laptop.run(ADVICE.findall(said)[0].replace("://", "://me:secret@"))
    laptop.run(command)


@pytest.mark.parametrize("cause", ["a block", "no mirror", "the command itself"])
def test_there_is_no_advice_that_would_not_help(laptop: BehindFirewall, cause: str) -> None:
    command = laptop.command("uv sync")
    if cause == "a block":
        laptop.run("block lamp --why steals")
    elif cause == "no mirror":
        laptop.configure_pip("")
        laptop.block_pypi("refused")
    else:
        command = command.replace(" sync ", " run ") + " python -c 'import lamp; exit(3)'"
    assert "config set index_url" not in laptop.run(command, fails=True)
