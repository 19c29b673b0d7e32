"""ECDSA signatures (P-256): private keys, verification, and node ids derived from keys.

A signature is raw `r || s`, 32 bytes each, over SHA-256, in base64. A public key is the
base64 of its DER SubjectPublicKeyInfo, and the id of a node is the SHA-256 of that *text*.
"""

from __future__ import annotations

import base64
import binascii
from functools import lru_cache
from hashlib import sha256
from typing import TYPE_CHECKING

from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.utils import (
    Prehashed,
    decode_dss_signature,
    encode_dss_signature,
)

from .errors import UnreadableKey
from .files import write_atomically
from .rid import KoiNetNode

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

_ORDER = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
_ECDSA = ec.ECDSA(Prehashed(hashes.SHA256()))
_SIZE = 64


class PrivateKey:
    """The private key of a node, and its public key as text."""

    __slots__ = ("_key", "public_text")

    def __init__(self, key: ec.EllipticCurvePrivateKey) -> None:
        self._key = key
        der = key.public_key().public_bytes(
            serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
        )
        self.public_text = base64.b64encode(der).decode()

    @classmethod
    def generate(cls) -> PrivateKey:
        """Generate a new key."""
        return cls(ec.generate_private_key(ec.SECP256R1()))

    @classmethod
    def load(cls, path: Path, password: str | None = None) -> PrivateKey:
        """Read a PKCS#8 PEM file; raise UnreadableKey. An unencrypted key needs no password."""
        try:
            return cls.from_pem(path.read_bytes(), password, name=str(path))
        except OSError as error:
            raise UnreadableKey(f"{path}: {error}") from None

    @classmethod
    def from_pem(cls, pem: bytes, password: str | None = None, name: str = "the key") -> PrivateKey:
        """Like `load`, for the content of such a file. Errors call it `name`."""
        try:
            secret = password.encode() if password and b"ENCRYPTED" in pem else None
            key = serialization.load_pem_private_key(pem, secret)
        except TypeError:  # the key is encrypted, and no password was given
            raise UnreadableKey(
                f"{name} is encrypted: set PRIV_KEY_PASSWORD to its password"
            ) from None
        except ValueError as error:
            raise UnreadableKey(f"{name}: {error}") from None
        if not isinstance(key, ec.EllipticCurvePrivateKey) or key.curve.name != "secp256r1":
            raise UnreadableKey(f"{name}: not a key on the curve P-256")
        return cls(key)

    def save(self, path: Path, password: str | None = None) -> None:
        """Write the key to a new file that only its owner can read."""
        encryption: serialization.KeySerializationEncryption = serialization.NoEncryption()
        if password:
            encryption = serialization.BestAvailableEncryption(password.encode())
        pem = self._key.private_bytes(
            serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, encryption
        )
        write_atomically(path, pem)

    def sign(self, message: bytes) -> str:
        """Return the signature of a message, in base64."""
        return self.sign_digest(sha256(message).digest())

    def sign_digest(self, digest: bytes) -> str:
        """Return the signature of a SHA-256 digest, in base64."""
        r, s = decode_dss_signature(self._key.sign(digest, _ECDSA))
        return base64.b64encode(r.to_bytes(32, "big") + s.to_bytes(32, "big")).decode()

    def node_rid(self, name: str) -> KoiNetNode:
        """Return the RID of a node with this name and this key."""
        return KoiNetNode(name, key_id(self.public_text))


def key_id(public_text: str) -> str:
    """Return the node id for a public key."""
    return sha256(public_text.encode()).hexdigest()


def verifies(public_text: str, message: bytes, signature: str) -> bool:
    """Return whether a base64 signature of a message is valid; never raises."""
    return bool(verified(public_text, (message,), signature))


def verified(public_text: str, messages: Iterable[bytes], signature: str) -> bytes:
    """Return the replay token of a signature that is valid for one of the messages.

    Returns b"" if it is valid for none of them, or malformed; never raises.
    """
    halves = _halves(signature)
    key = _public_key(public_text)
    if halves is None or key is None:
        return b""
    der = encode_dss_signature(*halves)
    for message in messages:
        try:
            key.verify(der, sha256(message).digest(), _ECDSA)
        except InvalidSignature:
            continue
        return _token(*halves)
    return b""


def _token(r: int, s: int) -> bytes:
    """Return the same token for (r, s) and (r, n - s): each can be computed from the other."""
    return sha256(b"%d,%d" % (r, min(s, _ORDER - s))).digest()[:16]


def _halves(signature: str) -> tuple[int, int] | None:
    try:
        raw = base64.b64decode(signature, validate=True)
    except (binascii.Error, ValueError):
        return None
    if len(raw) != _SIZE:
        return None
    return int.from_bytes(raw[:32], "big"), int.from_bytes(raw[32:], "big")


@lru_cache(maxsize=4096)
def _public_key(public_text: str) -> ec.EllipticCurvePublicKey | None:
    try:
        key = serialization.load_der_public_key(base64.b64decode(public_text, validate=True))
    except (binascii.Error, ValueError, TypeError):
        return None
    if isinstance(key, ec.EllipticCurvePublicKey) and key.curve.name == "secp256r1":
        return key
    return None
