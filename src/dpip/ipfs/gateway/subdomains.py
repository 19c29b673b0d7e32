"""The subdomain gateway: `<cid>.ipfs.localhost/a` has the content of `localhost/ipfs/<cid>/a`.

Browsers resolve such names to this machine, and give each its own origin. So a site can use storage
and absolute links there, and needs no sandbox. A host name is not case-sensitive and its labels
have at most 63 characters, so roots are written in base32 or base36, and domains with hyphens.
https://specs.ipfs.tech/http-gateways/subdomain-gateway/
"""

from __future__ import annotations

import re
from dataclasses import dataclass

from ..cid import CID, LIBP2P_KEY
from ..errors import InvalidCid
from ..ipns.dnslink import is_domain
from ..ipns.keys import parse_name

MAX_LABEL = 63
GATEWAY_HOST = re.compile(r"localhost(?::[0-9]{1,5})?")
_HOST = re.compile(rf"([a-z0-9][a-z0-9.-]{{0,252}})\.(ip[fn]s)\.({GATEWAY_HOST.pattern})")


@dataclass(frozen=True, slots=True)
class Subdomain:
    """A host that names a content root. `gateway` is the host of the path gateway."""

    label: str
    namespace: str
    gateway: str

    @classmethod
    def parse(cls, host: str) -> Subdomain | None:
        """Parse a Host header; None if it is not a subdomain of the gateway."""
        found = _HOST.fullmatch(host.lower())
        return cls(*found.groups()) if found else None

    @classmethod
    def of(cls, namespace: str, root: str, gateway: str) -> Subdomain:
        """Return the canonical subdomain of a root. Raises InvalidCid if it has none."""
        try:
            label = _label(namespace, root)
        except InvalidCid as error:
            raise InvalidCid(f'invalid path "/{namespace}/{root}": {error}') from None
        if len(label) > MAX_LABEL:
            raise InvalidCid(f"CID incompatible with DNS label length limit of {MAX_LABEL}")
        return cls(label, namespace, gateway)

    @property
    def root(self) -> str:
        """The CID, key or domain name."""
        if self.namespace == "ipfs" or "." in self.label:
            return self.label
        return "-".join(part.replace("-", ".") for part in self.label.split("--"))

    @property
    def prefix(self) -> str:
        """The content path of the root."""
        return f"/{self.namespace}/{self.root}"

    def link(self, path: str) -> str:
        """Return the URL of a content path for a client that is on this subdomain."""
        inside = path.startswith(f"{self.prefix}/")
        return (
            "/" + path.removeprefix(self.prefix).lstrip("/")
            if inside
            else f"//{self.gateway}{path}"
        )

    def __str__(self) -> str:
        return f"{self.label}.{self.namespace}.{self.gateway}"


def _label(namespace: str, root: str) -> str:
    if namespace == "ipfs":
        cid = CID.parse(root)
        cid = CID.v1(cid.codec, cid.multihash)
        return cid.encode("b" if len(cid.encode("b")) <= MAX_LABEL else "k")
    if is_domain(root):
        return root.lower().replace("-", "--").replace(".", "-")
    key = parse_name(root) if root.startswith("1") else CID.parse(root)
    return CID.v1(LIBP2P_KEY, key.multihash).encode("k")
