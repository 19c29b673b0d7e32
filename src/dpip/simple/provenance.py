"""Provenance objects (PEP 740): the attestations of a file, and who is said to have made them.

dpip stores and serves them, so that other tools can verify them. It does not verify them itself.
"""

from __future__ import annotations

import msgspec


class AttestationBundle(msgspec.Struct):
    """Attestations of one publisher, as the index provides them."""

    attestations: list[msgspec.Raw]
    publisher: dict[str, object] = {}


class Provenance(msgspec.Struct):
    """A provenance object of an index."""

    attestation_bundles: list[AttestationBundle]
    version: int = 1
