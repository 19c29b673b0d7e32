"""Provenance objects (PEP 740): the attestations of a file, and who is said to have made them.

dpip stores and serves them, so that other tools can verify them. It does not verify them itself.
"""

from __future__ import annotations

import msgspec


class AttestationBundle(msgspec.Struct):
    """Attestations of one publisher, as the index provides them."""

    attestations: list[msgspec.Raw]
    """The attestation objects (PEP 740) as JSON, neither parsed nor verified."""
    publisher: dict[str, object] = {}
    """The identity of the trusted publisher, whose keys depend on its "kind"."""


class Provenance(msgspec.Struct):
    """A provenance object of an index."""

    attestation_bundles: list[AttestationBundle]
    """One for each publisher of the file."""
    version: int = 1
    """The version of the format (PEP 740)."""
