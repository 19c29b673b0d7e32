"""Import profiles: the parameters that determine the CID of a file or directory.

The two named profiles are those of IPIP-499 (https://specs.ipfs.tech/ipips/ipip-0499/).
"""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Literal

from ..errors import InvalidArgument

SizeRule = Literal["links", "block"]
"""How to measure a directory: by names and CIDs of its links, or by the encoded block."""


@dataclass(frozen=True, slots=True)
class Profile:
    """Parameters of an import. Sizes are bytes."""

    name: str
    cid_version: Literal[0, 1]
    chunker: str
    raw_leaves: bool
    max_links: int
    """Maximum number of links in a node of a file."""
    hamt_threshold: int = 256 * 1024
    """Size above which a directory is sharded."""
    hamt_size_rule: SizeRule = "block"
    trickle: bool = False
    """Whether files have the trickle layout instead of the balanced one."""


UNIXFS_V1_2025 = Profile("unixfs-v1-2025", 1, "size-1048576", raw_leaves=True, max_links=1024)
UNIXFS_V0_2015 = Profile(
    "unixfs-v0-2015", 0, "size-262144", raw_leaves=False, max_links=174, hamt_size_rule="links"
)
PROFILES = {
    "unixfs-v1-2025": UNIXFS_V1_2025,
    "unixfs-v0-2015": UNIXFS_V0_2015,
    "legacy-cid-v0": UNIXFS_V0_2015,
}


def profile(
    name: str = "unixfs-v1-2025",
    *,
    cid_version: int | None = None,
    chunker: str | None = None,
    raw_leaves: bool | None = None,
    max_links: int | None = None,
    trickle: bool = False,
) -> Profile:
    """Return a named profile with some parameters changed, as `ipfs add` does.

    CIDv1 implies raw leaves unless `raw_leaves` is given. Raises InvalidArgument.
    """
    if name not in PROFILES:
        raise InvalidArgument(f"unknown profile {name!r}, expected one of {', '.join(PROFILES)}")
    chosen = PROFILES[name]
    if cid_version not in {None, 0, 1}:
        raise InvalidArgument(f"unknown CID version {cid_version}")
    if cid_version is not None and cid_version != chosen.cid_version:
        chosen = replace(chosen, cid_version=1 if cid_version else 0, raw_leaves=bool(cid_version))
    if chunker is not None:
        chosen = replace(chosen, chunker=chunker)
    if raw_leaves is not None:
        chosen = replace(chosen, raw_leaves=raw_leaves)
    if max_links is not None:
        if max_links < 2:
            raise InvalidArgument("max_links must be at least 2")
        chosen = replace(chosen, max_links=max_links)
    return replace(chosen, trickle=True) if trickle else chosen
