"""Trust rules: which identities get a token, and what they may upload. Pure.

Many issuers are shared. GitHub signs a token for every repository in the world, with any audience
that the job asks for. So a valid signature proves little, and a rule must name something that only
the team has. A stranger's repository has a branch `main` too, and can be called `acme-evil/tool`.
`_NARROWING` lists the claims and the wildcards that are known to keep strangers out.
"""

from __future__ import annotations

import hashlib
import json
import re
from fnmatch import fnmatchcase
from typing import TYPE_CHECKING, Any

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
    "email": r"[^@]+@[^*@]+",
    "sub": rf"{_EXACT}|(repo|project_path):[^*/:]+/.*",
}
"""A rule needs one of these claims, with a value that matches this regular expression."""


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

    def is_called(self, name: str) -> bool:
        """Return whether this is the subject, or the name in any case and without its suffix.

        Any name with the suffix matches too, because the person may have had another user name.
        """
        own = self.name.casefold()
        is_own = name.casefold() in {own, own.removesuffix(self.suffix)}
        return is_own or name == self.subject or name.endswith(self.suffix)

    @property
    def has_verified_address(self) -> bool:
        """Whether the name is an address that the provider has verified."""
        # Somebody who was removed before their first sign-in has only their subject as a name.
        return "@" in self.name and not self.name.endswith(self.suffix)

    @property
    def suffix(self) -> str:
        """What follows a name that the person may have chosen, so that it is nobody else's."""
        return f"#{self.key[:6]}"


def check_rule(rule: TrustRule) -> None:
    """Raise UsageError for a rule that is invalid, or that strangers could match."""
    if not re.fullmatch(r"\w[\w./-]{0,63}", rule.name):
        hint = "use letters, digits and hyphens, as in release or payments-team"
        raise UsageError(f"{rule.name!r} is not a valid name for a rule", hint=hint)
    if not is_secure_url(rule.issuer) or re.search(r"[?*]|/\.well-known/", rule.issuer):
        raise UsageError(
            "the issuer must be an https URL, without credentials or a query",
            hint="give it exactly as in the claim iss, such as https://gitlab.example",
        )
    if not any(
        name in _NARROWING and re.fullmatch(_NARROWING[name], value)
        for name, value in rule.claims.items()
    ):
        raise UsageError(
            f"this rule could match strangers who have an account at {rule.issuer}",
            hint=f"add --claim NAME=VALUE with one of: {', '.join(_NARROWING)}. A wildcard counts"
            " only below an owner or a domain, as in repository=acme/* or email=*@acme.example",
        )


def matching_rules(rules: Sequence[TrustRule], claims: Claims, audience: str) -> list[TrustRule]:
    """Return those of an issuer's rules that verified claims match: for people, or else for jobs.

    `audience` is the server's host name, or empty if it does not know that. Raises IdentityRefused
    if no rule matches.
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
            reasons.append(f"the ID token lacks the claim {name}")
        elif name == "email" and not _has_verified_email(claims):
            reasons.append("the issuer has not verified the e-mail address")
        elif not any(_matches(name, value, pattern) for value in values):
            reasons.append(f"the claim {name} is {shown(values)}")
    return reasons


def _matches(name: str, value: str, pattern: str) -> bool:
    # Only in ASCII, or the Kelvin sign in a stranger's domain would pass for a "k".
    if name == "email" and value.isascii():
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
