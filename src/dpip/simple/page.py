"""A project page on its way through a node: the request, the index's response, and the answer.

Most pages pass unchanged, and a large one takes a tenth of a second to decode. So a `Page` holds
its content in the form in which it arrived or was stored, and decodes it only for those who read
`project`. A filter is a function from a project to a project, and is put off in the same way.

Whatever adds, removes or yanks files records a `PageStep`, with its name and its reason.
Which files it has changed is computed only for `dpip rules explain` and for the debug log.
"""

from __future__ import annotations

import contextlib
import enum
import hashlib
import logging
import re
from dataclasses import dataclass, field, replace
from functools import cached_property
from typing import TYPE_CHECKING, NamedTuple, Protocol, TypeVar

import msgspec

from dpip.base.http import caching
from dpip.simple.codecs import html_codec, json_codec
from dpip.simple.model import MEDIA_PREFIX
from dpip.simple.repository import UpstreamInvalid

if TYPE_CHECKING:
    from collections.abc import AsyncIterator, Awaitable, Callable, Hashable, Iterator, Sequence

    from dpip.simple.model import ChooseFiles, File, Project, ProjectEntry

log = logging.getLogger(__name__)
T = TypeVar("T")
HEADERS = (
    "age", "cache-control", "content-type", "etag", "last-modified", "location", "retry-after",
    "vary", "warning", "www-authenticate", "x-pypi-last-serial",
)  # fmt: skip
"""The headers that mean something to a package tool."""
PARTIAL_WARNING = '110 - "Response is Stale", 214 - "Transformation Applied"'
"""The header `warning` of a page that lists only the files which a cache still has."""
_JSON = frozenset({f"{MEDIA_PREFIX}v1+json", "application/json"})
_HTML = frozenset({f"{MEDIA_PREFIX}v1+html", "text/html", "application/xhtml+xml"})
_CHARSET = re.compile(r"""charset=["']?((?:utf|iso|windows|cp|latin)[\w-]{1,20})""", re.IGNORECASE)
"""Not every codec of Python is an encoding of text, or takes linear time."""


class RunInThread(Protocol):
    """A function like `asyncio.to_thread`."""

    def __call__(self, work: Callable[[], T], /) -> Awaitable[T]:
        """Call `work`, which blocks, and return its result."""
        ...


class Freshness(enum.Enum):
    """How current a page must be. Clients say so with Cache-Control (RFC 9111, 5.2.1)."""

    RECENT = "the index has confirmed it lately"
    CONFIRMED = "the index confirms it now: max-age=0 or no-cache"
    RELOADED = "the index sends or confirms it for this very request, past all caches"
    STORED = "nobody is asked, and only what is stored here is listed: only-if-cached"


class Purpose(enum.Enum):
    """What a client does with a page. That matters while not all files can be downloaded."""

    INSTALL = "it takes the newest file that fits, and fails if that cannot be downloaded"
    LOCK = "it copies all files of a release into a lock file"
    INSPECT = "it wants to know what the index lists"


@dataclass(frozen=True, slots=True)
class LockedFiles:
    """The SHA-256 hashes that the lock file of a client has for one project.

    `are_public`: none of them can be from a secret index, so others may be asked for them.
    """

    hashes: frozenset[str] = frozenset()
    """In hexadecimal, without the name of the algorithm."""
    are_public: bool = False


LOCKED_FILES = "dpip.locked_files"
"""Key of the `LockedFiles` in the scope of an HTTP request. A server sets it if it trusts them."""


def without_turn(_page: Page) -> contextlib.AbstractAsyncContextManager[RunInThread]:
    """The `PageRequest.turn` of the node's own requests: it never waits."""
    import asyncio  # noqa: PLC0415 - slow, and commands that read the catalog do without it

    return contextlib.nullcontext(asyncio.to_thread)


@dataclass(frozen=True, slots=True)
class PageRequest:
    """A request for the page of a project, whose `name` is normalized.

    `confirmed_since` is when the client's install began, in seconds since the epoch. A page that
    was confirmed after that is current enough, whatever `freshness` says.

    `is_anonymous`: the client may be anybody, and asks for another index than the node's own.

    `prefers_unyanked`: for `==2.0`, the client is known to take 2.0 and not a yanked `2.0+cpu`.
    """

    name: str
    freshness: Freshness = Freshness.RECENT
    purpose: Purpose = Purpose.INSPECT
    """Whether the client installs from the page, locks it, or only inspects it."""
    confirmed_since: float | None = None
    locked: LockedFiles = LockedFiles()
    """The hashes in the client's lock file, by which deleted files are put back."""
    is_anonymous: bool = False
    prefers_unyanked: bool = False
    wants_deleted: bool = False
    """Whether deleted files are put back even if the purpose is INSPECT."""
    is_for_explanation: bool = False
    """No client has asked for the page, so it does not count as a use of the project."""
    turn: Callable[[Page], contextlib.AbstractAsyncContextManager[RunInThread]] = field(
        default=without_turn, compare=False
    )
    """The client's `PageWorkers.turn`. A filter that goes through all files does so inside it."""


@dataclass(frozen=True, slots=True)
class Validators:
    """ETag and Last-Modified headers of a response, and its `PageResponse.sender`."""

    etag: str | None = None
    """As the server sent it, with its quotes; None if it sent none."""
    last_modified: str | None = None
    """An HTTP date as the server sent it; None if it sent none."""
    sender: str = ""
    """Who has passed the response on; empty if it came from the index itself."""


class PageResponse(msgspec.Struct, frozen=True, dict=True):
    """Status, `HEADERS` and decompressed body of the response from `url`.

    An index may answer differently if the request accepts JSON, or has credentials.
    """

    url: str
    status: int
    """The HTTP status code, which may be that of an error."""
    headers: dict[str, str]
    """Values by lower-case name."""
    body: bytes = b""
    """Empty for a response such as 304."""
    accepts_json: bool = True
    """Whether the request accepted JSON (PEP 691)."""
    has_credentials: bool = msgspec.field(default=False, name="has_login")  # The stored name.
    """Whether the request had credentials."""
    cookies: tuple[str, ...] = ()
    """The Set-Cookie headers. They are for one client, and are never stored."""
    sender: str = ""
    """Who claims that the index has sent this; empty if that is certain. See `senders.py`."""
    etag_of_body: str = ""
    """Set only by `without_body`, in place of the body."""

    @classmethod
    def of_project(cls, index_url: str, page: Project, warning: str = "") -> PageResponse:
        """Return a response in JSON, as if an index had sent a page that was made here.

        Args:
            index_url: The URL of that index, which ends with a slash.
            page: The project, with absolute URLs.
            warning: The value of the header `Warning`, if the page is stale.
        """
        headers = {"content-type": f"{MEDIA_PREFIX}v1+json"}
        if warning:
            headers["warning"] = warning
        return cls(f"{index_url}{page.name}/", 200, headers, json_codec.encode_json_page(page))

    @property
    def size(self) -> int:
        """Bytes of the body."""
        return len(self.body)

    @property
    def content_type(self) -> str:
        """The media type, without parameters."""
        return self.headers.get("content-type", "").partition(";")[0].strip().lower()

    @property
    def is_json(self) -> bool:
        """Whether the body is JSON (PEP 691). Raises UpstreamInvalid unless it is that or HTML."""
        if self.content_type not in _JSON | _HTML:
            raise UpstreamInvalid(f"{self.url} sent {self.content_type!r} instead of an index page")
        return self.content_type in _JSON

    @property
    def is_stale(self) -> bool:
        """Whether the server is a cache, such as another node, that could not ask its index."""
        return self.headers.get("warning", "").startswith("110")

    @property
    def is_partial(self) -> bool:
        """Whether it is stale, and may also lack files that the index has listed for long."""
        return self.headers.get("warning") == PARTIAL_WARNING

    @property
    def max_age(self) -> int:
        """Seconds for which the index allows caches to use the response (RFC 9111)."""
        return caching.max_age(self.headers)

    @cached_property
    def own_etag(self) -> str:
        """An ETag made from the body, for a page whose index has sent none that counts."""
        return self.etag_of_body or etag_of(self.body)

    @cached_property
    def digest(self) -> str:
        """A SHA-256 of all that the page says: its body, its serial, and the base of its links."""
        digest = hashlib.sha256(ascii((self.url, self.headers.get("x-pypi-last-serial"))).encode())
        digest.update(self.body)
        return digest.hexdigest()

    def without_body(self) -> PageResponse:
        """Return all that it takes to answer "not modified"."""
        return msgspec.structs.replace(self, body=b"", etag_of_body=self.own_etag)

    def with_chosen_files(self, choose: ChooseFiles) -> PageResponse:
        """Return the response with the chosen files, and few others. That decodes much faster."""
        codec = json_codec if self.is_json else html_codec
        return msgspec.structs.replace(self, body=codec.with_chosen_files(self.body, choose))

    def with_files_named(self, filename: str) -> PageResponse:
        """Return `with_chosen_files` for one decoded name, such as `lamp-1.0+cpu.tar.gz`."""
        return self.with_chosen_files(lambda links: [link.filename == filename for link in links])

    def decode(self, name: str) -> Project:
        """Return the page of the project `name`, with absolute URLs. Raises UpstreamInvalid."""
        if not self.body.strip():
            raise UpstreamInvalid(f"{self.url} sent an empty page")
        if self.is_json:
            project = replace(json_codec.decode_json_page(self.body, base_url=self.url), name=name)
        else:
            named = _CHARSET.search(self.headers["content-type"])
            project = html_codec.decode_html_page(
                self.body, name=name, base_url=self.url, charset=named[1] if named else "utf-8"
            )
        if project.last_serial is None:
            serial = json_codec.serial_of(self.headers.get("x-pypi-last-serial"))
            return replace(project, last_serial=serial)
        return project


def etag_of(body: bytes) -> str:
    """Return an ETag, with its quotes, that only this body has."""
    return f'"dpip-{hashlib.sha256(body).hexdigest()[:24]}"'


class PageContent(Protocol):
    """What a page says. Its properties may block the first time, and never change."""

    @property
    def version(self) -> Hashable:
        """A value that no other content has. It is known without decoding anything."""
        ...

    @property
    def size(self) -> int:
        """About how many bytes the page has, uncompressed. It is known without decoding."""
        ...

    @property
    def project(self) -> Project:
        """The page with the URLs of its index. Raises UpstreamInvalid."""
        ...

    @property
    def response(self) -> PageResponse | None:
        """The page as its index has sent it; None if no index has sent it in this form."""
        ...

    @property
    def head(self) -> PageResponse | None:
        """The `response`, which may lack its body. This never takes long."""
        ...

    def forget_decoded(self) -> None:
        """Free the memory of `project`, if it can be decoded again."""
        ...


class WithheldRelease(NamedTuple):
    """A release of which rules have left no file on a page. `reason` is one line for the user."""

    version: str
    """The version of the release, such as "3.1"."""
    reason: str
    upload_time: str | None
    """In ISO 8601 and UTC; None if the index does not say."""


class FileAction(enum.StrEnum):
    """What a step does to a file of a page."""

    ADDED = "added"
    REMOVED = "removed"
    YANKED = "yanked"


class StepReason(NamedTuple):
    """Why a step has changed a file, for the user. `step` is its name, such as "mirror"."""

    step: str
    text: str
    """A clause about the file, such as "it is not stored"."""
    hint: str = ""
    """What the user can do about it; may be empty."""


class FileChange(NamedTuple):
    """A file that a step has added, removed or yanked."""

    action: FileAction
    """One of `PageStep.candidates` that was not added counts as REMOVED."""
    file: File
    """As the page lists it, or would have listed it."""
    why: StepReason
    """The name of the step, and its reason for this file."""


class PageStep(NamedTuple):
    """One change of a page on its way from the index to a client."""

    before: Project
    """The page that the step has got."""
    after: Project
    """The page that it has made."""
    why: StepReason | Callable[[FileAction, str], StepReason]
    """One reason for all files, or a function of the action and the file's name."""
    candidates: Sequence[File] = ()
    """Files that the step may add. Those that it has not added count as removed."""

    def changes(self) -> Iterator[FileChange]:
        """Yield the differences between the two pages. This takes time for a large page."""
        before, after = _by_name(self.before), _by_name(self.after)
        for file in (*self.before.files, *self.candidates):
            if _same_file(file, after) is None:
                yield self._change(FileAction.REMOVED, file)
        for file in self.after.files:
            if (earlier := _same_file(file, before)) is None:
                yield self._change(FileAction.ADDED, file)
            elif file.yanked is not None and earlier.yanked is None:
                yield self._change(FileAction.YANKED, file)

    def _change(self, action: FileAction, file: File) -> FileChange:
        why = self.why if isinstance(self.why, StepReason) else self.why(action, file.filename)
        return FileChange(action, file, why)


def _by_name(page: Project) -> dict[str, list[File]]:
    """Return the files of a page by name. Nothing keeps an index from listing a name twice."""
    files: dict[str, list[File]] = {}
    for file in page.files:
        files.setdefault(file.filename, []).append(file)
    return files


def _same_file(file: File, page: dict[str, list[File]]) -> File | None:
    """Return the entry of a file on another page. A step may have supplied a missing hash."""
    named = page.get(file.filename, ())
    same = (each for each in named if len({file.sha256, each.sha256} - {None}) < 2)
    return file if file in named else next(same, None)


@dataclass(frozen=True, slots=True)
class Page:
    """The answer to a `PageRequest`."""

    name: str
    """The normalized name of the project (PEP 503)."""
    content: PageContent
    """The project's files, which are decoded only when something needs them."""
    index_url: str = ""
    """The cached index that has the page; empty for the node's own."""
    is_stale: bool = False
    """The index has not confirmed the page, although that was due."""
    is_outage: bool = False
    """The reason is that the index cannot be reached, so its files cannot be either."""
    is_newer_than_index: bool = False
    """The index has sent an older page: one with a lower serial, or without a known yank."""
    is_filtered: bool = False
    """A filter has changed the project, so the index's response no longer stands for it."""
    is_of_deleted_project: bool = False
    """The index has no such page. It lists only the files that a filter has put back."""
    withheld: tuple[str, ...] = ()
    """Releases that rules have removed, for the user: "flask 3.1 (cooldown)"."""
    withheld_releases: tuple[WithheldRelease, ...] = ()
    """All of them, for tools that no command of dpip speaks for: `server/placeholders.py`."""
    older_release: str = ""
    """For the user, if an outage hides the newest release: "lamp 1.0 (the index has 2.0)"."""
    skipped_indexes: tuple[str, ...] = ()
    """The followed indexes that could not be read for this page, which may lack their files."""
    cookies: tuple[str, ...] = ()
    """The Set-Cookie headers with which the index has just answered."""
    fresh_for: float = 0.0
    """Seconds for which a tool would get this same page, unless a rule changes."""
    answered_by: str | None = None
    """For a page of the node's own index: the value of the header `ANSWERED_BY`."""

    async def decode(self) -> Project:
        """Return the project, which is decoded in a thread. Raises UpstreamInvalid."""
        import asyncio  # noqa: PLC0415 - slow, and commands that read the catalog do without it

        return await asyncio.to_thread(lambda: self.content.project)

    def filtered(
        self,
        change: Callable[[Project], Project],
        key: Hashable,
        why: StepReason | Callable[[FileAction, str], StepReason],
        candidates: Sequence[File] = (),
    ) -> Page:
        """Return this page with a changed project. Equal keys must mean the same change.

        Args:
            change: Returns the project as the client is to see it; called only when that is needed.
            key: Identifies the change in the caches of rendered pages.
            why: The name of this step and its reason, as in `PageStep`.
            candidates: The files that `change` may add, if it does not always add them all.
        """

        def step(project: Project) -> PageStep:
            return PageStep(project, change(project), why, candidates)

        return replace(self, content=_FilteredContent(self.content, step, key), is_filtered=True)

    def steps(self) -> list[PageStep]:
        """Return what the filters have done to this page, in order. Blocks unless it is decoded."""
        steps, content = [], self.content
        while isinstance(content, _FilteredContent):
            steps.append(content.step)
            content = content.original
        return steps[::-1]


class _FilteredContent:
    def __init__(
        self, original: PageContent, take_step: Callable[[Project], PageStep], key: Hashable
    ) -> None:
        self.original = original
        self._take_step = take_step
        self.version = (original.version, key)

    @property
    def size(self) -> int:
        return self.original.size

    @cached_property
    def step(self) -> PageStep:
        step = self._take_step(self.original.project)
        if log.isEnabledFor(logging.DEBUG):
            _log_changes(step)
        return step

    @property
    def project(self) -> Project:
        return self.step.after

    @property
    def response(self) -> PageResponse | None:
        return self.original.response

    @property
    def head(self) -> PageResponse | None:
        return self.original.head

    def forget_decoded(self) -> None:
        vars(self).pop("step", None)
        self.original.forget_decoded()


def _log_changes(step: PageStep) -> None:
    """Log one line for each reason, with the last few of its files: these are the newest."""
    by_reason: dict[tuple[FileAction, StepReason], list[str]] = {}
    for action, file, why in step.changes():
        by_reason.setdefault((action, why), []).append(file.filename)
    for (action, why), names in by_reason.items():
        files = ", ".join(names[-3:]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")
        log.debug("page of %s: %s %s (%s): %s", step.after.name, action, files, why.step, why.text)


class PageFilter(Protocol):
    """Decides which files of a page a client is offered."""

    async def apply(self, page: Page, request: PageRequest) -> Page:
        """Return `page.filtered(…)`, or the same content if there is nothing to change."""
        ...


class PageSource(Protocol):
    """The pages that a server answers with."""

    async def get(self, request: PageRequest) -> Page:
        """Return a page. Raises ProjectNotFound, UpstreamUnavailable and UpstreamInvalid."""
        ...

    def projects(self) -> AsyncIterator[ProjectEntry]:
        """Yield the project list, sorted by name."""
        ...
