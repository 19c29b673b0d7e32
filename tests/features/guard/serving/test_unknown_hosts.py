"""Rules hold for indexes and proxies that only a script or a tool's own file names."""

from __future__ import annotations

import hashlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from tests.features.guard.records import command
from tests.lib.network import COMPANY, PUBLIC, STORE, Certificates, Network, Response
from tests.lib.network_index import Index
from tests.lib.nodes import dpip, node
from tests.lib.programs import require
from tests.lib.wheels import Member, Wheel

pytestmark = pytest.mark.process
OURS, THEIRS = Wheel("lamp", "1.0", "company"), Wheel("lamp", "99.0", "stranger")
DESKS = [Wheel("desk", version, "stranger") for version in ("1.0", "2.0")]
STORE_FILE = f"https://{STORE}/packages/desk-3.0-py3-none-any.whl"


@pytest.fixture(scope="module")
def world(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[Network, dict[str, str]]]:
    folder = tmp_path_factory.mktemp("hosts")
    with Network(Certificates(folder)).running() as network:
        network.hosts |= {PUBLIC: Index([]), COMPANY: Index([OURS]), STORE: Index([THEIRS, *DESKS])}
        proxies = ("HTTPS_PROXY", "https_proxy", "HTTP_PROXY", "http_proxy")
        variables: dict[str, Any] = dict.fromkeys(proxies, f"http://{network.address}")
        bundles = ("SSL_CERT_FILE", "REQUESTS_CA_BUNDLE", "PIP_CERT")
        variables |= dict.fromkeys(bundles, str(network.certificates.bundle))
        variables |= {"DPIP_HOME": str(folder / "home"), "PIP_CONFIG_FILE": os.devnull}
        variables |= {"PIP_INDEX_URL": f"https://{PUBLIC}/simple/", "UV_PYTHON": sys.executable}
        with node(folder / "home", **variables) as running:
            command(running.home, "rules", "route", "set", "lamp", f"https://{COMPANY}/simple/")
            command(running.home, "block", "desk==2.0", "--why", "steals")
            yield network, variables


@pytest.fixture
def network(
    world: tuple[Network, dict[str, str]], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> Network:
    network, variables = world
    monkeypatch.chdir(tmp_path)
    for name, value in (variables | {"UV_CACHE_DIR": str(tmp_path / "uv-cache")}).items():
        monkeypatch.setenv(name, value)
    network.requests.clear()
    network.contexts.clear()
    return network


def script(text: str) -> subprocess.CompletedProcess[str]:
    Path("script").write_text(text)
    return dpip("run", "--", "sh", "script")


@pytest.mark.promise(name="private-names")
@pytest.mark.full_except("uv-https")
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells whose connection it is")
@pytest.mark.parametrize(("tool", "scheme"), [("pip", "https"), ("uv", "https"), ("uv", "http")])
def test_rules_hold_for_an_index_that_only_a_script_names(
    network: Network, tool: str, scheme: str
) -> None:
    program = f"{require('uv')} pip" if tool == "uv" else f"{sys.executable} -m pip"
    done = script(
        f"{program} install --no-deps --target here -i {scheme}://{STORE}/simple/ lamp desk"
    )
    assert done.returncode == 0, done.stderr
    installed = {path.stem for path in Path("here").glob("*.dist-info")}
    assert installed == {"lamp-1.0", "desk-1.0"}
    assert not [
        each for each, _ in network.requests if STORE in each.origin and "lamp" in each.path
    ]
    assert "dpip: routed to another source than the tool's index: lamp;" in done.stderr
    assert "dpip: hidden from the resolver: desk 2.0 (blocked)" in done.stderr


@pytest.mark.promise(name="no-bypass")
@pytest.mark.skipif(sys.platform != "linux", reason="only Linux tells whose connection it is")
def test_offline_mode_holds_for_an_index_that_only_a_script_names(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    # This home has no rules, which would make the node answer for all hosts anyway.
    home = tmp_path / "offline-home"
    monkeypatch.setenv("DPIP_HOME", str(home))
    with node(home, "--offline"):
        done = script(f"{require('uv')} pip install --target here -i https://{STORE}/simple/ desk")
    assert done.returncode != 0
    assert "offline" in done.stderr
    assert not network.requests


def test_offline_mode_holds_for_a_client_whose_process_cannot_be_found(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    home = tmp_path / "offline-home"
    monkeypatch.setenv("DPIP_HOME", str(home))
    # Without the proxy in its variables, dpip does not find the process, as is usual on a Mac.
    pip = f'env -i {sys.executable} -m pip --proxy "$https_proxy" --cert "$SSL_CERT_FILE"'
    with node(home, "--offline"):
        done = script(f"{pip} download --no-cache-dir -i https://{STORE}/simple/ desk")
    assert done.returncode != 0
    assert not network.requests


def test_a_command_names_the_block_that_has_broken_off_a_large_file(network: Network) -> None:
    large = Wheel(
        "chair", "1.0", "stranger", more_members=(Member("chair.bin", os.urandom(2**21)),)
    )
    network.hosts[COMPANY] = lambda _: Response(200, large.content)
    blocked = f"sha256:{hashlib.sha256(large.content).hexdigest()}"
    try:
        assert dpip("block", blocked, "--why", "mines coins").returncode == 0
        url = f"https://{COMPANY}/{large.filename}"
        done = script(f"UV_HTTP_RETRIES=0 {require('uv')} pip install --target here {url}")
    finally:
        network.hosts[COMPANY] = Index([OURS])
        assert dpip("block", "--undo", blocked, "--why", "a test").returncode == 0
    assert (done.returncode != 0, "mines coins" in done.stderr) == (True, True), done.stderr


def test_an_option_of_dpip_as_a_value_does_not_hide_the_command(network: Network) -> None:
    url = f"https://{STORE}/packages/{DESKS[1].filename}"
    blocked = dpip("--log", "--use-pip", "cache", "download", url)
    assert (blocked.returncode, "steals" in blocked.stderr) == (1, True), blocked.stderr


def test_a_command_is_locked_only_by_an_option_of_uv(network: Network, tmp_path: Path) -> None:
    program = f"pip download --no-deps -i https://{COMPANY}/simple/ lamp"
    command = "run", "--", str(require("uv")), "run", "--no-project", "sh", "-c"
    assert dpip(*command, f"{sys.executable} -m {program}").returncode == 0
    network.is_down = True
    try:
        done = dpip(*command, f"{sys.executable} -m {program}", "--locked")
    finally:
        network.is_down = False
    assert "newer releases may exist" in done.stderr


@pytest.mark.promise(name="private-names")
def test_rules_hold_for_the_pip_of_dpip_on_a_host_that_dpip_has_not_found(network: Network) -> None:
    blocked = dpip("download", f"https://{STORE}/packages/{DESKS[1].filename}")
    assert (blocked.returncode, "steals" in blocked.stderr) == (1, True), blocked.stderr
    # dpip reads no requirements file from a URL beforehand.
    text = f"--extra-index-url https://{STORE}/simple/\nlamp\n"
    network.hosts[PUBLIC] = Index([], replaced={"r.txt": Response(200, text.encode())})
    done = dpip("download", "--no-deps", "-r", f"https://{PUBLIC}/r.txt")
    assert [path.name for path in Path().glob("*.whl")] == [OURS.filename], done.stderr


@pytest.mark.full_except("start1")
@pytest.mark.parametrize(
    "start",
    [("-m", "pip.__main__"), ("-uc", "from pip._internal.cli.main import main; exit(main())")],
)
@pytest.mark.usefixtures("network")
def test_rules_hold_for_a_pip_that_is_started_in_another_way(start: tuple[str, str]) -> None:
    url = f"https://{STORE}/packages/{DESKS[1].filename}"
    done = dpip("run", "--", sys.executable, *start, "download", url)
    assert (done.returncode, "steals" in done.stderr) == (1, True), done.stderr


@pytest.mark.promise(name="https-proxy")
def test_other_programs_see_the_certificate_of_the_host_itself(network: Network) -> None:
    code = (
        "import ssl, urllib.request as client;"
        f"context = ssl.create_default_context(cafile={str(network.certificates.bundle)!r});"
        f"client.urlopen('https://{STORE}/simple/desk/', context=context)"
    )
    done = dpip("run", "--", sys.executable, "-c", code)
    assert done.returncode == 0, done.stderr
    assert f"your rules do not apply to {STORE}" in done.stderr


FETCH = """
import ssl, sys, urllib.request as client
context = ssl.create_default_context(cafile=sys.argv[1])
request = client.Request(sys.argv[2], None, {"Accept": "text/html"})
print(client.urlopen(request, context=context).read())
"""


@pytest.mark.promise(name="https-proxy")
@pytest.mark.parametrize("has_rules", [True, False])
def test_other_programs_get_the_own_answer_of_a_host_with_an_index(
    network: Network, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_rules: bool
) -> None:
    """curl says who it is when it connects, Python does not. Both have their own certificates."""
    Path("fetch.py").write_text(FETCH)
    bundle, urls = (
        network.certificates.bundle,
        [f"{s}://{STORE}/simple/" for s in ("https", "http")],
    )
    monkeypatch.setenv("PIP_EXTRA_INDEX_URL", " ".join(urls))
    if not has_rules:
        monkeypatch.setenv("DPIP_HOME", str(tmp_path / "dpip-home"))
        monkeypatch.setenv("DPIP_PORT", "0")
    programs = f"{require('curl')} -fsS -H Accept:text/html --cacert", f"{sys.executable} fetch.py"
    done = script(" && ".join(f"{each} {bundle} {url}desk/" for each in programs for url in urls))
    assert done.returncode == 0, done.stderr
    assert done.stdout.count(f"{DESKS[1].filename}#") == 4
    assert f"dpip: not cached: responses from {STORE}" in done.stderr
    assert (f"your rules do not apply to {STORE}" in done.stderr) == has_rules


@pytest.mark.promise(name="no-bypass")
def test_a_host_that_cannot_be_guarded_is_refused(network: Network) -> None:
    """Only the script says that the host needs no valid certificate."""
    network.contexts[STORE] = network.certificates.untrusted
    options = f"--target here --allow-insecure-host {STORE} -i https://{STORE}/simple/"
    done = script(f"UV_HTTP_RETRIES=0 {require('uv')} pip install {options} {STORE_FILE}")
    assert done.returncode != 0
    assert f"dpip: refused: {STORE}, because your rules" in done.stderr
    assert not list(Path().glob("here/*.dist-info"))


@pytest.mark.promise(name="no-bypass")
@pytest.mark.parametrize(
    ("option", "variables", "message"),
    [
        ("--no-proxy-env", {}, "--no-proxy-env bypasses the node"),
        ("--quiet", {"PIP_NO_PROXY_ENV": "1"}, "PIP_NO_PROXY_ENV bypasses the node"),
        ("--direct", {}, "dpip does not know pip's option --direct"),
    ],
)
@pytest.mark.usefixtures("network")
def test_with_rules_pip_gets_only_options_that_are_known_to_be_safe(
    option: str, variables: dict[str, str], message: str
) -> None:
    done = dpip("download", "desk==2.0", "--retries=0", option, **variables)
    assert (done.returncode, message in done.stderr) == (2, True), done.stderr


@pytest.mark.usefixtures("network")
def test_with_rules_a_tool_does_not_run_with_settings_that_dpip_cannot_parse() -> None:
    Path("pyproject.toml").write_text("new := syntax\n")
    done = dpip("run", "--", str(require("uv")), "pip", "list")
    assert done.returncode == 2
    assert "dpip cannot tell whether the command would bypass your rules" in done.stderr


@pytest.mark.promise(name="no-bypass")
def test_a_proxy_in_the_file_of_a_tool_is_refused_or_reported(
    network: Network, tmp_path: Path
) -> None:
    """For this check, a followed index counts as a rule only with `--only`."""
    Path("uv.toml").write_text(f"https-proxy = 'http://{network.address}'\n")
    install = ["run", "--", str(require("uv")), "pip", "install", "--target=here", "--no-deps"]
    install += ["-i", f"https://{STORE}/simple/", "lamp"]
    reason = f"uv bypasses the node, because {tmp_path / 'uv.toml'} sets a proxy"
    refused = dpip(*install)
    assert (refused.returncode, reason in refused.stderr) == (2, True)
    # The node is shared, and may still be working for an earlier test.
    assert not [
        each for each, _ in network.requests if STORE in each.origin and "lamp" in each.path
    ]
    done = dpip(*install, DPIP_HOME=str(tmp_path / "dpip-home"), DPIP_PORT="0")
    assert done.returncode == 0, done.stderr
    assert f"dpip: not cached: {reason}" in done.stderr
