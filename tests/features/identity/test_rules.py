"""Which trust rules are accepted, and whom they match."""

from __future__ import annotations

import contextlib
from typing import Any

import msgspec
import pytest

from dpip.base.errors import UsageError
from dpip.features.identity.protocol import IdentityRefused
from dpip.features.identity.rules import (
    TrustRule,
    check_rule,
    identity_of,
    matching_rules,
    missing_claims,
    rules_for_audience,
    with_userinfo,
)

ISSUER, HOST = "https://login.example", "packages.example"
USUAL = {"iss": ISSUER, "sub": "1", "aud": HOST}


def rule(*claims: str, issuer: str = ISSUER, client_id: str = "") -> TrustRule:
    return TrustRule("1", "ci", issuer, client_id, dict(each.split("=") for each in claims), ())


@pytest.mark.parametrize(
    "claims",
    [
        "repository=acme/*",
        "repository_owner_id=7 ref=*",
        "namespace_path=acme",
        "email=*@acme.example",
        "sub=repo:acme/tool:*",
        "sub=repo:acme@1234/*",
        "groups=developers",
        "roles=developer",
    ],
)
def test_a_rule_that_names_an_owner_is_accepted(claims: str) -> None:
    check_rule(rule(*claims.split()))


@pytest.mark.promise(name="trust-rules")
@pytest.mark.parametrize(
    "claims",
    [
        "",
        "ref=refs/heads/main environment=release",
        "email_verified=true",
        "repository=*/tool",
        "repository=acme*",
        "repository=acme*/tool",
        "project_path=*acme/tool",
        "namespace_path=ac*me/tools",
        "repository_owner_id=7*",
        "email=*acme.example",
        "email=*@acme.*",
        "sub=repo:*",
        "sub=repo:acme*/tool:*",
        "sub=https://*",
        "groups=*",
        "roles=dev*",
        "tid=7",
    ],
)
def test_a_rule_that_strangers_could_match_is_refused(claims: str) -> None:
    with pytest.raises(UsageError, match="strangers"):
        check_rule(rule(*claims.split()))


@pytest.mark.parametrize(
    "issuer", ["login.example", "http://login.example", "https://a:b@x.example", "https://[", ""]
)
def test_an_issuer_needs_https(issuer: str) -> None:
    with pytest.raises(UsageError, match="https"):
        check_rule(rule("sub=1", issuer=issuer))


@pytest.mark.parametrize(
    ("required", "claims"),
    [
        ("groups=ml", {"groups": ["staff", "ml"]}),
        ("ref_protected=true", {"ref_protected": True}),
        ("repository=acme/*", {"repository": "Acme/Tool"}),
        ("sub=repo:acme@1234/*", {"sub": "repo:acme@1234/tool@5678:environment:release"}),
        ("repository_owner=ACME", {"repository_owner": "Acme"}),
        ("event_name=pull_request_target", {"event_name": "pull_request_target"}),
        ("project_id=7", {"project_id": 7}),
        ("actor=renovate[bot]", {"actor": "renovate[bot]"}),
        ("email=*@kit.example", {"email": "Al@KIT.example", "email_verified": "true"}),
    ],
)
def test_claims_match_as_issuers_write_them(required: str, claims: dict[str, Any]) -> None:
    assert matching_rules([rule(required)], USUAL | claims, HOST)


@pytest.mark.promise(name="trust-rules")
@pytest.mark.parametrize(
    ("required", "claims"),
    [
        ("repository=acme/tool", {"repository": "acme/tool-evil"}),
        ("repository=acme/tool", {"repository": "acme/tool\n"}),
        ("repository=acm?/tool", {"repository": "acme/tool"}),
        ("groups=ml", {"groups": {"ml": False}}),
        ("repository_owner=kit", {"repository_owner": "\N{KELVIN SIGN}it"}),
        ("ref=refs/tags/v*", {"ref": "refs/tags/V1"}),
        ("sub=1", {"event_name": "pull_request_target"}),
        ("event_name=pull_request*", {"event_name": "pull_request_target"}),
        ("ref=*", {"ref": None}),
        ("email=*@kit.example", {"email": "a@kit.example", "email_verified": "false"}),
        ("email=*@kit.example", {"email": "a@\N{KELVIN SIGN}it.example", "email_verified": True}),
    ],
)
def test_similar_claims_do_not_match(required: str, claims: dict[str, Any]) -> None:
    with pytest.raises(IdentityRefused, match="no trust rule matches"):
        matching_rules([rule(required)], USUAL | claims, HOST)


@pytest.mark.parametrize(
    "claims",
    [
        {"aud": HOST},
        {"aud": ["dpip", "wiki"], "azp": "wiki"},
        {"aud": ["dpip", "wiki"]},
        {"aud": "dpip", "client_id": "wiki"},
    ],
)
def test_a_rule_for_people_needs_a_token_of_its_own_client(claims: dict[str, Any]) -> None:
    with pytest.raises(IdentityRefused, match="another audience"):
        matching_rules([rule("sub=1", client_id="dpip")], USUAL | claims, HOST)


def test_a_chosen_name_does_not_pass_for_an_address() -> None:
    claims = USUAL | {"email": "ceo@acme.example", "preferred_username": "ceo@acme.example"}
    assert identity_of(claims, [rule(client_id="dpip")]).name.startswith("ceo@acme.example#")


def test_a_token_for_people_may_have_further_audiences() -> None:
    claims = USUAL | {"aud": ["wiki", "dpip"], "azp": "dpip"}
    assert matching_rules([rule("sub=1", client_id="dpip")], claims, HOST)


def test_a_name_cannot_imitate_a_line_of_a_log() -> None:
    forged = "ceo@acme.example: broken; see #"
    claims = USUAL | {"email": forged, "email_verified": True, "preferred_username": forged}
    person = identity_of(claims, [rule(client_id="dpip")])
    assert person.name == f"ceo@acme.example__broken__see__{person.suffix}"


@pytest.mark.promise(name="trust-rules")
@pytest.mark.parametrize(
    ("claim", "issuer", "reason"),
    [
        ("tid=7*", ISSUER, "wildcard"),
        ("other=7", ISSUER, "has no claim"),
        ("tid=7", "https://token.actions.githubusercontent.com", "strangers"),
        ("tid=7", "https://token.actions.githubusercontent.com/acme", "strangers"),
        ("tid=7", "https://gitlab.com", "strangers"),
        ("tid=7", "https://GitLab.com.:443/", "strangers"),
    ],
)
def test_what_nobody_can_vouch_for(claim: str, issuer: str, reason: str) -> None:
    """Not for a wildcard, and not for a claim of GitHub or gitlab.com."""
    with pytest.raises(UsageError, match=reason):
        check_rule(rule(claim, issuer=issuer), vouched_claim="tid")


OURS, THEIRS = {"email": "a@acme.example"}, {"email": "a@evil.example"}
VERIFIED = {"email_verified": True}


@pytest.mark.parametrize(
    ("signed", "userinfo", "reason"),
    [
        (OURS, {}, "sent no claim email_verified"),
        (OURS, THEIRS | VERIFIED, "sent no claim email_verified"),
        (OURS, VERIFIED, "sent no claim email_verified"),
        (VERIFIED, OURS, "sent no claim email_verified"),
        (THEIRS | VERIFIED, OURS, "the claim email is a@evil"),
        (OURS | {"email_verified": False}, OURS | VERIFIED, "not verified"),
        ({}, OURS | VERIFIED | {"sub": "2"}, "another subject"),
        ({}, OURS | VERIFIED | {"sub": None}, "another subject"),
    ],
)
def test_userinfo_lets_no_unverified_address_in(
    signed: dict[str, Any], userinfo: dict[str, Any], reason: str
) -> None:
    rules = [rule("email=*@acme.example")]
    with pytest.raises(IdentityRefused, match=reason):
        matching_rules(rules, with_userinfo(USUAL | signed, USUAL | userinfo), HOST)


@pytest.mark.parametrize(
    "change",
    [
        {"name": "two words"},
        {"issuer": f"{ISSUER}/*"},
        {"issuer": f"{ISSUER}/.well-known/x"},
        {"callback_port": 1},
    ],
)
def test_a_malformed_rule_is_refused(change: dict[str, Any]) -> None:
    with pytest.raises(UsageError):
        check_rule(msgspec.structs.replace(rule("groups=staff"), **change))


@pytest.mark.parametrize(
    "claim",
    [
        "repository",
        "repository_id",
        "repository_owner",
        "repository_owner_id",
        "project_path",
        "project_id",
        "namespace_path",
        "namespace_id",
        "groups",
        "roles",
        "sub",
    ],
)
def test_a_wildcard_in_the_owner_narrows_nothing(claim: str) -> None:
    check_rule(rule(f"{claim}=acme"))
    with pytest.raises(UsageError, match="strangers"):
        check_rule(rule(f"{claim}=acme*"))


def test_nobody_can_vouch_for_a_claim_of_github() -> None:
    with pytest.raises(UsageError, match="cannot vouch"):
        check_rule(rule("tid=1", issuer="https://github.com/login/oauth"), "tid")


@pytest.mark.parametrize(
    ("claims", "host", "clients"),
    [
        ({"aud": ["dpip", HOST], "azp": "dpip"}, HOST, ["dpip"]),
        ({"aud": "other", "azp": "dpip"}, HOST, []),
        ({"aud": ""}, HOST, []),
        ({"aud": ""}, "", []),
    ],
)
def test_a_token_is_for_people_or_for_jobs(
    claims: dict[str, Any], host: str, clients: list[str]
) -> None:
    found = []
    with contextlib.suppress(IdentityRefused):
        found = rules_for_audience([rule(), rule(client_id="dpip")], claims, host)
    assert [each.client_id for each in found] == clients


def test_userinfo_cannot_name_the_client() -> None:
    assert with_userinfo(USUAL, {"sub": "1", "azp": "dpip", "client_id": "dpip"}) == USUAL


def test_a_rule_for_addresses_needs_to_know_whether_they_are_verified() -> None:
    assert missing_claims([rule("email=*@a.example")], {"email": "b"}) == {"email_verified"}
    assert missing_claims([rule("groups=staff")], {}) == {"groups"}


def test_only_a_verified_address_is_a_name_of_its_own() -> None:
    claims = USUAL | {"email": "Al@acme.example", "preferred_username": "Al@acme.example"}
    verified = identity_of({**claims, "email_verified": True}, [rule(client_id="dpip")])
    chosen = identity_of(claims, [rule(client_id="dpip")])
    job = identity_of({**claims, "email_verified": True}, [rule()])
    assert [each.has_verified_address for each in (verified, chosen, job)] == [True, False, False]
    assert not job.is_person
