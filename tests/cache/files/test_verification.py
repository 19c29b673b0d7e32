"""A finished download is compared with each hash that is known of it."""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
from pathlib import Path
from typing import Any

import pytest
from tests.cache.homes import Mirror
from tests.ipfs.conformance.archive_store import put
from tests.lib.stand_ins import raising
from tests.lib.wheels import wheel

from dpip.cache.files.file_transfer import Transferred
from dpip.cache.files.partial_download import PartWriter, download_id
from dpip.cache.files.verification import verify
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.digest_paths import DIGEST_KEY, DigestPath
from dpip.store.catalog.file_records import PUBLIC_URLS, FileRecord

LAMP, FORGED = wheel("lamp", "1.0"), wheel("lamp", "1.0", size=9)
BLAKE2B = hashlib.blake2b(LAMP.content, digest_size=32).hexdigest()
BY_DIGEST = (
    f"https://files.example/packages/{BLAKE2B[:2]}/{BLAKE2B[2:4]}/{BLAKE2B[4:]}/{LAMP.filename}"
)


@pytest.mark.parametrize(
    ("known", "wrong"),
    [
        pytest.param({"sha256": LAMP.sha256}, FORGED.content, id="sha256"),
        pytest.param(
            {"other_hashes": f"md5={hashlib.md5(LAMP.content).hexdigest()}"},
            FORGED.content,
            id="md5",
        ),
        pytest.param(
            {"key": DIGEST_KEY + BLAKE2B, "url": BY_DIGEST, "index_url": PUBLIC_URLS},
            FORGED.content,
            id="digest in the URL",
        ),
        pytest.param({}, LAMP.content[:-30], id="no hash"),
    ],
)
def test_other_bytes_are_refused(tmp_path: Path, known: dict[str, Any], wrong: bytes) -> None:
    record = FileRecord("url-1", LAMP.filename, "lamp", "https://files.example/")._replace(**known)

    def check(content: bytes) -> None:
        (part := tmp_path / "part").write_bytes(content)
        result = Transferred(hashlib.sha256(content).hexdigest(), cid=None, blake2b="")
        asyncio.run(verify(record, part, result, is_from_origin=False))

    check(LAMP.content)
    with pytest.raises(UpstreamInvalid):
        check(wrong)


@pytest.mark.parametrize(
    ("on_disk", "kept"),
    [
        (b"firstsecond", b"firstsecond"),
        (b"firstsecXnd", b"first"),
        (b"firstsec", b"first"),
        (b"firstsecond\0\0", b"firstsecond"),
    ],
)
def test_a_download_resumes_only_after_bytes_that_were_written_whole(
    tmp_path: Path, on_disk: bytes, kept: bytes
) -> None:
    part = tmp_path / "a.part"

    async def append(data: bytes) -> None:
        writer = PartWriter(part, lambda _: None)
        await writer.resume()
        await writer.write(data)
        await writer.close()

    asyncio.run(append(b"first"))
    asyncio.run(append(b"second"))
    part.write_bytes(on_disk)
    asyncio.run(append(b"1"))
    asyncio.run(append(b"2"))
    assert part.read_bytes() == kept + b"12"


def test_claims_of_different_hosts_share_no_download() -> None:
    places = [("", "a"), ("https://extra.example/", "a"), (PUBLIC_URLS, "a"), (PUBLIC_URLS, "b")]
    assert (
        len({download_id(FileRecord("key", "", "", url, index_url=index)) for index, url in places})
        == 4
    )


@pytest.mark.parametrize(
    ("sha256", "is_complete"),
    [(LAMP.sha256, True), (None, True), (FORGED.sha256, False)],
    ids=["right", "none", "wrong"],
)
def test_a_file_that_cannot_be_stored_ends_only_with_the_right_hash(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch, sha256: str | None, is_complete: bool
) -> None:
    monkeypatch.setattr("tests.cache.fakes.PIECE", 99)
    file, received = mirror.index.add("lamp", LAMP.filename, LAMP.content), bytearray()
    record = FileRecord("key", LAMP.filename, "lamp", file.url, sha256)

    async def receive() -> None:
        with contextlib.suppress(UpstreamInvalid):
            async for chunk in mirror.files()._checked(record, []):
                received.extend(chunk)

    asyncio.run(receive())
    assert (received == LAMP.content) == is_complete
    # No client may resume after wrong bytes.
    assert mirror.downloader.editions.get("key") == (0 if is_complete else 1)


def test_a_stored_file_that_cannot_be_read_does_not_stand_in_for_a_url(
    mirror: Mirror, monkeypatch: pytest.MonkeyPatch
) -> None:
    put(mirror.archives, LAMP.content, LAMP.filename)
    monkeypatch.setattr("dpip.cache.files.files.blake2b_of", raising(OSError()))
    assert asyncio.run(
        mirror.files().is_other_than(LAMP.sha256, DigestPath(BLAKE2B, LAMP.filename))
    )
