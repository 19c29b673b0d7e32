"""Private packages on a node that trusts no address: the owner reads, other users do not."""

from __future__ import annotations

import stat
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.ipc.owner import LINK_TIME, Owner

pytestmark = pytest.mark.process

PRIVATE = wheel("acme-tool", "1.0")


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[AnyNode]:
    home = tmp_path_factory.mktemp("owner") / "home"
    with (
        FixtureIndex() as company,
        node(
            home,
            "--index-url",
            company.url,
            DPIP_PRIVATE_READERS="10.9.9.0/24",
            DPIP_PUBLIC_SERVICES="public-packages",
        ) as found,
    ):
        company.add("acme-tool", PRIVATE)
        routed = dpip("rules", "route", "set", "acme-*", company.url, DPIP_HOME=str(home))
        assert routed.returncode == 0
        until(lambda: ask(found.url, "/simple/acme-tool/").status == 404)
        yield found


def as_owner(running: AnyNode, *argv: str) -> subprocess.CompletedProcess[str]:
    return dpip(*argv, DPIP_HOME=str(running.home), DPIP_PRIVATE_READERS="10.9.9.0/24")


@pytest.mark.promise(name="other-users")
def test_the_owners_commands_read_private_packages(running: AnyNode, tmp_path: Path) -> None:
    until(lambda: as_owner(running, "resolve", "acme-tool").stdout.startswith("acme-tool==1.0"))
    done = as_owner(running, "download", "-d", str(tmp_path), "acme-tool")
    assert done.returncode == 0, done.stderr
    assert (tmp_path / PRIVATE.filename).is_file()
    pip = [sys.executable, "-m", "pip", "download", "-q", "-d", str(tmp_path / "2"), "acme-tool"]
    assert as_owner(running, "run", "--", *pip).returncode == 0


@pytest.mark.promise(name="other-users")
def test_only_the_owner_can_read_the_secret(running: AnyNode) -> None:
    as_owner(running, "node", "open", "--print")
    assert stat.S_IMODE((running.home / "owner.key").stat().st_mode) == 0o600


@pytest.mark.promise(name="credentials")
def test_other_indexes_get_no_secret(running: AnyNode) -> None:
    """Only the home's own node is asked with the token for reading."""
    token = Owner(running.home).token()
    with FixtureIndex() as other:
        other.add("demo", wheel("demo", "1.0"))
        assert as_owner(running, "resolve", "demo", "--no-cache", "-i", other.url).returncode == 0
        assert other.requests
        for seen in other.requests:
            assert "authorization" not in seen.headers
            assert token not in f"{seen.path} {seen.headers}"


@pytest.mark.promise(name="other-users")
def test_a_link_opens_the_page_once(running: AnyNode) -> None:
    link = as_owner(running, "node", "open", "--print").stdout.strip()
    path = link.removeprefix(running.url)
    opened = ask(running.url, path)
    assert (opened.status, opened.headers["location"]) == (303, "/")
    given, *flags = opened.headers["set-cookie"].split("; ")
    assert {"HttpOnly", "SameSite=Strict"} <= set(flags)
    assert ask(running.url, path).status == 403, "it works once"
    until(lambda: ask(running.url, "/simple/acme-tool/", Cookie=given).status == 200)
    assert ask(running.url, "/simple/acme-tool/", Cookie=given[:-1] + "x").status == 404
    stranger = ask(running.url, "/simple/acme-tool/", Cookie=given, Origin="http://evil.example")
    assert stranger.status == 404


@pytest.mark.promise(name="other-users")
def test_tickets_and_sessions_end(tmp_path: Path) -> None:
    now = 1000.0
    ours = Owner(tmp_path, clock=lambda: now)
    ticket = ours.ticket()
    assert ours.redeem("nonsense") is None
    assert ours.redeem(ticket + "0") is None
    assert not ours.is_session(ticket), "a ticket is no cookie"
    other = Owner(tmp_path, clock=lambda: now)
    cookie = other.redeem(ticket)
    assert cookie is not None
    assert ours.is_session(cookie)
    now += LINK_TIME + 1
    assert ours.redeem(ticket) is None
    now += 86400
    assert not ours.is_session(cookie)
