"""The exchange of an ID token, as a server sees it."""

from __future__ import annotations

import time
from pathlib import Path

import jwt
import pytest
from tests.features.identity.company import HOST, TOOL, Company, may_read, post
from tests.features.identity.issuer import CLIENT_ID, JOB, Issuer
from tests.lib.timeouts import expiring
from tests.lib.uploading import upload
from tests.lib.wheels import wheel
from tests.servers.teams import get

pytestmark = pytest.mark.process
MINT, JOIN, BURN = "/_/oidc/mint-token", "/_/oidc/join", "/_/oidc/burn-token"


def count_tokens(company: Company) -> int:
    return len(company.server.node.stored.state.read("SELECT 1 FROM identity_tokens"))


def test_a_node_without_a_rule_has_no_exchange(company: Company) -> None:
    assert get(company.server, "/_/oidc/audience")[0] == 404
    assert post(company.server, MINT, {"token": company.job_token()})[0] == 404
    assert "offers no sign-in" in company.refusal("laptop", "join", company.url)
    assert company.issuer.requests == []


def test_maturin_gets_its_token_at_the_path_for_github(company: Company) -> None:
    company.trust("release", "--claim=repository=acme/tool")
    path = "/_/oidc/github/mint-token"
    assert post(company.server, path, {"token": company.job_token(repository="evil/x")})[0] == 403
    assert post(company.server, path, {"token": company.job_token()})[0] == 200
    assert count_tokens(company) == 1


@pytest.mark.promise(name="trust-rules")
def test_a_bad_id_token_gets_a_reason_and_no_token(company: Company) -> None:
    company.trust("release", "--claim=repository=acme/tool")
    company.trust("staff", "--client-id", CLIENT_ID, "--claim=email=*@acme.example")
    issuer, job = company.issuer, company.job_token
    claims = issuer.claims(JOB | {"aud": HOST})
    stranger = company.enter_context(Issuer())
    secret = jwt.Key.load("k" * 32, "HS256")
    reasons = {
        stranger.sign(JOB | {"aud": HOST}): "no trust rule names the issuer",
        stranger.sign(claims, kid=issuer.key_id): "Signature verification failed",
        stranger.sign(claims, jku=f"{stranger.url}/keys", x5u=stranger.url): "unknown key",
        job(aud="pypi"): "another audience",
        job(aud="127.0.0.1"): "another audience",  # although that is the request's Host
        job(repository="evil/tool"): "the claim repository is evil/tool",
        job(repository=None): "sent no claim repository",
        job(exp=int(time.time()) - 1): "expired",
        job(nbf=int(time.time()) + 3600): "not yet valid",
        job(exp=None): 'missing the "exp" claim',
        job(exp=float("inf")): "invalid",
        job(aud=None): 'missing the "aud" claim',
        job(sub=None): 'missing the "sub" claim',
        job(sub="a\ud800"): "invalid",
        job(sub="a" * 9000): "too long",
        jwt.encode(claims, "", "none"): "its algorithm is none",
        jwt.encode(claims, secret, "HS256", {"kid": issuer.key_id}): "its algorithm is HS256",
        issuer.sign(issuer.person | {"aud": CLIENT_ID, "email_verified": False}): "not verified",
        "nonsense": "invalid",
    }
    for token, reason in reasons.items():
        for path in (MINT, JOIN):
            status, body = post(company.server, path, {"token": token})
            assert (status, "token" in body) == (403, False), reason
            assert reason in body["errors"][0]["description"]
    assert count_tokens(company) == 0
    assert stranger.requests == []


def test_a_job_has_the_rights_of_its_rules_until_they_are_removed(company: Company) -> None:
    company.trust_jobs()
    server, secret = company.server, company.mint()
    status, text = upload(server, company.mint(environment=None), TOOL)
    assert (status, "all claims of a rule with --project" in text) == (403, True)
    assert upload(server, secret, wheel("acme-other", "1.0"))[0] == 403
    assert upload(server, secret, TOOL)[0] == 200
    company.run("server", "private", "trust", "remove", "release")
    assert upload(server, secret, TOOL)[0] == 403
    assert may_read(server, secret)
    company.run("server", "private", "trust", "remove", "ci")
    company.trust_jobs()
    assert not may_read(server, secret)


def test_jobs_leave_nothing_behind(company: Company) -> None:
    company.trust_jobs()
    state = company.server.node.stored.state

    def lasting_rows() -> object:
        company.join("job", **company.on_ci("github"))
        return [state.read(f"SELECT * FROM {name}") for name in ("own_rules", "owner_log", "notes")]

    before = lasting_rows()
    burnt, expired = company.mint(), company.mint()
    assert post(company.server, BURN, {"token": burnt})[0] == 202
    assert not may_read(company.server, burnt)
    company.let_tokens_expire()
    assert not may_read(company.server, expired)
    company.server.run_tasks("short-lived tokens")
    assert count_tokens(company) == 0
    assert lasting_rows() == before


def test_a_runner_whose_token_has_expired_shows_a_problem(company: Company) -> None:
    """A job has no sign-in to renew, so no failed renewal reports it."""
    company.trust_jobs()
    company.join("job", **company.on_ci("github"))
    company.start("job")
    assert "status: ok" in company.run("job", "status")
    company.let_tokens_expire()
    company.server.run_tasks("short-lived tokens")
    assert "The team server refuses this machine" in company.attempt("job", "status").stdout
    assert "refused a member from 127.0.0.1" in (company.server.home / "node.log").read_text()


@pytest.mark.promise(name="sign-in")
def test_only_its_person_renews_a_token(company: Company) -> None:
    company.trust_jobs()
    company.trust_people()
    secret, alice = company.join(), company.issuer.person | {"aud": CLIENT_ID}
    post(company.server, BURN, {"token": secret})
    attempts = [
        (JOIN, company.issuer.sign(alice | {"sub": "u-2"}), 403),
        (JOIN, company.job_token(), 403),
        (MINT, company.issuer.sign(alice), 403),
        (JOIN, company.issuer.sign(alice), 200),
    ]
    for path, token, status in attempts:
        assert post(company.server, path, {"token": token, "renew": secret})[0] == status


@pytest.mark.promise(name="trust-rules")
def test_made_up_keys_do_not_flood_the_issuer(tmp_path: Path) -> None:
    with Company(tmp_path, **expiring(issuer_retry=3600)) as company:
        company.trust_jobs()
        for key_id in "abc":
            token = company.issuer.sign(JOB | {"aud": HOST}, kid=key_id)
            assert post(company.server, MINT, {"token": token})[0] == 403
        assert company.issuer.requests.count("/acme/keys") == 1


def test_a_new_key_is_fetched_and_an_outage_is_a_known_problem(company: Company) -> None:
    company.trust_jobs()
    company.mint()
    company.issuer.is_down = True
    company.mint()
    company.issuer.replace_key()
    assert post(company.server, MINT, {"token": company.job_token()})[0] == 503
    company.server.run_tasks("keys of issuers")
    assert "identity provider" in company.run("server", "status")
    company.issuer.is_down = False
    company.server.run_tasks("keys of issuers")
    assert "status: ok" in company.run("server", "status")
    company.mint()


def test_no_redirect_is_followed_for_keys(company: Company) -> None:
    company.trust_jobs()
    issuer, stranger = company.issuer, company.enter_context(Issuer())
    issuer.metadata["jwks_uri"] = f"{issuer.url}/authorize?state=1&redirect_uri={stranger.url}/keys"
    status, body = post(company.server, MINT, {"token": company.job_token()})
    assert (status, "status 302" in body["message"], stranger.requests) == (503, True, [])


def test_one_identity_cannot_fill_the_database(
    company: Company, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dpip.features.identity.server.tokens.MAX_TOKENS", 1)
    company.trust_jobs()
    company.mint()
    assert post(company.server, MINT, {"token": company.job_token()})[0] == 403
    company.mint(sub="another")


def test_the_last_keys_are_used_while_the_issuer_hangs(tmp_path: Path) -> None:
    with Company(tmp_path, **expiring(issuer_retry=0, issuer_keys=0, newer_keys=0)) as company:
        company.trust_jobs()
        company.mint()
        with company.issuer.turn:
            company.mint()


def test_common_mistakes_in_a_rule_are_pointed_out(company: Company) -> None:
    options = (f"--issuer={company.issuer.url}/", "--claim=groups=ml")
    said = company.attempt("server", "private", "trust", "add", "ml", *options).stderr
    assert f"calls itself {company.issuer.url!r}" in said
    assert "needs --client-id" in said


def test_the_logs_say_who_was_refused_and_what_a_rule_has_allowed(company: Company) -> None:
    company.trust_jobs()
    company.publish()
    for owner in ("evil", "other"):
        claims = {"sub": f"repo:{owner}/x", "repository_owner": owner, "repository": f"{owner}/x"}
        post(company.server, MINT, {"token": company.job_token(**claims)})
    secret = company.mint(environment=None)
    upload(company.server, secret, TOOL)
    post(company.server, "/yank", {"subject": "acme-tool==1.0"}, Authorization=f"Bearer {secret}")
    company.server.stop()
    log = (company.server.home / "node.log").read_text()
    for text in ("(repo:evil/x at", "(repo:other/x at", "an upload by ci (", "a yank by ci ("):
        assert text in log
    assert "may upload acme-tool" in company.run("server", "private", "log")


def test_the_web_page_says_how_people_join(company: Company) -> None:
    company.trust_jobs()
    assert b"dpip join INVITATION" in get(company.server, "/")[1]
    company.trust_people()
    assert f"dpip join {company.url}".encode() in get(company.server, "/")[1]
