from __future__ import annotations

import plistlib
import shutil
import subprocess
from pathlib import Path

import pytest
from tests.lib import programs
from tests.lib.nodes import node_process

from dpip.base.system import services
from dpip.client.command.uv_caches import caches_of_user, remember_caches
from dpip.client.setup import service

COMMAND = ["/opt/my python/bin/python", "-m", "dpip", "--home", "/data/a/100%/$x"]


@pytest.fixture
def manager(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """A systemctl that only logs its arguments; returns the log."""
    program = tmp_path / "systemctl"
    program.write_text(f'#!/bin/sh\necho "$@" >> {tmp_path}/log\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", f"{tmp_path}:/bin")
    monkeypatch.setenv("XDG_CONFIG_HOME", str(tmp_path / "config"))
    monkeypatch.setattr(services, "is_root", lambda: False)
    return tmp_path / "log"


@pytest.mark.process
def test_a_service_is_installed_and_removed(manager: Path, tmp_path: Path) -> None:
    environ = {"HTTPS_PROXY": "http://proxy.example:3128", "DPIP_PORT": "0", "SECRET": "x"}
    path = service.install(tmp_path / "home", environ)
    text = path.read_text()
    assert path.is_relative_to(tmp_path / "config" / "systemd" / "user")
    assert path.stat().st_mode & 0o077 == 0
    assert f'"{tmp_path}/home"' in text
    assert 'Environment="HTTPS_PROXY=http://proxy.example:3128"' in text
    assert "SECRET" not in text
    assert "DPIP_PORT" not in text
    assert manager.read_text().splitlines()[-1] == f"--user enable --now {path.name}"
    assert service.uninstall(tmp_path / "home") == path
    assert manager.read_text().splitlines()[-1] == f"--user disable --now {path.name}"
    assert not path.exists()
    assert service.uninstall(tmp_path / "home") is None


@pytest.mark.process
def test_a_node_that_was_started_by_hand_is_not_taken_for_the_service(
    manager: Path, tmp_path: Path
) -> None:
    home = tmp_path / "home"
    path = service.install(home, {})
    manager.unlink()
    # The user has disabled the service, whose file is still there.
    with node_process(home):
        service.install(home, {})
    assert manager.read_text().splitlines()[-1] == f"--user enable --now {path.name}"


@pytest.mark.process
def test_a_service_may_sweep_the_caches_of_uv_after_setup(manager: Path, tmp_path: Path) -> None:
    home = tmp_path / "home"
    environ = {"XDG_CACHE_HOME": str(tmp_path / "caches"), "UV_CACHE_DIR": str(tmp_path / "big")}
    assert 'ReadWritePaths="-' not in service.install(home, environ).read_text()
    remember_caches(home, [*caches_of_user(environ), tmp_path / "of-a-project"])
    lines = service.install(home, environ).read_text().splitlines()
    assert [line for line in lines if line.startswith('ReadWritePaths="-')] == [
        f'ReadWritePaths="-{tmp_path / name}"' for name in ("big", "caches")
    ]


@pytest.mark.process
def test_a_service_has_the_index_of_the_shell(
    manager: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "pip.conf").touch()
    same = {"PIP_INDEX_URL": "https://me:pw@repo.example/", "VIRTUAL_ENV": str(tmp_path)}
    paths = {"PIP_CONFIG_FILE": "company.conf", "PIP_CLIENT_CERT": "me.pem", "NETRC": "netrc"}
    text = service.install(tmp_path / "home", same | paths).read_text()
    for name, value in (same | {name: tmp_path / path for name, path in paths.items()}).items():
        assert f'Environment="{name}={value}"' in text


@pytest.mark.process
@pytest.mark.parametrize(("root", "exposure"), [(True, 35), (False, 65)])
def test_systemd_reads_the_file_and_rates_its_sandbox(
    root: bool, exposure: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    programs.require("systemd-analyze")
    monkeypatch.setattr(services, "is_root", lambda: root)
    unit = tmp_path / "dpip-test.service"
    command = [shutil.which("true") or "/bin/true", *COMMAND[1:]]
    unit.write_text(services.describe(unit, command, {"A": 'b "c" \\ %d'}, tmp_path))
    done = subprocess.run(
        ["systemd-analyze", "verify", "--man=no", str(unit)],
        capture_output=True,
        text=True,
        check=False,
    )
    assert "dpip-test" not in done.stderr
    assert done.returncode == 0
    assert f'ReadWritePaths="{tmp_path}"' in unit.read_text()
    # Of 100; a service without a sandbox has 96. A user's is rated as if root ran it.
    rate = ["systemd-analyze", "security", "--offline=yes", f"--threshold={exposure}", str(unit)]
    subprocess.run(rate, check=True)


def test_arguments_are_quoted_for_systemd() -> None:
    text = services.describe(Path("dpip.service"), COMMAND, {}, Path.cwd())
    assert 'ExecStart="/opt/my python/bin/python" "-m" "dpip" "--home" "/data/a/100%%/$$x"' in text


def test_the_file_for_launchd() -> None:
    text = services.describe(Path("dpip.plist"), COMMAND, {"A": "b"}, Path.cwd())
    found = plistlib.loads(text.encode())
    assert found["ProgramArguments"] == COMMAND
    assert found["EnvironmentVariables"] == {"A": "b"}


@pytest.mark.parametrize(
    ("macos", "asks"), [("", False), ("14.7", False), ("15.0", True), ("26", True)]
)
def test_the_permission_for_the_local_network_is_named(macos: str, asks: bool) -> None:
    assert ("Local Network" in services.network_advice(macos)) == asks


@pytest.mark.process
def test_without_a_service_manager(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setenv("PATH", str(tmp_path))
    with pytest.raises(service.NoServiceManager):
        service.install(tmp_path / "home", {})


@pytest.mark.parametrize("suffix", [".service", ".plist", ".pyw"])
def test_the_variables_of_a_service_are_read_back(suffix: str, tmp_path: Path) -> None:
    path, variables = tmp_path / f"dpip{suffix}", {"NETRC": 'C:\\new "100%"\n', "NO_PROXY": ""}
    path.write_text(services.describe(path, ["python"], variables, tmp_path))
    assert services.variables_in(path) == variables
