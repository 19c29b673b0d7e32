"""`--serve` uses the address, the port and the HTTPS of the owner, or stops before any change."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.lib.machine import Machine
from tests.lib.nodes import dpip, node
from tests.lib.ports import free_port
from tests.node.http.serving import self_signed

from dpip import settings
from dpip.features.published.commands.serving import plan_serving
from dpip.home import Home

TLS = 'tls_files = ["/chain.pem"]\nhost = "0.0.0.0"\n'
HTTPS = f'{TLS}public_url = "https://a.example:4748"\n'
PROXIED = 'public_url = "https://a.example/python"\n'
COMMANDS = [
    ("index", "publish"),
    ("index", "use", "bafkqaaa@http://127.0.0.1:9"),
    ("snapshot", "create"),
    ("snapshot", "use", "absent.car"),
]


@pytest.fixture(autouse=True)
def _only_the_file_has_settings(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("DPIP_PORT", raising=False)


@pytest.mark.parametrize(
    ("text", "address", "url", "changed"),
    [
        ("", "a.example", "http://a.example:4747", {"public_url", "host"}),
        ("", "a.example:81", "http://a.example:81", {"public_url", "host", "port"}),
        ("port = 81", "a.example", "http://a.example:81", {"public_url", "host"}),
        (TLS, "a.example", "https://a.example:4748", {"public_url"}),
        (HTTPS, "A.example", "https://a.example:4748", set()),
        (HTTPS, "a.example:4748", "https://a.example:4748", set()),
        (PROXIED, "a.example", "https://a.example/python", set()),
    ],
)
def test_only_what_is_open_is_filled_in(
    tmp_path: Path, text: str, address: str, url: str, changed: set[str]
) -> None:
    Home(tmp_path).config.write_text(text)
    config = settings.saved(tmp_path)
    plan = plan_serving(config, address)
    assert plan.url == url
    assert {
        name for name, new in plan.changes.items() if new != str(getattr(config, name))
    } == changed


@pytest.mark.parametrize("command", COMMANDS, ids=" ".join)
@pytest.mark.parametrize(
    ("text", "address", "reason"),
    [
        (HTTPS, "b.example", "https://a.example:4748"),
        (HTTPS, "a.example:4747", "https://a.example:4748"),
        (TLS, "a.example:4747", "tls_port"),
        (PROXIED, "a.example:4747", "https://a.example/python"),
        ("port = 81", "a.example:82", "http://a.example:81"),
        ('host = "0.0.0.0"', "a.example:82", "http://a.example:4747"),
        ('host = "127.0.0.1"', "a.example", "host is 127.0.0.1"),
        ('trusted_proxies = ["127.0.0.1"]', "a.example", "reverse proxy"),
    ],
)
def test_another_address_stops_the_command_before_any_change(
    tmp_path: Path, command: tuple[str, ...], text: str, address: str, reason: str
) -> None:
    Home(tmp_path).config.write_text(text)
    done = dpip(*command, "--serve", address, DPIP_HOME=str(tmp_path))
    assert (done.returncode, reason in done.stderr) == (2, True), done.stderr
    assert {path.name: path.read_text() for path in tmp_path.iterdir()} == {"config.toml": text}


@pytest.mark.process
def test_the_address_in_the_variables_of_a_service_counts(tmp_path: Path) -> None:
    with node(tmp_path, DPIP_PUBLIC_URL="https://a.example"):
        argv = ("index", "publish", "--serve", "a.example")
        done = dpip(*argv, DPIP_HOME=str(tmp_path), DPIP_PUBLIC_URL="")
    assert (done.returncode, "another public_url" in done.stderr) == (2, True), done.stderr


@pytest.mark.process
def test_followers_of_a_server_with_https_get_that_address(
    machine: Machine, tmp_path: Path
) -> None:
    machine.environ.pop("DPIP_PORT", None)
    tls_port = free_port()
    url = f"https://localhost:{tls_port}"
    values = {"port": free_port(), "tls_port": tls_port, "public_url": url}
    values |= {"tls_files": ",".join(self_signed(tmp_path)), "https_only": "on"}
    for name, value in values.items():
        machine.dpip("config", "set", name, str(value))
    before = machine.json("config", "list")
    assert f"@{url}\n" in machine.dpip("index", "publish", "--serve", "localhost").stderr
    assert machine.json("config", "list") == before | {"public_services": ["ipfs-gateway"]}
