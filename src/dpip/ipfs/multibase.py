"""Multibase: text whose first letter names the encoding of the rest.

https://github.com/multiformats/multibase: base16 (f), base32 (b), base36 (k) and base58btc (z), in
which CIDs and IPNS names are written. Decoding is strict: each byte string has one text in each
base.
"""

from __future__ import annotations

import base64
from typing import TYPE_CHECKING

from .errors import InvalidCid

if TYPE_CHECKING:
    from collections.abc import Callable

MAX_TEXT = 1024
"""Maximum length in characters: the time for radix conversion grows with its square."""

_BASE36 = "0123456789abcdefghijklmnopqrstuvwxyz"
_BASE58 = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"


def encode(data: bytes, base: str = "b") -> str:
    """Encode `data` in the base with this prefix letter. The result includes the prefix."""
    if base not in _CODECS:
        raise InvalidCid(f"unknown multibase prefix {base!r}")
    return base + _CODECS[base][0](data)


def decode(text: str) -> bytes:
    """Decode a multibase text. Raises InvalidCid."""
    if not text or text[0] not in _CODECS:
        raise InvalidCid(f"not multibase text: {text[:20]!r}")
    if len(text) > MAX_TEXT:
        raise InvalidCid(f"multibase text of {len(text)} characters is too long")
    try:
        data = _CODECS[text[0]][1](text[1:])
    except ValueError:
        raise InvalidCid(f"not valid in base {text[0]!r}: {text[:80]!r}") from None
    if _CODECS[text[0]][0](data) != text[1:]:
        raise InvalidCid(f"not the canonical text in base {text[0]!r}: {text[:80]!r}")
    return data


def encode_base58(data: bytes) -> str:
    """Encode data as base58btc without a prefix, as in CIDv0 and old peer IDs."""
    return _to_radix(data, _BASE58)


def decode_base58(text: str) -> bytes:
    """Decode base58btc without a prefix. Raises InvalidCid."""
    if len(text) > MAX_TEXT:
        raise InvalidCid(f"base58 text of {len(text)} characters is too long")
    try:
        return _from_radix(text, _BASE58)
    except ValueError:
        raise InvalidCid(f"not base58: {text[:80]!r}") from None


def _to_radix(data: bytes, alphabet: str) -> str:
    radix = len(alphabet)
    zeros = len(data) - len(data.lstrip(b"\0"))
    number = int.from_bytes(data, "big")
    digits: list[str] = []
    while number:
        number, digit = divmod(number, radix)
        digits.append(alphabet[digit])
    return alphabet[0] * zeros + "".join(reversed(digits))


def _from_radix(text: str, alphabet: str) -> bytes:
    radix = len(alphabet)
    zeros = len(text) - len(text.lstrip(alphabet[0]))
    number = 0
    for letter in text:
        number = number * radix + alphabet.index(letter)
    return bytes(zeros) + number.to_bytes((number.bit_length() + 7) // 8, "big")


_CODECS: dict[str, tuple[Callable[[bytes], str], Callable[[str], bytes]]] = {
    "f": (bytes.hex, bytes.fromhex),
    "b": (
        lambda data: base64.b32encode(data).decode().rstrip("=").lower(),
        lambda text: base64.b32decode(text.upper() + "=" * (-len(text) % 8)),
    ),
    "k": (lambda data: _to_radix(data, _BASE36), lambda text: _from_radix(text, _BASE36)),
    "z": (encode_base58, decode_base58),
}
