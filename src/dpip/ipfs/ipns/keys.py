"""Ed25519 keys and their IPNS names.

A libp2p key is a protobuf message with key type (1) and data (2). Ed25519 is type 1; the data of a
private key is the seed and the public key. An IPNS name is the CIDv1 (libp2p-key, identity hash) of
the public key's message, written in base36 (k51…).
https://specs.ipfs.tech/ipns/ipns-record/#ipns-keys
"""

from __future__ import annotations

import secrets
from typing import TYPE_CHECKING

from ..cid import CID, IDENTITY, LIBP2P_KEY
from ..codecs.protobuf import blob, fields, number
from ..errors import InvalidBlock, InvalidCid, InvalidKey
from ..multibase import decode_base58, encode_base58

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

ED25519 = 1


def is_signed_by(name: CID, signature: bytes, message: bytes) -> bool:
    """Return whether the key inside an IPNS name made the signature of the message.

    Raises InvalidKey if the name contains only a hash of the key.
    """
    from cryptography.exceptions import InvalidSignature
    from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PublicKey

    if name.hash_code != IDENTITY:
        raise InvalidKey(f"{name.encode('k')} contains only the hash of a key, not an Ed25519 key")
    public = _key_data(name.digest, 32)
    try:
        Ed25519PublicKey.from_public_bytes(public).verify(signature, message)
    except (InvalidSignature, ValueError):
        return False
    return True


class PrivateKey:
    """An Ed25519 private key. `repr` does not show the seed."""

    def __init__(self, key: Ed25519PrivateKey) -> None:
        self._key = key
        self.public = key.public_key().public_bytes_raw()
        self.name = CID.of(number(1, ED25519) + blob(2, self.public), LIBP2P_KEY, IDENTITY)
        """The IPNS name and peer ID of this key."""

    @classmethod
    def generate(cls) -> PrivateKey:
        """Create a new key."""
        return cls.from_seed(secrets.token_bytes(32))

    @classmethod
    def from_seed(cls, seed: bytes) -> PrivateKey:
        """Return the key for a 32-byte seed. Raises InvalidKey."""
        from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey

        try:
            return cls(Ed25519PrivateKey.from_private_bytes(seed))
        except ValueError:
            raise InvalidKey(f"an Ed25519 seed has 32 bytes, not {len(seed)}") from None

    @classmethod
    def from_protobuf(cls, data: bytes) -> PrivateKey:
        """Parse a libp2p PrivateKey message with an Ed25519 key, as `ipfs key export` writes it."""
        key_bytes = _key_data(data, 64)
        key = cls.from_seed(key_bytes[:32])
        if key.public != key_bytes[32:]:
            raise InvalidKey("the public key does not match the private key")
        return key

    @classmethod
    def from_pem(cls, data: bytes) -> PrivateKey:
        """Read an Ed25519 key from PKCS#8 PEM. Raises InvalidKey, also if it is encrypted."""
        from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
        from cryptography.hazmat.primitives.serialization import load_pem_private_key

        try:
            key = load_pem_private_key(data, None)
        except (TypeError, ValueError) as error:
            raise InvalidKey(f"cannot read the key: {error}") from None
        if not isinstance(key, Ed25519PrivateKey):
            raise InvalidKey("only Ed25519 keys are supported")
        return cls(key)

    def to_protobuf(self) -> bytes:
        """Return the unencrypted libp2p PrivateKey message, which Kubo can import."""
        return number(1, ED25519) + blob(2, self._key.private_bytes_raw() + self.public)

    def to_pem(self) -> bytes:
        """Return the key as unencrypted PKCS#8 PEM."""
        from cryptography.hazmat.primitives.serialization import (
            Encoding,
            NoEncryption,
            PrivateFormat,
        )

        return self._key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())

    def sign(self, message: bytes) -> bytes:
        """Return the 64-byte signature of exactly these bytes; no prefix is added."""
        return self._key.sign(message)


def parse_name(text: str) -> CID:
    """Parse an IPNS name, with or without "/ipns/": a CIDv1 in any base, or a peer ID (12D3…, Qm…).

    Raises InvalidCid if it is neither, or a CID with another codec.
    """
    name = text.removeprefix("/ipns/")
    if name.startswith(("1", "Qm")):
        return CID.from_bytes(CID.v1(LIBP2P_KEY, decode_base58(name)).raw)
    cid = CID.parse(name)
    if cid.codec != LIBP2P_KEY:
        raise InvalidCid(f"{text} is a {cid.codec_name} CID, not an IPNS name")
    return cid


def peer_id(name: CID) -> str:
    """Return an IPNS name as a peer ID in base58 (12D3…), which `parse_name` reads, too."""
    return encode_base58(name.multihash)


def _key_data(message: bytes, length: int) -> bytes:
    try:
        values = {field: value for field, _, value in fields(message)}
    except InvalidBlock as error:
        raise InvalidKey(f"not a libp2p key: {error}") from None
    kind, data = values.get(1), values.get(2)
    if kind != ED25519 or not isinstance(data, bytes):
        raise InvalidKey("only Ed25519 keys are supported")
    if len(data) != length:
        raise InvalidKey(f"an Ed25519 key has {length} bytes, not {len(data)}")
    return data
