"""Which trust rules are accepted, and whom they match."""

from __future__ import annotations

from typing import Any

import pytest

from dpip.base.errors import UsageError
from dpip.features.identity.protocol import IdentityRefused
from dpip.features.identity.rules import (
    TrustRule,
    check_rule,
    identity_of,
    matching_rules,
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
        "groups=developers",
        "roles=developer",
    ],
)
def test_a_rule_that_names_an_owner_is_accepted(claims: str) -> None:
    check_rule(rule(*claims.split()))


@pytest.mark.parametrize(
    "claims",
    [
        "",
        "ref=refs/heads/main environment=release",
        "email_verified=true",
        "repository=*/tool",
        "repository=acme*",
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
        ("repository_owner=ACME", {"repository_owner": "Acme"}),
        ("event_name=pull_request_target", {"event_name": "pull_request_target"}),
        ("project_id=7", {"project_id": 7}),
        ("actor=renovate[bot]", {"actor": "renovate[bot]"}),
        ("email=*@kit.example", {"email": "Al@KIT.example", "email_verified": "true"}),
    ],
)
def test_claims_match_as_issuers_write_them(required: str, claims: dict[str, Any]) -> None:
    assert matching_rules([rule(required)], USUAL | claims, HOST)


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
    with pytest.raises(UsageError, match=reason):
        check_rule(rule(claim, issuer=issuer), vouched_claim="tid")


OURS, THEIRS = {"email": "a@acme.example"}, {"email": "a@evil.example"}
VERIFIED = {"email_verified": True}


@pytest.mark.parametrize(
    ("signed", "userinfo", "reason"),
    [
        (OURS, {}, "lacks the claim email_verified"),
        (OURS, THEIRS | VERIFIED, "lacks the claim email_verified"),
        (OURS, VERIFIED, "lacks the claim email_verified"),
        (VERIFIED, OURS, "lacks the claim email_verified"),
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
