"""Upload API (`twine upload`, `uv publish`): authentication, validation and storage.

`check` validates the form and the uploaded file, which `server/upload_server.py` then passes to an
`UploadReceiver`. Uploading the same file again succeeds, so that an interrupted release can be
repeated. Other content under the same name is rejected.

This is apart from `server/`, because commands add files with it and must not load Starlette.
"""

from __future__ import annotations

import base64
import hashlib
from dataclasses import dataclass, field
from email.message import Message
from typing import TYPE_CHECKING, Any, BinaryIO, Protocol

import msgspec
from python_multipart.exceptions import ParseError
from python_multipart.multipart import MultipartParser

from dpip.base.errors import DpipError
from dpip.base.units import format_limit
from dpip.simple.archive_metadata import (
    SHORTEN_DESCRIPTION,
    TOO_MUCH_METADATA,
    Distribution,
    parse_filename,
    read_distribution,
)
from dpip.simple.names import normalize
from dpip.simple.routing import PRIVATE, Routes

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Callable
    from concurrent.futures import Executor
    from pathlib import Path


# Form parser. The upload API is not standardized; twine, `uv publish` and flit send text fields,
# some of them repeated, and one file field named `content`. The file is written to disk and hashed.
# Most text fields repeat the file's metadata. Only those that `check` reads are kept, so that a
# form which is never finished holds little memory.


MAX_FIELDS = 2_000
MAX_FORM_BYTES = 16 * 2**20
"""The limit for all but the file: the text fields, and the headers of all parts."""
KEPT_FIELDS = frozenset(
    {":action", "name", "attestations", "sha256_digest", "md5_digest", "blake2_256_digest"}
)
MAX_KEPT_BYTES = 2**18
"""For all kept fields together. An attestation has about ten kilobytes."""
MAX_HEADER_BYTES, MAX_PARAMETERS = 2**10, 8
"""For one header. The parser of parameters takes quadratic time in their number."""
FILE_FIELD = "content"


class UploadInvalid(DpipError):
    """The upload is not a valid form, or its fields contradict each other."""

    slug = "upload-invalid"
    http_status = 400
    side = "theirs"


class UploadTooLarge(DpipError):
    """The uploaded file or one of its fields is too large."""

    slug = "upload-too-large"
    http_status = 413
    side = "theirs"


@dataclass(slots=True)
class UploadForm:
    """A parsed form: text fields, and name, size and SHA-256 of the file."""

    fields: dict[str, list[str]] = field(default_factory=dict)
    """The values of each of `KEPT_FIELDS`, in order, because a field may be repeated."""
    filename: str = ""
    """The name that the client has given the file."""
    size: int = 0
    """The number of bytes of the file that were received."""
    sha256: str = ""
    """The SHA-256 of those bytes in hexadecimal."""

    def first(self, name: str) -> str:
        """Return the first value of a field, or an empty string."""
        return self.fields.get(name, [""])[0]


def boundary_of(content_type: str) -> bytes:
    """Return the boundary of a multipart/form-data content type. Raises UploadInvalid."""
    message = Message()
    message["Content-Type"] = _checked_header(content_type)
    boundary = message.get_boundary()
    if message.get_content_type() != "multipart/form-data" or not boundary:
        raise UploadInvalid("uploads must be multipart/form-data", hint="use twine")
    return boundary.encode("latin-1", "replace")


def _checked_header(value: str) -> str:
    if len(value) > MAX_HEADER_BYTES or value.count(";") > MAX_PARAMETERS:
        raise UploadInvalid(
            "a header of the form is too long, or has too many parameters: the limit is"
            f" {format_limit(MAX_HEADER_BYTES)}, and {MAX_PARAMETERS} parameters",
            hint="use twine",
        )
    return value


async def read_form(
    body: AsyncIterator[bytes],
    content_type: str,
    into: Path,
    *,
    max_file_size: int,
    threads: Executor | None = None,
) -> UploadForm:
    """Parse `body`, write the file to the path `into`, and return the form.

    Raises UploadInvalid if the form is malformed or truncated, and UploadTooLarge if a limit is
    exceeded.

    Args:
        content_type: The value of the header, which has the boundary.
        into: The file to create or overwrite. The caller deletes it, also after an error.
        max_file_size: The limit for the file, in bytes.
        threads: Where the body is parsed; None is the event loop's default pool. A body that is
            full of near matches of its boundary takes a second for every few megabytes.
    """
    import asyncio  # noqa: PLC0415 - slow, and commands that add files read no forms

    loop = asyncio.get_running_loop()
    with into.open("wb") as out:
        reader = _Reader(out, max_file_size)
        parser = MultipartParser(boundary_of(content_type), reader.callbacks())  # type: ignore[arg-type]
        try:
            async for chunk in body:
                await loop.run_in_executor(threads, parser.write, chunk)
            parser.finalize()
        except ParseError as error:
            raise UploadInvalid(f"malformed form: {error}") from None
    return reader.result()


class _Reader:
    """Callbacks for the multipart parser."""

    def __init__(self, out: BinaryIO, max_file_size: int) -> None:
        self._out = out
        self._limit = max_file_size
        self._hash = hashlib.sha256()
        self._form = UploadForm()
        self._header = bytearray()
        self._headers = Message()
        self._value = bytearray()
        self._count = 0
        self._form_bytes = 0
        self._kept_bytes = 0
        self._name = ""
        self._text = bytearray()
        self._complete = False

    def callbacks(self) -> dict[str, object]:
        """Return the callbacks by name."""
        return {
            "on_part_begin": self._begin,
            "on_header_field": self._on_header_field,
            "on_header_value": self._on_header_value,
            "on_header_end": self._on_header_end,
            "on_headers_finished": self._on_headers,
            "on_part_data": self._on_data,
            "on_part_end": self._end,
            "on_end": self._finish,
        }

    def result(self) -> UploadForm:
        """Return the form. Raises UploadInvalid if it is incomplete or has no file."""
        if not self._complete:
            raise UploadInvalid("the upload is incomplete", hint="try again")
        if not self._form.filename:
            raise UploadInvalid(f"the form has no file in the field {FILE_FIELD!r}")
        self._form.sha256 = self._hash.hexdigest()
        return self._form

    def _begin(self) -> None:
        self._count += 1
        if self._count > MAX_FIELDS:
            raise UploadTooLarge(
                f"the form has more than {MAX_FIELDS:,} fields",
                hint="each classifier and each requirement is one; remove some from the project",
            )
        self._headers, self._name = Message(), ""
        self._text.clear()

    def _on_header_field(self, data: bytes, start: int, end: int) -> None:
        self._spend(end - start)
        self._header += data[start:end]

    def _on_header_value(self, data: bytes, start: int, end: int) -> None:
        self._spend(end - start)
        self._value += data[start:end]

    def _on_header_end(self) -> None:
        value = _checked_header(self._value.decode("utf-8", "replace"))
        self._headers[self._header.decode("latin-1")] = value
        self._header.clear()
        self._value.clear()

    def _on_headers(self) -> None:
        name = self._headers.get_param("name", header="content-disposition")
        if not isinstance(name, str):
            raise UploadInvalid("a part of the form has no name")
        self._name = name
        if name == FILE_FIELD:
            if self._form.filename:
                raise UploadInvalid("an upload must have exactly one file")
            self._form.filename = self._headers.get_filename("")

    def _on_data(self, data: bytes, start: int, end: int) -> None:
        part = memoryview(data)[start:end]
        if self._name == FILE_FIELD:
            self._write(part)
            return
        self._spend(len(part))
        if self._name in KEPT_FIELDS:
            self._kept_bytes += len(part)
            if self._kept_bytes > MAX_KEPT_BYTES:
                raise UploadTooLarge(
                    f"the field {self._name!r} is too large: the limit is"
                    f" {format_limit(MAX_KEPT_BYTES)} for the name, hashes and attestations",
                    hint="upload the file with fewer attestations",
                )
            self._text += part

    def _spend(self, size: int) -> None:
        self._form_bytes += size
        if self._form_bytes > MAX_FORM_BYTES:
            # The fields repeat the file's metadata, so the lower limit for that is the one to meet.
            raise UploadTooLarge(f"the upload has {TOO_MUCH_METADATA}", hint=SHORTEN_DESCRIPTION)

    def _write(self, part: memoryview) -> None:
        self._form.size += len(part)
        if self._form.size > self._limit:
            raise UploadTooLarge(
                f"the file is larger than {format_limit(self._limit)}",
                hint="increase the server's setting max_file_size to allow it",
            )
        self._hash.update(part)
        self._out.write(part)

    def _end(self) -> None:
        if self._name in KEPT_FIELDS:
            text = self._text.decode("utf-8", "replace")
            self._form.fields.setdefault(self._name, []).append(text)

    def _finish(self) -> None:
        self._complete = True


TOKEN_USER = "__token__"
_OTHER_DIGESTS: dict[str, Callable[[], Any]] = {
    "md5_digest": lambda: hashlib.md5(usedforsecurity=False),
    "blake2_256_digest": lambda: hashlib.blake2b(digest_size=32),
}


class UploadForbidden(DpipError):
    """The token is missing or invalid, or not valid for this project."""

    slug = "upload-forbidden"
    http_status = 403
    default_hint = "use the name __token__ and a token from `dpip private token add`"


class FileExists(DpipError):
    """Another file with this name was released before. Released files cannot be changed."""

    slug = "file-already-exists"
    http_status = 400
    default_hint = "release a new version"


@dataclass(frozen=True, slots=True)
class TokenPermissions:
    """Permissions of a token: normalized names and prefixes for uploads, or None for all."""

    owner: str
    """The name under which uploads with this token are recorded."""
    projects: frozenset[str] | None = None
    """Patterns such as "tool" and "acme-*"."""
    pipeline: str = ""
    """For the token of a CI job: a name that all jobs of its repository share."""

    def covers(self, project: str) -> bool:
        """Return whether the token is valid for a project, in any spelling."""
        if self.projects is None:
            return True
        routes = Routes.from_patterns(dict.fromkeys(self.projects, PRIVATE))
        return routes.source_of(normalize(project)) == PRIVATE


@dataclass(frozen=True, slots=True)
class Upload:
    """A validated upload. `path` is a temporary file that the receiver may move.

    `is_named` is True if the token names this very project.
    """

    distribution: Distribution
    """The name, version and metadata that were read from the file."""
    path: Path
    size: int
    """The size of the whole file in bytes."""
    sha256: str
    """The SHA-256 of the file in hexadecimal."""
    owner: str
    """The owner of the token that was used."""
    attestations: str | None = None
    """A JSON list of attestations (PEP 740); None if the client sent none."""
    is_named: bool = False


class TokenStore(Protocol):
    """Upload tokens."""

    def grant(self, secret: str) -> TokenPermissions | None:
        """Return the permissions of a token, or None if it is invalid.

        Compares in constant time.
        """
        ...

    async def check_again(self, secret: str) -> TokenPermissions | None:
        """Return the same as `grant`, after asking whether another server has ended the token."""
        ...


class UploadReceiver(Protocol):
    """Stores validated uploads."""

    async def accept(self, upload: Upload) -> str:
        """Store the file durably and add it to its project page; return a warning, or "".

        Uploading the same file again succeeds. Raises FileExists if the name has other content, and
        UploadForbidden if the project belongs to another source. The temporary file of `upload` may
        be moved.
        """
        ...


def token_digest(secret: str) -> str:
    """Return the SHA-256 under which a token is stored. Tokens are too long to need a slow hash."""
    return hashlib.sha256(secret.encode()).hexdigest()


def token_from_header(authorization: str) -> str | None:
    """Return the token from an Authorization header: Basic `__token__:TOKEN`, or Bearer.

    `authorization` is empty if there is no such header.
    """
    scheme, _, value = authorization.partition(" ")
    if scheme.lower() == "bearer":
        return value.strip() or None
    if scheme.lower() != "basic":
        return None
    try:
        user, _, secret = base64.b64decode(value, validate=True).decode().partition(":")
    except ValueError:
        return None
    return secret if user == TOKEN_USER and secret else None


def check(form: UploadForm, path: Path, grant: TokenPermissions) -> Upload:
    """Validate an upload: form, file name and metadata must agree.

    `form` and the file at `path` are from `read_form`. Raises UploadInvalid, and UploadForbidden if
    the token is not valid for the project.
    """
    if form.first(":action") not in {"", "file_upload"}:
        raise UploadInvalid(f"unknown action {form.first(':action')!r}")
    # The name comes first, because reading the archive is costly.
    project = parse_filename(form.filename)[0]
    if normalize(form.first("name") or project) != project:
        raise UploadInvalid(f"the file belongs to {project!r}, not to {form.first('name')!r}")
    if not grant.covers(project):
        raise UploadForbidden(
            f"this token is not valid for {project!r}",
            hint="on the server, create one with `dpip private token add NAME --project PROJECT`,"
            " or add a trust rule for this project",
        )
    _check_digests(form, path)
    distribution = read_distribution(path, form.filename)
    attestations = _attestations(form.first("attestations"))
    return Upload(
        distribution, path, form.size, form.sha256, grant.owner, attestations,
        is_named=normalize(distribution.name) in (grant.projects or ()),
    )  # fmt: skip


def _check_digests(form: UploadForm, path: Path) -> None:
    """Raise UploadInvalid unless the file has all digests that the form names."""
    if form.first("sha256_digest").lower() not in {"", form.sha256}:
        raise UploadInvalid("the file does not match its sha256_digest")
    for name, new_hash in _OTHER_DIGESTS.items():
        if claimed := form.first(name):
            with path.open("rb") as file:
                digest = hashlib.file_digest(file, new_hash).digest()
            # Tools send hexadecimal digits, but PyPI's documentation asks for MD5 in base64.
            in_base64 = base64.urlsafe_b64encode(digest).decode().rstrip("=")
            if claimed.lower() != digest.hex() and claimed.rstrip("=") != in_base64:
                raise UploadInvalid(f"the file does not match its {name}")


def _attestations(text: str) -> str | None:
    """Return the attestations (PEP 740) as they were sent, or None. They must be a JSON list."""
    if not text:
        return None
    try:
        # Not `json`, which accepts more than what reads them again, such as NaN.
        value = msgspec.json.decode(text)
    except (msgspec.DecodeError, RecursionError):
        value = None
    if not isinstance(value, list):
        raise UploadInvalid("attestations must be a JSON list (PEP 740)")
    return text
