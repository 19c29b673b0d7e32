"""Trust rules: which identities get a token, and what they may upload. Pure.

Many issuers are shared. GitHub signs a token for every repository in the world, with any audience
that the job asks for. So a valid signature proves little, and a rule must name something that only
the team has. A stranger's repository has a branch `main` too, and can be called `acme-evil/tool`.
`_NARROWING` lists the claims and the wildcards that are known to keep strangers out. At an issuer
of their own, administrators know more than that list, and can *vouch* for another claim.
"""

from __future__ import annotations

import hashlib
import json
import re
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

import msgspec

from dpip.base.errors import UsageError
from dpip.cli.text import printable
from dpip.features.identity.protocol import IdentityRefused, is_secure_url

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    Claims = Mapping[str, Any]

MAX_NAME = 200
"""Characters of a claim that are shown in records and messages."""
_PLAIN_ADDRESS = r"[\w.+'-]{1,64}@[\w.-]{1,128}"
_NOT_IN_USER_NAMES = r"[^\w.+'@-]"
"""With spaces and colons, a chosen name could imitate the rest of a line in a log."""
_MAX_USER_NAME = 64
_SUFFIX = r"#[0-9a-f]{6}\Z"
_EXACT = r"[^*]+"
_BELOW_OWNER = rf"{_EXACT}|[^*/]+/.*"
_NARROWING = {
    # GitHub
    "repository": _BELOW_OWNER,
    "repository_id": _EXACT,
    "repository_owner": _EXACT,
    "repository_owner_id": _EXACT,
    # GitLab
    "project_path": _BELOW_OWNER,
    "project_id": _EXACT,
    "namespace_path": _BELOW_OWNER,
    "namespace_id": _EXACT,
    # Any issuer
    "groups": _EXACT,
    "roles": _EXACT,
    "email": r"[^@]+@[^*@]+",
    "sub": rf"{_EXACT}|(repo|project_path):[^*/:]+/.*",
}
"""A rule needs one of these claims, with a value that matches this regular expression."""
_PUBLIC_ISSUERS = (".githubusercontent.com", ".github.com", ".gitlab.com")
"""Domains at which anybody gets a token, and chooses most of its claims."""
_CASE_INSENSITIVE = frozenset({"email", "repository", "repository_owner"})
_EVENT_OF_STRANGERS = "pull_request_target"
"""On GitHub, anybody's pull request starts this event, but its jobs have the owner's claims."""


class TrustRule(msgspec.Struct, frozen=True):
    """Gives a token to whoever shows an ID token of `issuer` with all these `claims`."""

    id: str
    name: str
    issuer: str
    client_id: str
    """The audience of people's ID tokens. It is empty in a rule for CI jobs."""
    claims: dict[str, str]
    """The value of each claim, in which `*` stands for any text."""
    projects: tuple[str, ...]
    """What may be uploaded, such as "tool" and "acme-*". Every token may read."""
    callback_port: int = 0
    """The port of the client's redirect URI; 0 for any. All rules of a client have the same."""


class VerifiedIdentity(msgspec.Struct, frozen=True):
    """A person or a pipeline. `name` is for records; only issuer and subject identify anybody."""

    issuer: str
    subject: str
    name: str
    is_person: bool = True

    @property
    def key(self) -> str:
        """A hash of issuer and subject, which members may see in the team's rules."""
        return hashlib.sha256(json.dumps([self.issuer, self.subject]).encode()).hexdigest()[:32]

    @property
    def has_verified_address(self) -> bool:
        """Whether the name is an address that the provider has verified."""
        # Somebody who was removed before their first sign-in has only their subject as a name.
        return "@" in self.name and not self.name.endswith(self.suffix)

    @property
    def suffix(self) -> str:
        """What follows a name that the person may have chosen, so that it is nobody else's."""
        return f"#{self.key[:6]}"


def check_rule(rule: TrustRule, vouched_claim: str = "") -> None:
    """Raise UsageError for a rule that is invalid, or that strangers could match.

    `vouched_claim` names a claim of the rule of which the administrator says that no stranger can
    have its value.
    """
    if not re.fullmatch(r"\w[\w./-]{0,63}", rule.name):
        hint = "use letters, digits and hyphens, as in release or payments-team"
        raise UsageError(f"{rule.name!r} is not a valid name for a rule", hint=hint)
    if not is_secure_url(rule.issuer) or re.search(r"[?*]|/\.well-known/", rule.issuer):
        raise UsageError(
            "the issuer must be an https URL, without credentials or a query",
            hint="give it exactly as in the claim iss, such as https://gitlab.example",
        )
    if rule.callback_port and not rule.client_id:
        raise UsageError("only a rule for people has a callback port", hint="add --client-id")
    if vouched_claim:
        _check_vouched_claim(rule, vouched_claim)
    else:
        _require_narrowing_claim(rule)


def _require_narrowing_claim(rule: TrustRule) -> None:
    for name, value in rule.claims.items():
        if name in _NARROWING and re.fullmatch(_NARROWING[name], value):
            return
    hint = (
        f"add --claim NAME=VALUE with one of: {', '.join(_NARROWING)}. A wildcard counts only"
        " below an owner or a domain, as in repository=acme/* or email=*@acme.example"
    )
    if not _is_public_issuer(rule.issuer):
        hint += ". If no stranger can have the value of another claim, add --vouch-for NAME"
    message = f"this rule could match strangers who have an account at {rule.issuer}"
    raise UsageError(message, hint=hint)


def _check_vouched_claim(rule: TrustRule, name: str) -> None:
    if _is_public_issuer(rule.issuer):
        raise UsageError(
            f"you cannot vouch for a claim of {rule.issuer}, where strangers choose their own",
            hint="leave out --vouch-for, and require repository_owner_id or namespace_id",
        )
    if name not in rule.claims:
        hint = "write it as in --claim tid=VALUE --vouch-for tid"
        raise UsageError(f"the rule has no claim {name!r} to vouch for", hint=hint)
    if not re.fullmatch(_EXACT, rule.claims[name]):
        hint = "add one rule for each value"
        raise UsageError(f"you cannot vouch for the claim {name} with a wildcard", hint=hint)


def _is_public_issuer(issuer: str) -> bool:
    host = urlsplit(issuer).hostname or ""
    return f".{host.rstrip('.')}".endswith(_PUBLIC_ISSUERS)


def rules_for_audience(
    rules: Sequence[TrustRule], claims: Claims, audience: str
) -> list[TrustRule]:
    """Return those of an issuer's rules that an ID token is for: of people, or else of jobs.

    `audience` is the server's host name, or empty if it does not know that. Raises IdentityRefused
    if there is none.
    """
    audiences = _values(claims["aud"])
    # Another application may have got the token, and only name dpip as an audience. An ID token
    # names that client in `azp`, and an access token in `client_id` (RFC 9068).
    clients = _values(claims.get("azp", claims.get("client_id", claims["aud"])))
    candidates = [
        rule
        for rule in rules
        if rule.client_id and rule.client_id in audiences and clients == [rule.client_id]
    ]
    if not candidates and audience and audience in audiences:
        candidates = [rule for rule in rules if not rule.client_id]
    if not candidates:
        expected = sorted({rule.client_id or audience for rule in rules} - {""})
        raise IdentityRefused(
            f"the ID token is for another audience: {shown([*dict.fromkeys(audiences + clients)])}",
            hint=f"request one for {' or '.join(expected)}"
            if expected
            else "set public_url on the server, whose host name is the audience",
        )
    return candidates


def missing_claims(rules: Iterable[TrustRule], claims: Claims) -> set[str]:
    """Return the names of the claims that some rule needs, and that an ID token lacks."""
    needed = {name for rule in rules for name in rule.claims}
    if "email" in needed:
        needed.add("email_verified")
    return {name for name in needed if claims.get(name) is None}


def with_userinfo(claims: Claims, userinfo: Claims) -> Claims:
    """Add an issuer's userinfo to the claims of an ID token, which it never overrides.

    Raises IdentityRefused if it is about somebody else (OpenID Connect Core 1.0, 5.3.2).
    """
    if userinfo.get("sub") != claims["sub"]:
        message = "the issuer's userinfo is about another subject than the ID token"
        raise IdentityRefused(message, hint="sign in again")
    signed = {name: value for name, value in claims.items() if value is not None}
    added = {name: value for name, value in userinfo.items() if name not in {"azp", "client_id"}}
    # `email_verified` is only about the address beside it. People can change theirs in between.
    if "email" not in signed:
        signed.pop("email_verified", None)
    elif signed["email"] != added.get("email"):
        added.pop("email_verified", None)
    return added | signed


def matching_rules(rules: Sequence[TrustRule], claims: Claims, audience: str) -> list[TrustRule]:
    """Return those of `rules_for_audience` that verified claims match. Raises IdentityRefused."""
    candidates = rules_for_audience(rules, claims, audience)
    reasons = [_mismatches(rule, claims) for rule in candidates]
    if matching := [rule for rule, why_not in zip(candidates, reasons, strict=True) if not why_not]:
        return matching
    # Any customer of the issuer can get this message, so it has only the caller's own values.
    of_closest_rule = min(reasons, key=len)
    raise IdentityRefused(f"no trust rule matches: {'; '.join(of_closest_rule)}")


def identity_of(claims: Claims, rules: Sequence[TrustRule]) -> VerifiedIdentity:
    """Return whom verified claims are about, given their `matching_rules`."""
    issuer, subject = claims["iss"], claims["sub"]
    if not rules[0].client_id:
        name = f"{main_rule_name(rules)} ({shown(subject)})"
        # The subject is often the same for all releases. GitHub and GitLab name the commit too.
        if re.fullmatch(r"[0-9a-f]{40,64}", commit := shown(claims.get("sha"))):
            name += f" at commit {commit[:12]}"
        return VerifiedIdentity(issuer, subject, name, is_person=False)
    if _has_verified_email(claims) and re.fullmatch(_PLAIN_ADDRESS, claims["email"]):
        return VerifiedIdentity(issuer, subject, claims["email"])
    chosen = shown(claims.get("preferred_username") or subject)[:_MAX_USER_NAME]
    chosen = re.sub(_NOT_IN_USER_NAMES, "_", chosen)
    person = VerifiedIdentity(issuer, subject, chosen)
    return msgspec.structs.replace(person, name=chosen + person.suffix)


def fixed_part_of(name: str) -> str:
    """Return what the holder of a name cannot change: its suffix, or else all of it."""
    return suffix[0] if (suffix := re.search(_SUFFIX, name)) else name


def main_rule_name(rules: Iterable[TrustRule]) -> str:
    """Return the name under which a job is listed: that of a rule, preferably one for uploads."""
    return min(rules, key=lambda rule: (not rule.projects, rule.name)).name


def describe_pipeline(rules: Iterable[TrustRule], subject: str) -> str:
    """Return what the jobs on all branches have in common: their rule, and their repository."""
    repository = re.match(r"(repo|project_path):[^:]+", subject)
    name = f"CI jobs of {main_rule_name(rules)}"
    return f"{name} ({shown(repository[0])})" if repository else name


def shown(claim: object) -> str:
    """Return a claim as one short line. It has no comma, which ends a member's name in lists."""
    return printable(" ".join(_values(claim))[:MAX_NAME]).replace(",", " ")


def _mismatches(rule: TrustRule, claims: Claims) -> list[str]:
    reasons = []
    for name, pattern in rule.claims.items():
        if not (values := _values(claims.get(name))):
            reasons.append(f"the issuer has sent no claim {name}")
        elif name == "email" and claims.get("email_verified") is None:
            reasons.append("the issuer has sent no claim email_verified")
        elif name == "email" and not _has_verified_email(claims):
            reasons.append("the issuer has not verified the e-mail address")
        elif not any(_matches(name, value, pattern) for value in values):
            reasons.append(f"the claim {name} is {shown(values)}")
    is_from_stranger = _EVENT_OF_STRANGERS in _values(claims.get("event_name"))
    if is_from_stranger and rule.claims.get("event_name") != _EVENT_OF_STRANGERS:
        reasons.append(
            f"strangers can start the event {_EVENT_OF_STRANGERS}, so a rule must name it in the"
            " claim event_name"
        )
    return reasons


def _matches(name: str, value: str, pattern: str) -> bool:
    # Only in ASCII, or the Kelvin sign in a stranger's domain would pass for a "k".
    if name in _CASE_INSENSITIVE and value.isascii() and pattern.isascii():
        value, pattern = value.lower(), pattern.lower()
    # To fnmatch, "?" and "[" would be wildcards too.
    return fnmatchcase(value, re.sub(r"[?\[]", r"[\g<0>]", pattern))


def _has_verified_email(claims: Claims) -> bool:
    is_verified = _values(claims.get("email_verified")) == ["true"]
    return is_verified and isinstance(claims.get("email"), str) and "@" in claims["email"]


def _values(claim: object) -> list[str]:
    """Return a claim, or the items of a list, as text. Issuers write both `true` and `"true"`."""
    items = claim if isinstance(claim, list) else [claim]
    return [
        item if isinstance(item, str) else json.dumps(item)
        for item in items
        if isinstance(item, str | int)
    ]
