"""Checks a complete download against all that is known about the file."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

from dpip.home import disk_errors
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.digest_paths import blake2b_of
from dpip.store.checks.soundness import is_sound, wrong_hash

if TYPE_CHECKING:
    from pathlib import Path

    from dpip.cache.files.file_transfer import Transferred
    from dpip.store.catalog.file_records import FileRecord


async def verify(
    record: FileRecord, part: Path, result: Transferred, *, is_from_origin: bool
) -> str:
    """Return the BLAKE2b of a file that is right, or "" if it was not computed.

    Raises UpstreamInvalid for a wrong file.
    """
    blake2b = result.blake2b
    if record.required_blake2b:
        if not blake2b and (record.is_from_ipfs or not is_from_origin):
            # It was left for later, but only the bytes of the URL itself need no such proof.
            with disk_errors(part), part.open("rb") as file:
                blake2b = await asyncio.to_thread(blake2b_of, file)
        if blake2b and blake2b != record.required_blake2b:
            raise _mismatch(record, "its BLAKE2b differs from the one in its URL")
    if record.sha256 is not None and result.sha256 != record.sha256:
        raise _mismatch(record, f"expected SHA-256 {record.sha256}, got {result.sha256}")
    # Without a hash, the first download decides what everybody gets from now on. So at least the
    # archive's own checksums must hold.
    if not record.is_verifiable and not await asyncio.to_thread(is_sound, part, record.filename):
        raise UpstreamInvalid(
            f"{record.filename} is damaged, and the index gives no hash; it was not stored",
            retry_after=0,
        )
    # Some indexes give other hashes, as in a link that ends with `#md5=…`.
    if record.other_hashes:
        algorithm = await asyncio.to_thread(wrong_hash, part, record)
        if algorithm:
            raise _mismatch(record, f"its {algorithm} differs from the index")
    return blake2b


def _mismatch(record: FileRecord, detail: str) -> UpstreamInvalid:
    message = f"{record.filename}: hash mismatch: {detail}; the file was not stored"
    return UpstreamInvalid(message, retry_after=0, fault="wrong-hash")
