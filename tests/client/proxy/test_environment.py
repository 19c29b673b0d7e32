from __future__ import annotations

import os
import signal
import ssl
import subprocess
import sys
import venv
from contextlib import AbstractContextManager, closing
from http.client import HTTPSConnection
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import pytest
from tests.client.proxy.routings import routing_for
from tests.lib.machine import Machine

from dpip.base.http.credentials import basic
from dpip.base.http.urls import Origin
from dpip.base.system.children import CommandNotFound, run
from dpip.base.system.places import PIP_FILE, environment_program
from dpip.client.command.command_files import ToolCommand
from dpip.client.proxy import environment
from dpip.client.proxy.environment import (
    OUTSIDE,
    proxy_variables,
    running_proxy,
)
from dpip.client.run.tool_environment import _add_tool_variables
from dpip.ipc.certificates import certificate_for, trusted

pytestmark = pytest.mark.process

PROXY = "http://dpip:secret@127.0.0.1:1"
INDEX = Origin("https", "index.invalid", 443)
NEAR = Origin("http", "127.0.0.1", 8080)


def test_tools_use_the_proxy_for_everything_but_loopback() -> None:
    changed = proxy_variables(PROXY, [INDEX], {"NO_PROXY": ".invalid"})
    assert changed["HTTPS_PROXY"] == changed["https_proxy"] == PROXY
    assert "HTTP_PROXY" not in changed
    assert changed["NO_PROXY"] == changed["no_proxy"] == "localhost,127.0.0.1,::1"


def test_git_keeps_the_users_exceptions_unless_they_may_name_an_index() -> None:
    environ = {"NO_PROXY": "git.corp, ex.invalid,*,10.0.0.0/8,"}
    changed = proxy_variables(PROXY, [INDEX], environ, must_see_all=False)
    assert changed["NO_PROXY"] == "localhost,127.0.0.1,::1,git.corp,10.0.0.0/8"


def test_the_users_own_proxy_and_indexes_without_tls_are_behind_ours() -> None:
    for indexes, environ in (([INDEX], {"ALL_PROXY": "http://p.invalid"}), ([NEAR], {})):
        assert proxy_variables(PROXY, indexes, environ)["http_proxy"] == PROXY
    assert proxy_variables(PROXY, [NEAR], {})["NO_PROXY"] == ""


@pytest.mark.parametrize("cached", ["none", "old", "empty"])
def test_parallel_commands_trust_their_own_proxy(
    cached: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    def start() -> AbstractContextManager[dict[str, str]]:
        environ = {"PIP_CONFIG_FILE": os.devnull, "SSL_CERT_FILE": os.devnull}
        return running_proxy(routing_for("https://index.invalid"), tmp_path / "tools", environ)

    def spoil_cache() -> None:
        for path in tmp_path.glob("tools/*.pem"):
            if cached == "none":
                path.unlink()
            elif cached == "old":
                os.utime(path, (0, 0))
            else:
                path.write_bytes(b"")

    def after_another_command(own: str, certificate: Path) -> bytes:
        """Let a second command create its certificate between two steps of the first."""
        with monkeypatch.context() as patch:
            patch.setattr(environment, "trusted", trusted)
            spoil_cache()
            with start() as second:
                shake_hands(second, "SSL_CERT_FILE")
        return trusted(own, certificate)

    monkeypatch.setattr(environment, "trusted", after_another_command)
    with start() as first:
        shake_hands(first, "SSL_CERT_FILE")
        shake_hands(first, "REQUESTS_CA_BUNDLE")


def shake_hands(environ: dict[str, str], bundle: str) -> None:
    """Connect to the index through the proxy, and verify its certificate as a tool does."""
    proxy = urlsplit(environ["HTTPS_PROXY"])
    context = ssl.create_default_context(cafile=environ[bundle])
    with closing(HTTPSConnection("127.0.0.1", proxy.port, timeout=60, context=context)) as tool:
        password = basic(proxy.username or "", proxy.password or "")
        tool.set_tunnel("index.invalid", headers={"Proxy-Authorization": password})
        tool.connect()


def test_the_next_command_reuses_the_certificate(tmp_path: Path) -> None:
    first, second = (
        certificate_for(["index.invalid"], tmp_path / name, tmp_path / "cache") for name in "ab"
    )
    assert first.read_bytes() == second.read_bytes()


def test_own_certificates_stay_trusted(tmp_path: Path) -> None:
    own = tmp_path / "own.pem"
    own.write_text("# the company's\n")
    (tmp_path / "pip.conf").write_text(f"[global]\ncert = {own}\nproxy = http://p.invalid\n")
    environ = {
        **os.environ,
        "SSL_CERT_FILE": str(own),
        "PIP_CONFIG_FILE": str(tmp_path / "pip.conf"),
    }
    for name in ("REQUESTS_CA_BUNDLE", "CURL_CA_BUNDLE", "PIP_CERT"):
        environ.pop(name, None)
    with running_proxy(
        routing_for("https://index.invalid"), tmp_path / "tools", environ
    ) as changed:
        assert changed["PIP_PROXY"] == changed["HTTPS_PROXY"]
        trusted = {name: Path(changed[name]) for name in ("SSL_CERT_FILE", "PIP_CERT")}
        for path in trusted.values():
            assert path.read_text().startswith("# the company's\n")
            assert len(ssl.create_default_context(cafile=path).get_ca_certs()) == 1
        system = ssl.create_default_context(cafile=changed["REQUESTS_CA_BUNDLE"]).get_ca_certs()
        assert len(system) > 1
    assert not any(path.exists() for path in trusted.values())


def test_the_proxy_runs_if_the_home_cannot_be_written(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    directory = tmp_path / "file" / "tools"
    with running_proxy(routing_for("https://index.invalid"), directory, os.environ) as changed:
        assert ssl.create_default_context(cafile=changed["SSL_CERT_FILE"]).get_ca_certs()


def test_dpip_itself_is_outside_of_the_proxy(tmp_path: Path) -> None:
    environ = {**os.environ, "HTTPS_PROXY": "http://p.invalid"}
    code = (
        "import os, dpip.__main__ as m; m.main(['--version']);"
        "print(os.environ.get('HTTPS_PROXY'), os.environ.get('SSL_CERT_FILE'))"
    )
    with running_proxy(
        routing_for("https://index.invalid"), tmp_path / "tools", environ
    ) as changed:
        assert OUTSIDE in changed
        done = subprocess.run(
            [sys.executable, "-c", code], env=changed, capture_output=True, text=True, check=True
        )
    expected = f"http://p.invalid {environ.get('SSL_CERT_FILE')}"
    assert done.stdout.splitlines()[-1] == expected
    by_script = changed | {"SSL_CERT_FILE": "own.pem"}
    shown = subprocess.check_output([sys.executable, "-c", code], env=by_script, text=True)
    assert shown.splitlines()[-1] == "http://p.invalid own.pem"


def test_the_pip_conf_of_a_program_does_not_activate_its_environment(machine: Machine) -> None:
    venv.create(tools := machine.project / "tools", symlinks=True)
    (tools / PIP_FILE).write_text("[global]\ntimeout = 20\n")
    code = "import os; print(os.environ['VIRTUAL_ENV'], 'DPIP_CONFIGURED_PYTHON' in os.environ)"
    shown = machine.dpip("run", "--", environment_program(tools), "-c", code).stdout
    assert shown == f"{machine.environ['VIRTUAL_ENV']} False\n"


@pytest.mark.parametrize("code", [0, 1, 23])
def test_exit_codes_come_through(code: int) -> None:
    assert run([sys.executable, "-c", f"raise SystemExit({code})"], {}) == code


def test_the_exit_code_for_a_signal_is_that_of_a_shell() -> None:
    kill = "import os; os.kill(os.getpid(), 9)"
    assert run([sys.executable, "-c", kill], {}) == 137


def test_a_signal_during_the_start_reaches_the_child(monkeypatch: pytest.MonkeyPatch) -> None:
    start = subprocess.Popen

    def interrupted_start(command: list[str], **options: Any) -> subprocess.Popen[bytes]:
        child = start(command, **options)
        signal.raise_signal(signal.SIGTERM)
        return child

    monkeypatch.setattr(subprocess, "Popen", interrupted_start)
    assert run([sys.executable, "-c", "import time; time.sleep(30)"], {}) == 128 + signal.SIGTERM


def test_a_missing_program() -> None:
    with pytest.raises(CommandNotFound):
        run(["/no/such/program"], {})


@pytest.mark.parametrize(
    ("number", "code", "send"),
    [
        (signal.SIGTERM, 33, "kill"),
        (signal.SIGINT, 44, "killpg"),
        (signal.SIGINT, 44, "kill"),
        (signal.SIGUSR1, 128 + signal.SIGUSR1, "kill"),
        (signal.SIGUSR2, 128 + signal.SIGUSR2, "kill"),
    ],
    ids=["term", "interrupt for the group", "interrupt for dpip alone", "usr1", "usr2"],
)
def test_signals_reach_the_child_and_its_exit_code_is_returned(
    number: int, code: int, send: str
) -> None:
    child = (
        "import os, signal, time\n"
        "signal.signal(signal.SIGTERM, lambda *_: os._exit(33))\n"
        "signal.signal(signal.SIGINT, lambda *_: os._exit(44))\n"
        "print('here', flush=True)\n"
        "time.sleep(20)\n"
    )
    code_of_parent = (
        f"import os, sys; from dpip.base.system.children import run; "
        f"sys.exit(run([sys.executable, '-c', {child!r}], os.environ))"
    )
    process = subprocess.Popen(
        [sys.executable, "-c", code_of_parent],
        stdout=subprocess.PIPE,
        text=True,
        start_new_session=True,
    )
    assert process.stdout is not None
    with process.stdout:
        assert process.stdout.readline() == "here\n"
        getattr(os, send)(process.pid, number)
        assert process.wait(60) == code


def variables_after_setup(folder: Path, *argv: str) -> dict[str, str]:
    """Return the variables that dpip adds for a command, if the user's pip.conf names the node."""
    node = "http://127.0.0.1:4999"
    (folder / "pip").mkdir(exist_ok=True)
    (folder / "pip" / PIP_FILE).write_text(f"[global]\nindex-url = {node}/dpip/simple/\n")
    variables: dict[str, str] = {}
    command = ToolCommand(argv, folder, {"XDG_CONFIG_HOME": str(folder)})
    _add_tool_variables(variables, command, node, "https://index.invalid/simple/")
    return variables


@pytest.mark.skipif(sys.platform != "linux", reason="pip has its files elsewhere")
@pytest.mark.parametrize("tool", ["pip-compile", "pipenv"])
def test_a_tool_that_locks_keeps_the_settings_of_its_environment(tmp_path: Path, tool: str) -> None:
    (tmp_path / "app/bin").mkdir(parents=True)
    (tmp_path / "app/bin" / tool).touch(0o755)
    (link := tmp_path / tool).symlink_to(tmp_path / "app/bin" / tool)
    settings = tmp_path / "app" / PIP_FILE

    settings.write_text("[install]\nonly-binary = :all:\n")
    variables = variables_after_setup(tmp_path, str(link))
    assert (variables["PIP_CONFIG_FILE"], variables["PIP_ONLY_BINARY"]) == (os.devnull, ":all:")

    for text in ("[global]\nindex-url = https://company.invalid/simple/\n", "invalid"):
        settings.write_text(text)
        assert variables_after_setup(tmp_path, str(link)) == {}


@pytest.mark.skipif(sys.platform != "linux", reason="pip has its files elsewhere")
def test_a_program_under_pipenv_keeps_the_files_of_pip_unless_it_locks(tmp_path: Path) -> None:
    def are_files_off(*argv: str) -> bool:
        return "PIP_CONFIG_FILE" in variables_after_setup(tmp_path, "pipenv", *argv)

    assert are_files_off("run", "pip", "install", "acme"), "it would create a Pipfile"
    (tmp_path / "Pipfile").write_text("[packages]\n")
    assert not are_files_off("run", "pip", "install", "acme")
    assert are_files_off("run", "pip-compile")
    assert are_files_off("run", "sh", "-c", "pip-compile requirements.in")
    assert are_files_off("lock")
