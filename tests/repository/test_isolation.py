"""No test can send a made-up package name to a real index, even through a careless child."""

from __future__ import annotations

import socket
import subprocess
import sys

import loopback_only
import pytest
from tests import programs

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
