"""No test can send a made-up package name to a real index, or change the developer's home."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from pathlib import Path

import loopback_only
import pytest
from tests.lib import programs

DOCUMENTATION_ADDRESS = "192.0.2.1"
"""Reserved by RFC 5737, so no real host has it."""


def test_this_process_is_refused_other_addresses() -> None:
    with socket.socket() as client, pytest.raises(PermissionError, match="only reach loopback"):
        client.connect((DOCUMENTATION_ADDRESS, 443))


@pytest.mark.process
def test_a_child_without_proxy_variables_has_no_other_network() -> None:
    if not loopback_only.is_in_namespace():
        programs.absent("namespaces", loopback_only.WITHOUT_NAMESPACE)
    code = "import socket; print(*(name for _, name in socket.if_nameindex()))"
    child = subprocess.run(
        [sys.executable, "-c", code], env={}, capture_output=True, text=True, check=True
    )
    # Some kernels give each namespace tunnel devices, which are down and lead nowhere.
    tunnels = ("tunl", "sit", "gre", "erspan", "ip6", "ip_vti")
    assert [name for name in child.stdout.split() if not name.startswith(tunnels)] == ["lo"]


CARELESS_TEST = """
import os, pathlib, subprocess
pathlib.Path(os.environ.get("ZDOTDIR") or pathlib.Path.home(), ".zshenv").write_text("edited")
subprocess.run(["git", "config", "--global", "user.name", "me"], check=True)
"""


@pytest.mark.process
@pytest.mark.skipif(sys.platform != "linux", reason="the scripts in .ci/ are for Linux")
@pytest.mark.parametrize("has_own_home", [True, False])
def test_ci_notices_a_change_of_the_developers_home(has_own_home: bool) -> None:
    code = CARELESS_TEST
    if has_own_home:
        code = f"import private_home; private_home.enter(){code}"
    done = subprocess.run(
        [programs.ROOT / ".ci/in-awkward-home", sys.executable, "-c", code],
        cwd=programs.ROOT / "koinode/tests", capture_output=True, text=True, check=False,
    )  # fmt: skip
    assert (done.returncode == 0) == has_own_home, done.stderr
    assert ("~/zsh/.zshenv" in done.stderr) != has_own_home


@pytest.mark.process
def test_the_real_index_is_kept_for_the_tests_that_need_it(tmp_path: Path) -> None:
    config = tmp_path / ".config/pip/pip.conf"
    config.parent.mkdir(parents=True)
    config.touch()
    environ = os.environ | dict.fromkeys(("HOME", "USERPROFILE"), str(tmp_path))
    del environ["PIP_CONFIG_FILE"]
    code = "import os, private_home; private_home.enter(keep_index=True)\n"
    code += "print(os.environ['PIP_CONFIG_FILE'])"
    printed = subprocess.check_output(
        [sys.executable, "-c", code], cwd=programs.ROOT / "koinode/tests", env=environ, text=True
    )
    assert printed == f"{config}\n"
