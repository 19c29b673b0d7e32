"""The owner's secrets, the links that open the web page, and the sessions that they start."""

from __future__ import annotations

import asyncio
import os
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.lib.systems import not_on_windows
from tests.node.access.asking import request, with_token

from dpip.base.handlers.requests import PUBLIC_URL
from dpip.features.servers.team_sessions import owner_of
from dpip.home import Home
from dpip.ipc.owner import Owner
from dpip.ipc.process import this_process
from dpip.node.access import sessions
from dpip.store.state.state import State


def test_each_secret_of_the_owner_has_its_own_rights(tmp_path: Path) -> None:
    owner = Owner(tmp_path)
    admin = owner.admin_token(*this_process())
    of_earlier_node = owner.admin_token(os.getpid(), "earlier")
    for secret in (owner.token(), owner.reader_token(), admin, of_earlier_node, ""):
        assert owner.may_read(secret) == (secret in {owner.token(), owner.reader_token()})
        assert sessions.is_owner(owner, request(with_token(secret))) == (secret == owner.token())
        assert sessions.is_admin(owner, request({"authorization": f"Bearer {secret}"})) == (
            secret == admin
        )


@not_on_windows("files have no modes there")
def test_a_key_that_is_cut_off_is_replaced_by_a_private_one(tmp_path: Path) -> None:
    key = Home(tmp_path).owner_key
    key.write_bytes(b"")
    assert Owner(tmp_path).token() == Owner(tmp_path).token()
    assert (key.stat().st_size, key.stat().st_mode & 0o777) == (32, 0o600)


def test_a_link_works_once_for_a_minute_and_its_session_for_twelve_hours(tmp_path: Path) -> None:
    now = 1000
    owner = Owner(tmp_path, lambda: now)
    used, other, late = owner.ticket(), owner.ticket(), owner.ticket()
    cookie = owner.redeem(used)
    assert cookie
    assert not owner.is_session(late)
    assert owner.redeem(cookie) is None
    now += 59
    assert owner.redeem(other)
    assert owner.redeem(used) is None
    assert Owner(tmp_path, lambda: now).redeem(used) is None, "also after a restart"
    now += 1
    assert owner.redeem(late) is None
    assert owner.is_session(cookie)
    now = 1000 + 12 * 3600
    assert not owner.is_session(cookie)


def test_a_link_works_once_on_all_servers_of_a_team(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with closing(State(tmp_path)) as state:
        state.is_in_postgres = True
        monkeypatch.setattr(state, "transaction_for_notes", state.local_transaction)
        first, second = owner_of(tmp_path, state), owner_of(tmp_path, state)
        ticket = first.ticket()
        assert first.redeem(ticket)
        assert second.redeem(ticket) is None
        assert second.redeem(f"9{ticket}") is None, "a forged link is new, but not valid"


def test_a_members_session_cannot_become_anybody_elses(tmp_path: Path) -> None:
    owner = Owner(tmp_path)
    cookie = f"dpip-4747={owner.redeem(owner.ticket('alice'))}"
    for text, member in (
        (cookie, "alice"),
        (cookie.replace(".alice", ""), None),
        (cookie.replace("alice", "bob"), None),
        (f"other-{cookie}", None),
    ):
        assert sessions.member_of_session(owner, request({"cookie": text})) == member
        assert not sessions.is_owner(owner, request({"cookie": text}))


@pytest.mark.parametrize(
    ("member", "is_other_user", "status"), [("", False, 303), ("", True, 403), ("alice", True, 303)]
)
def test_another_user_of_the_machine_cannot_use_the_owners_link(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, member: str, is_other_user: bool, status: int
) -> None:
    monkeypatch.setattr(sessions, "is_other_user", lambda *_: is_other_user)
    owner = Owner(tmp_path)
    asked = request(query_string=owner.ticket(member).encode())
    assert asyncio.run(sessions.open_page(owner, asked)).status_code == status


@pytest.mark.parametrize("is_other_user", [False, True])
def test_nor_the_owners_cookie(tmp_path, monkeypatch, is_other_user):
    owner = Owner(tmp_path)
    opened = asyncio.run(sessions.open_page(owner, request(query_string=owner.ticket().encode())))
    asked = request({"cookie": opened.headers["set-cookie"].partition(";")[0]})
    monkeypatch.setattr(sessions, "is_other_user", lambda *_: is_other_user)
    asyncio.run(sessions.drop_session_of_other_user(owner, asked))
    assert sessions.is_owner(owner, asked) != is_other_user


def test_a_client_without_an_address_cannot_use_the_owners_link(tmp_path: Path) -> None:
    owner = Owner(tmp_path)
    asked = request(query_string=owner.ticket().encode(), client=None)
    assert asyncio.run(sessions.open_page(owner, asked)).status_code == 403


@pytest.mark.parametrize("scope", [{}, {"scheme": "https"}, {PUBLIC_URL: "https://public.example"}])
def test_the_cookie_is_kept_from_scripts_other_sites_and_plain_http(
    tmp_path: Path, scope: dict[str, Any]
) -> None:
    owner = Owner(tmp_path)
    asked = request(query_string=owner.ticket("alice").encode(), **scope)
    cookie = asyncio.run(sessions.open_page(owner, asked)).headers["set-cookie"]
    assert "; HttpOnly; SameSite=Strict" in cookie
    assert cookie.endswith("; Secure") == bool(scope)


@pytest.mark.promise(name="availability")
def test_a_flood_of_cookies_costs_few_signatures(tmp_path: Path) -> None:
    checked: list[str] = []

    class CountingOwner(Owner):
        def is_session(self, cookie: str) -> bool:
            checked.append(cookie)
            return super().is_session(cookie)

    owner = CountingOwner(tmp_path)
    assert not sessions.has_owner_session(owner, request({"cookie": "dpip-4747=.;" * 2500}))
    assert len(checked) == sessions.MAX_SESSIONS
    # Other sites of the company may set many cookies, and an old session may be left over.
    cookies = "other=1; " * 100 + f"dpip-4747=old; dpip-4747={owner.redeem(owner.ticket())}; a=b"
    assert sessions.has_owner_session(owner, request({"cookie": cookies}))
