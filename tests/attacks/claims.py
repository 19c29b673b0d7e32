"""A file that claims the hash of another."""

from __future__ import annotations

from dataclasses import dataclass

from tests.lib.wheels import Archive


@dataclass(frozen=True)
class Claim(Archive):
    """A file that an index lists under the SHA-256 of another, which the index does not have."""

    claimed: str = ""

    @property
    def sha256(self) -> str:
        return self.claimed
