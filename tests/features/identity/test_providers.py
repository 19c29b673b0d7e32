"""Providers with other habits than Keycloak, as imitations."""

from __future__ import annotations

import errno
import socket
import time
import urllib.error
import urllib.request
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from unittest.mock import patch

import pytest
from tests.features.identity.company import ALICE, HOST, Company, may_read, post
from tests.features.identity.issuer import ACCESS_TOKEN, CLIENT_ID
from tests.lib.ports import free_port
from tests.lib.stand_ins import raising, returning
from tests.lib.timeouts import expiring

from dpip.features.identity.client.callback import CallbackServer
from dpip.features.identity.protocol import SignInFailed
from dpip.home import Home

pytestmark = pytest.mark.process
FOR_PEOPLE = f"--client-id={CLIENT_ID}"
EAGER = expiring(renewal=0, renewal_retry=0)
RENEWAL, MINT = "renewal of access", "/_/oidc/mint-token"


def move_to_userinfo(company: Company, *names: str) -> None:
    company.issuer.userinfo = {name: company.issuer.person.pop(name) for name in names}


def test_all_rules_of_a_client_share_its_callback_port(company: Company) -> None:
    port = free_port()
    company.trust_people()
    company.trust("first", FOR_PEOPLE, "--claim=groups=a", f"--callback-port={port}")
    company.trust("later", FOR_PEOPLE, "--claim=groups=b")
    company.run("server", "private", "trust", "remove", "first")
    assert company.run("server", "private", "trust", "list").count(f"port {port}") == 2
    with socket.create_server(("127.0.0.1", port)):
        assert f"cannot listen on port {port}" in company.refusal("laptop", "join", company.url)
    company.join()
    company.join()
    used = [each["redirect_uri"] for each in company.issuer.authorizations]
    assert used == [f"http://127.0.0.1:{port}/callback"] * 2


@pytest.mark.parametrize("prompts", [[None], [None, "consent"]])
def test_consent_is_asked_for_only_if_it_is_needed(company: Company, prompts: list[str]) -> None:
    company.trust_people()
    company.issuer.needs_consent = "consent" in prompts
    company.join()
    assert [each.get("prompt") for each in company.issuer.authorizations] == prompts
    assert may_read(company.server, company.run("laptop", "team", "token"))
    assert "/acme/userinfo" not in company.issuer.requests, "the ID token has all claims"


def test_no_consent_is_asked_for_where_it_cannot_help(company: Company) -> None:
    company.issuer.sends_refresh_tokens = False
    company.trust("others", FOR_PEOPLE, "--claim=groups=others")
    assert "no trust rule matches" in company.refusal("laptop", "join", company.url)
    company.trust_people()
    company.issuer.granted_scope = "openid offline_access"
    company.join()
    assert [each.get("prompt") for each in company.issuer.authorizations] == [None, None]


@pytest.mark.parametrize("ending", [KeyboardInterrupt(), SignInFailed("denied"), "another account"])
def test_a_failed_consent_keeps_the_sign_in(company: Company, ending: BaseException | str) -> None:
    company.trust_people()
    company.issuer.needs_consent = True
    wait_for_code = CallbackServer.wait_for_code

    def wait(callback: CallbackServer, seconds: float) -> str:
        code = wait_for_code(callback, seconds)
        if company.issuer.authorizations[-1].get("prompt"):
            if isinstance(ending, BaseException):
                raise ending
            company.issuer.person["sub"] = ending
        return code

    with patch.object(CallbackServer, "wait_for_code", wait):
        done = company.attempt("laptop", "join", company.url, "--no-setup")
    assert ALICE in done.stdout
    assert "sign in each day" in done.stderr


@pytest.mark.promise(name="sign-in")
def test_a_web_page_neither_completes_nor_ends_a_sign_in() -> None:
    def browse(earlier_state: str, state: str) -> None:
        for query in ("code=evil", "error=denied", f"code=evil&state={earlier_state}"):
            with pytest.raises(urllib.error.HTTPError, match="400") as refused:
                urllib.request.urlopen(f"{callback.url}?{query}")
            refused.value.close()
        urllib.request.urlopen(f"{callback.url}?code=own&state={state}").close()

    with ThreadPoolExecutor() as pool, CallbackServer("https://login.example", 0) as callback:
        browser = pool.submit(browse, callback.new_state(), callback.new_state())
        assert callback.wait_for_code(60) == "own"
        browser.result()


def test_claims_from_userinfo_count_at_each_renewal(company: Company) -> None:
    company.trust("staff", FOR_PEOPLE, "--claim=email=*@acme.example", "--claim=groups=developers")
    move_to_userinfo(company, "groups", "email_verified")
    assert ALICE in company.run("laptop", "join", company.url, "--no-setup")
    laptop = company.start("laptop", **EAGER)
    laptop.run_tasks(RENEWAL)
    assert "status: ok" in company.run("laptop", "status")

    company.issuer.fixed_answers["/userinfo"] = 500, {"error": f"choked on {ACCESS_TOKEN}"}
    laptop.run_tasks(RENEWAL)
    assert not Home(laptop.home).renewal_refused_mark.exists(), "an outage is no refusal"
    assert "choked on ****" in Home(company.server.home).log.read_text()

    company.issuer.fixed_answers.clear()
    del company.issuer.userinfo["groups"]
    laptop.run_tasks(RENEWAL)
    assert "sent no claim groups" in company.run("laptop", "status")


def test_userinfo_adds_rights_but_its_outage_keeps_nobody_out(company: Company) -> None:
    company.trust("all", FOR_PEOPLE, "--claim=email=*@acme.example")
    company.trust_people()
    move_to_userinfo(company, "groups")
    token = company.issuer.sign(company.issuer.person | {"aud": CLIENT_ID})
    request = {"token": token, "access_token": ACCESS_TOKEN}
    assert post(company.server, MINT, request)[1]["projects"] == ["acme-*"]
    company.issuer.is_down = True
    assert post(company.server, MINT, request)[1]["projects"] == []


@pytest.mark.promise(name="trust-rules")
def test_userinfo_must_belong_to_the_id_token(company: Company) -> None:
    company.trust_people()
    company.trust("jobs", "--claim=groups=developers")
    move_to_userinfo(company, "groups")

    def refusal(access_token: str = ACCESS_TOKEN, **claims: str) -> str:
        token = company.issuer.sign(company.issuer.person | {"aud": CLIENT_ID} | claims)
        status, body = post(company.server, MINT, {"token": token, "access_token": access_token})
        assert status in {400, 403}
        return str(body["message"])

    assert "another audience" in refusal(aud="wiki")
    assert "sent no claim groups" in refusal(aud=HOST)
    assert "not issued together" in refusal(at_hash="of-another-token")
    for name in ("client_id", "azp", "cid", "appid"):
        of_wiki = company.issuer.sign({name: "wiki"})
        for spelling in (of_wiki, f"{of_wiki}.", f'"{of_wiki}"'):
            assert "not issued together" in refusal(spelling)
    assert "invalid" in refusal(f"{ACCESS_TOKEN} "), "repeated without the space, it is not masked"
    assert refusal("a\r\nHost: evil.example")
    assert "/acme/userinfo" not in company.issuer.requests
    assert "another subject" in refusal(sub="mallory")
    company.issuer.fixed_answers["/userinfo"] = 401, ""
    # This pair is an example in OpenID Connect Core 1.0, A.3.
    said = refusal("jHkWEdUXMU1BwAsC4vtUsZwnNvTIxEl0z9K3vx5KF0Y", at_hash="77QmUPtjPfzWtF2AnpK9RQ")
    assert "refuses the access token" in said
    assert "refuses the access token" in refusal(company.issuer.sign({"azp": CLIENT_ID}))
    company.issuer.fixed_answers["/userinfo"] = 400, {"error": "in other words"}
    assert "in other words" in refusal()
    assert Home(company.server.home).log.read_text().count("cannot get userinfo") == 1


def test_an_administrator_vouches_for_a_claim(company: Company) -> None:
    rule = ("private", "trust", "add", "all", f"--issuer={company.issuer.url}", FOR_PEOPLE)
    assert "--vouch-for" in company.refusal("server", *rule, "--claim=tid=7")
    company.run("server", *rule, "--claim=tid=7", "--vouch-for=tid")
    assert "vouching for the claim tid" in company.run("server", "private", "log")
    assert "sent no claim tid" in company.refusal("laptop", "join", company.url)
    company.issuer.person["tid"] = "7"
    assert may_read(company.server, company.join())


def test_the_device_flow_ends_when_its_code_is_spent(company: Company) -> None:
    company.trust_people()
    company.issuer.fixed_answers["/token"] = 200, "not an object"
    assert "invalid answer" in company.refusal("laptop", "join", company.url, "--no-browser")
    assert company.issuer.requests.count("/acme/token") == 1


def test_a_full_disk_does_not_hide_a_refusal(company: Company) -> None:
    company.trust_people()
    company.join()
    laptop = company.start("laptop", **EAGER)
    company.issuer.is_person_disabled = True
    with patch.object(Path, "touch", raising(OSError(errno.ENOSPC, "No space left on device"))):
        laptop.run_tasks(RENEWAL)
    assert "is not active" in company.run("laptop", "status")


def test_a_key_that_was_withdrawn_during_sleep_is_refused(company: Company) -> None:
    company.trust_jobs()
    request = {"token": company.job_token(exp=int(time.time()) + 86400)}
    assert post(company.server, MINT, request)[0] == 200
    company.issuer.replace_key()
    with patch("time.time", returning(time.time() + 3600)):
        assert "unknown key" in post(company.server, MINT, request)[1]["message"]
