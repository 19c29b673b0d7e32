from __future__ import annotations

import asyncio
import base64
import hashlib
from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from tests.simple.asking import ask, monitored
from tests.simple.small_wheel import METADATA, write_wheel
from tests.simple.upload_forms import CONTENT_TYPE, WHEEL, encode, parse

from dpip.simple.server.upload_server import UploadServer
from dpip.simple.upload import (
    MAX_FORM_BYTES,
    MAX_KEPT_BYTES,
    FileExists,
    TokenPermissions,
    Upload,
    UploadInvalid,
    UploadTooLarge,
    token_from_header,
)


@settings(max_examples=40, deadline=None)
@given(
    content=st.binary(max_size=300), size=st.integers(1, 400), text=st.text("ab \n√", max_size=9)
)
def test_form_can_be_split_anywhere(content: bytes, size: int, text: str) -> None:
    import tempfile

    with tempfile.TemporaryDirectory() as folder:
        into = Path(folder) / "f"
        form = parse(
            encode([("name", text), ("summary", "not kept"), ("name", "2")], content=content),
            into,
            size=size,
        )
        assert form.fields == {"name": [text, "2"]}
        assert into.read_bytes() == content
        assert (form.size, form.sha256) == (len(content), hashlib.sha256(content).hexdigest())


@pytest.mark.parametrize("cut", [3, 4, 30, 60])
def test_a_truncated_form_is_refused(cut: int, tmp_path: Path) -> None:
    with pytest.raises(UploadInvalid):
        parse(encode([("a", "b")])[:-cut], tmp_path / "f")


@pytest.mark.promise(name="availability")
def test_form_limits(tmp_path: Path) -> None:
    """The text fields of an upload have a total limit."""
    with pytest.raises(UploadTooLarge):
        parse(encode([], content=b"x" * 101), tmp_path / "f", limit=100)
    with pytest.raises(UploadTooLarge):
        parse(encode([("name", "b" * (MAX_KEPT_BYTES // 2))] * 3), tmp_path / "f", size=2**16)
    with pytest.raises(UploadTooLarge, match="over 2 MiB of metadata"):
        parse(encode([("a", "b" * (MAX_FORM_BYTES // 4))] * 5), tmp_path / "f", size=2**20)


@pytest.mark.parametrize(
    ("header", "secret"),
    [
        ("Basic " + base64.b64encode(b"__token__:s3").decode(), "s3"),
        ("Bearer s3", "s3"),
        ("Basic " + base64.b64encode(b"me:s3").decode(), None),
        ("Basic ???", None),
        ("Basic", None),
        ("", None),
    ],
)
def test_the_token_is_read_from_the_header(header: str, secret: str | None) -> None:
    assert token_from_header(header) == secret


class OneToken:
    def grant(self, secret: str) -> TokenPermissions | None:
        return TokenPermissions("me", frozenset({"small-thing"})) if secret == "s3" else None

    async def check_again(self, secret: str) -> TokenPermissions | None:
        return self.grant(secret)


class Kept:
    def __init__(self) -> None:
        self.files: dict[str, str] = {}

    async def accept(self, upload: Upload) -> str:
        held = self.files.setdefault(upload.distribution.filename, upload.sha256)
        if held != upload.sha256:
            raise FileExists(f"{upload.distribution.filename} already exists")
        return ""


def post(app: UploadServer, body: bytes, secret: str = "s3", method: str = "POST") -> int:
    headers = {"authorization": f"Bearer {secret}", "content-type": CONTENT_TYPE}
    answer = asyncio.run(ask(monitored(app.answer), "/legacy/", headers, method=method, body=body))
    # Without a length, the head would be sent ahead of the body.
    assert int(answer.headers["content-length"]) == len(answer.body)
    assert answer.headers["content-type"] == "text/plain; charset=utf-8"
    assert ("www-authenticate" in answer.headers) == (answer.status == 403)
    return answer.status


@pytest.fixture
def wheel(tmp_path: Path) -> bytes:
    return write_wheel(tmp_path / "made").read_bytes()


def test_upload_is_validated_and_stored_once(tmp_path: Path, wheel: bytes) -> None:
    kept = Kept()
    app = UploadServer(OneToken(), kept, tmp_path, max_file_size=2**20)
    digest = hashlib.sha256(wheel).hexdigest()
    body = encode([(":action", "file_upload"), ("sha256_digest", digest)], content=wheel)
    assert post(app, body) == 200
    assert kept.files == {WHEEL: digest}
    assert post(app, body) == 200, "repeating an upload is no error"
    for field in (
        ("md5_digest", hashlib.md5(wheel).hexdigest()),
        ("md5_digest", base64.urlsafe_b64encode(hashlib.md5(wheel).digest()).decode()),
        ("blake2_256_digest", hashlib.blake2b(wheel, digest_size=32).hexdigest().upper()),
    ):
        assert post(app, encode([field], content=wheel)) == 200
    other = write_wheel(tmp_path / "other", METADATA + b"more").read_bytes()
    assert post(app, encode([], content=other)) == 400
    assert [path.name for path in tmp_path.glob("upload-*")] == []


@pytest.mark.parametrize(
    ("fields", "filename", "status"),
    [
        ([("sha256_digest", "0" * 64)], WHEEL, 400),
        ([("md5_digest", "0" * 32)], WHEEL, 400),
        ([("blake2_256_digest", "0" * 64)], WHEEL, 400),
        ([("name", "other")], WHEEL, 400),
        ([(":action", "submit")], WHEEL, 400),
        ([("attestations", "{}")], WHEEL, 400),
        ([("attestations", "[")], WHEEL, 400),
        ([("attestations", "[NaN]")], WHEEL, 400),
        ([], "../" + WHEEL, 400),
        ([], "small_thing-2.0-py3-none-any.whl", 400),
    ],
)
def test_inconsistent_upload_is_rejected(
    fields: list[tuple[str, str]], filename: str, status: int, tmp_path: Path, wheel: bytes
) -> None:
    kept = Kept()
    app = UploadServer(OneToken(), kept, tmp_path, max_file_size=2**20)
    assert post(app, encode(fields, filename, wheel)) == status
    assert kept.files == {}


@pytest.mark.promise(name="removals")
def test_an_upload_that_is_open_ends_with_its_token(tmp_path: Path, wheel: bytes) -> None:
    def has_arrived() -> bool:
        return any(tmp_path.glob("upload-*/content"))

    class RevokedWhileTheFileArrives(OneToken):
        # As on another server of a team: `grant` still has its copy of the token.
        async def check_again(self, secret: str) -> TokenPermissions | None:
            return None if has_arrived() else self.grant(secret)

    kept = Kept()
    app = UploadServer(RevokedWhileTheFileArrives(), kept, tmp_path, max_file_size=2**20)
    assert post(app, encode([], content=wheel)) == 403
    assert kept.files == {}


def test_upload_requires_a_token_for_the_project(tmp_path: Path, wheel: bytes) -> None:
    app = UploadServer(OneToken(), Kept(), tmp_path, max_file_size=2**20)
    assert post(app, encode([], content=wheel), secret="guess") == 403
    stranger = write_wheel(
        tmp_path / "x", METADATA.replace(b"Small.Thing", b"big"), "big-1.0.dist-info"
    )
    body = encode([], "big-1.0-py3-none-any.whl", stranger.read_bytes())
    assert post(app, body) == 403
    assert post(app, b"", method="GET") == 405
