"""Verification of attestations (PEP 740) with `sigstore`, offline.

`sigstore` checks the signature, the certificate (authority, validity at the time of signing,
certificate transparency) and the entry in the transparency log (inclusion proof, checkpoint,
promise). This module checks the rest:

- The certificate is for the publisher that the index names, and for one that the user expects.
- The statement is about this file name and SHA-256 only.
- The statement has a type that PEP 740 allows.

Whether the publisher owns the project is known only from the index, unless the user names the
expected publishers.

`sigstore` and `pypi-attestations` are installed by the extra `dpip[provenance]`. They take a second
or two to import, so functions import them when needed.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

import msgspec
from cryptography import x509
from cryptography.hazmat import asn1
from packaging.utils import parse_sdist_filename, parse_wheel_filename

if TYPE_CHECKING:
    from collections.abc import Collection, Mapping

    from cryptography.x509 import Certificate
    from sigstore.verify import Verifier

MAX_MESSAGE = 200
"""Maximum length of error messages from libraries."""

_ISSUERS = {
    "https://token.actions.githubusercontent.com": "repository",
    "https://gitlab.com": "repository",
    "https://accounts.google.com": "email",
    "https://oidc.circleci.com": "builder",
}
"""Supported identity issuers, and the claim with the publisher for each."""

_EXTENSIONS = {
    "1.3.6.1.4.1.57264.1.8": "issuer",
    "1.3.6.1.4.1.57264.1.9": "builder",
    "1.3.6.1.4.1.57264.1.12": "repository",
    "1.3.6.1.4.1.57264.1.13": "commit",
    "1.3.6.1.4.1.57264.1.14": "ref",
    "1.3.6.1.4.1.57264.1.18": "workflow",
}
"""Claims in Fulcio certificates by object identifier."""


class AttestationBundle(msgspec.Struct):
    """Attestations of one publisher, as the index provides them."""

    attestations: list[msgspec.Raw]
    publisher: dict[str, object] = {}


class Provenance(msgspec.Struct):
    """A provenance object of an index."""

    attestation_bundles: list[AttestationBundle]
    version: int = 1


class _Subject(msgspec.Struct):
    name: str
    digest: dict[str, str]


class _Statement(msgspec.Struct):
    type: str = msgspec.field(name="_type")
    subject: list[_Subject]
    predicate_type: str = msgspec.field(name="predicateType")


@dataclass(frozen=True, slots=True)
class VerificationResult:
    """Result for one file: number of attestations, verified publishers, and problems.

    Publishers are repository URLs or e-mail addresses.
    """

    attestations: int = 0
    publishers: tuple[str, ...] = ()
    problems: tuple[str, ...] = ()


_provenance = msgspec.json.Decoder(Provenance)
_statement = msgspec.json.Decoder(_Statement)


def check(
    body: bytes, filename: str, sha256: str, verifier: Verifier, publishers: Collection[str] = ()
) -> VerificationResult:
    """Verify all attestations in a file's provenance object.

    With `publishers`, each attestation must be from one of them. Never raises; problems are part of
    the result.
    """
    try:
        provenance = _provenance.decode(body)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as error:
        return VerificationResult(problems=(f"not a provenance object: {one_line(error)}",))
    if provenance.version != 1:
        return VerificationResult(
            problems=(f"unsupported version {provenance.version} of the provenance object",)
        )
    found, problems = list[str](), list[str]()
    for bundle in provenance.attestation_bundles:
        for attestation in bundle.attestations:
            policy = _Policy(bundle.publisher, publishers)
            try:
                _check_statement(_verified(attestation, verifier, policy), filename, sha256)
                found.append(policy.publisher)
            except Exception as error:  # noqa: BLE001 - libraries may raise anything for malicious input
                problems.append(one_line(error))
    total = len(found) + len(problems)
    if not total:
        problems.append("the provenance object has no attestations")
    return VerificationResult(total, tuple(dict.fromkeys(found)), tuple(problems))


def _verified(attestation: msgspec.Raw, verifier: Verifier, policy: _Policy) -> bytes:
    """Verify signature, certificate and log entry of an attestation; return its statement."""
    from pypi_attestations import Attestation  # noqa: PLC0415 - an extra

    bundle = Attestation.model_validate_json(bytes(attestation)).to_bundle()
    _, statement = verifier.verify_dsse(bundle, policy)
    return statement


def _check_statement(text: bytes, filename: str, sha256: str) -> None:
    from pypi_attestations import AttestationType  # noqa: PLC0415 - an extra

    statement = _statement.decode(text)
    if statement.type != "https://in-toto.io/Statement/v1":
        raise ValueError(f"the statement has the unknown type {statement.type!r}")
    if statement.predicate_type not in {known.value for known in AttestationType}:
        raise ValueError(
            f"the statement has the unknown predicate type {statement.predicate_type!r}"
        )
    if len(statement.subject) != 1:
        raise ValueError(f"the statement is about {len(statement.subject)} files instead of one")
    [subject] = statement.subject
    if subject.name != filename and _parts(subject.name) != _parts(filename):
        raise ValueError(f"the statement is about another file: {subject.name!r}")
    if subject.digest.get("sha256") != sha256:
        raise ValueError(f"the statement is about SHA-256 {subject.digest.get('sha256')}")


def _parts(filename: str) -> tuple[object, ...]:
    """Parse a file name. The result is the same for other spellings and orders of tags."""
    parse = parse_wheel_filename if filename.endswith(".whl") else parse_sdist_filename
    return parse(filename)


class _Policy:
    """A `VerificationPolicy` for sigstore: checks the publisher in a certificate.

    `publisher` is set by `verify`.
    """

    def __init__(self, claimed: Mapping[str, object], expected: Collection[str]) -> None:
        self._claimed = claimed
        self._expected = expected
        self.publisher = ""

    def verify(self, cert: Certificate) -> None:
        """Compare a certificate with the publisher of the index and the expected ones."""
        found = _claims_of(cert)
        self.publisher = found["publisher"]
        claimed = _as_claims(self._claimed)
        if not claimed and not self._expected:
            raise ValueError(
                f"the index names no known publisher; the certificate names {self.publisher}"
            )
        for name, value in claimed.items():
            if not _is_same(name, found.get(name, ""), value):
                raise ValueError(
                    f"the index names the {name} {value},"
                    f" the certificate {found.get(name) or 'none'}"
                )
        if self._expected and not any(
            _is_same("publisher", self.publisher, one) for one in self._expected
        ):
            raise ValueError(f"published by {self.publisher}, not by {' or '.join(self._expected)}")


def _is_same(name: str, one: str, other: str) -> bool:
    """Compare two claims. Publishers are compared without case."""
    return one == other or (name == "publisher" and one.casefold() == other.casefold())


def _as_claims(publisher: Mapping[str, object]) -> dict[str, str]:
    """Return the claims that a certificate must have for a publisher from the index."""
    match publisher:
        case {"kind": "GitHub", "repository": str(repository), "workflow": str(workflow)}:
            place = f"https://github.com/{repository}"
            return {"publisher": place, "workflow": f"/.github/workflows/{workflow}"}
        case {"kind": "GitLab", "repository": str(repository), "workflow_filepath": str(path)}:
            return {"publisher": f"https://gitlab.com/{repository}", "workflow": f"//{path}"}
        case {"kind": "Google", "email": str(email)}:
            return {"publisher": email}
        case {"kind": "CircleCI", "project_id": str(project), "pipeline_definition_id": str(line)}:
            project = f"https://circleci.com/api/v2/projects/{project}"
            optional = {"repository": publisher.get("vcs_origin"), "ref": publisher.get("vcs_ref")}
            return {"publisher": f"{project}/pipeline-definitions/{line}"} | {
                name: value for name, value in optional.items() if isinstance(value, str)
            }
    return {}


def _claims_of(cert: Certificate) -> dict[str, str]:
    """Return the claims in a Fulcio certificate.

    The claim for `publisher` depends on the issuer, because another issuer could put the same value
    into another claim. `workflow` is the path in the repository without commit and branch.
    """
    found: dict[str, str] = {}
    for extension in cert.extensions:
        value = extension.value
        if isinstance(value, x509.SubjectAlternativeName):
            found["email"] = "".join(value.get_values_for_type(x509.RFC822Name)[:1])
        elif isinstance(value, x509.UnrecognizedExtension):
            name = _EXTENSIONS.get(extension.oid.dotted_string)
            if name is not None:
                found[name] = asn1.decode_der(str, value.value)
    publisher = found.get(_ISSUERS.get(found.get("issuer", ""), ""))
    if not publisher:
        raise ValueError(f"the certificate has an unknown issuer: {found.get('issuer')!r}")
    found["publisher"] = publisher
    workflow = found.get("workflow", "").removeprefix(found.get("repository", ""))
    for name in ("ref", "commit"):
        workflow = workflow.removesuffix(f"@{found.get(name)}")
    found["workflow"] = workflow
    return found


def one_line(error: Exception) -> str:
    """Return an error's message in one line and without control characters."""
    text = " ".join(str(error).split()) or type(error).__name__
    text = "".join(letter for letter in text if letter.isprintable())
    return text if len(text) <= MAX_MESSAGE else f"{text[:MAX_MESSAGE]}…"
