"""What an index's response says about a project. Pure.

A status alone does not say it. Registries answer 404 to an expired token, object stores answer 403
for a name that they lack, and a proxy in maintenance answers 200 to everything. Whoever takes such
a response at its word deletes packages that still exist, or goes on to the next index, where a
stranger may own the name. So the node, the resolver, mirrors and watching all ask `judge`.

Whether a page is older than the stored one shows only when it is decoded; see
`cache/pages/older_pages.py`.
"""

from __future__ import annotations

import enum
import re
from urllib.parse import unquote, urljoin, urlsplit

import msgspec

from dpip.base.archive_suffixes import ARCHIVE_PATTERN
from dpip.base.http.urls import DENIES_UNKNOWN_NAMES, NOT_FOUND, REDIRECTS
from dpip.simple.names import normalize

LOGIN_HINT = (
    "an index may answer so to a login that is missing or has expired; renew it, and try again"
)
"""For a project that an index has shown to a login, and now hides."""
NOT_A_PAGE = "sent something else than the project's page, such as a notice or a form to sign in"
_DENIED = frozenset({401, 403, 407})
_BLANK_HTML = re.compile(
    rb"\s*(?:<(?:!doctype|!--|/?(?:html|head|title|body|br)\b|meta (?!http-equiv))[^<>]*>\s*)+",
    re.IGNORECASE,
)
_SIMPLE_API_TAG = re.compile(rb"""<meta\s+name=["']pypi:""", re.IGNORECASE)
_END_OF_HTML = re.compile(rb"</(?:body|html)>", re.IGNORECASE)
_LIST_OF = r"(?:links|files|index|listing|packages)\s+(?:for|of)"
MAX_WITHOUT_FILES = 2048
"""Bytes. A larger stored page is taken to have files, so that it need not be decoded."""
_MAX_BLANK = 4096
"""Bytes. A longer page is not searched for being blank."""
MAX_LIST_START = 2**16
"""Bytes within which a list of projects must name its first one."""
_JSON_LIST = re.compile(rb"""\s*\{.*?"projects"\s*:\s*\[\s*\{[^{}]*"name"\s*:\s*"\w""", re.DOTALL)
_LINK = re.compile(
    r"""<a\s[^<>]*?href\s*=\s*["']?([^\s"'<>]+)[^<>]*>\s*([\w.-]+)/?\s*</a>""", re.IGNORECASE
)
_SIGN_IN = re.compile(r"(?<![\w.-])(?:sign|log)[ _-]?in(?![\w-])", re.IGNORECASE)
_FORM = re.compile(rb"<(?:form|input|button)\b", re.IGNORECASE)


class IndexAnswer(enum.Enum):
    """What an index has said."""

    PAGE = "this is the project's page, or the stored one is still current"
    NO_PROJECT = "the index has no such project; a stored page is deleted"
    REFUSAL = "the index does not tell this client; a stored page stays"
    UNUSABLE = "the index does not work; this is an outage"


class Stored(enum.Enum):
    """What the client has from that index about the project."""

    NO_PAGE = enum.auto()
    """No page, or one without files."""
    OPEN_PAGE = enum.auto()
    """A page that was read without credentials."""
    PROTECTED_PAGE = enum.auto()
    """A page that was read with credentials."""
    OTHER_PAGE = enum.auto()
    """A page of which that is not known, as if another host has sent it to a login. It is taken to
    be read like the present request."""


class IndexResponse(msgspec.Struct, frozen=True):
    """The response from `url` for the page of the project `name`, which is normalized."""

    name: str
    url: str
    status: int
    body: bytes = b""
    has_credentials: bool = False
    """Whether the request had credentials."""
    is_conditional: bool = False
    """Whether the request had the validators of a stored page."""
    is_public_host: bool = False
    """Whether the host is known to have no logins."""
    has_location: bool = True
    """Whether a redirect says where to go."""


def judge(response: IndexResponse, stored: Stored) -> IndexAnswer:
    """Return what a response says about its project, given what is stored of it."""
    status = response.status
    if status == 304:
        return IndexAnswer.PAGE if response.is_conditional else IndexAnswer.UNUSABLE
    if status == 200:
        is_page = _is_project_page(response.body, response.name, stored)
        return IndexAnswer.PAGE if is_page else IndexAnswer.UNUSABLE
    if status in NOT_FOUND or _is_object_stores_not_found(response):
        # The login may have expired, and nothing tells that from a deletion.
        needs_login = stored is Stored.PROTECTED_PAGE or (
            stored is Stored.OTHER_PAGE and response.has_credentials
        )
        return IndexAnswer.REFUSAL if needs_login else IndexAnswer.NO_PROJECT
    if status in REDIRECTS and response.has_location:
        # pypiserver and GitLab send the names that they lack to PyPI. For a project that the index
        # has had, the target may as well be a form to sign in.
        return IndexAnswer.NO_PROJECT if stored is Stored.NO_PAGE else IndexAnswer.REFUSAL
    return IndexAnswer.REFUSAL if status in _DENIED else IndexAnswer.UNUSABLE


class PastRefusal(msgspec.Struct, frozen=True):
    """What is known about an index's last answer for a project, which was no page."""

    was_listed: bool
    """Whether that index has ever listed the project."""
    has_other_file: bool
    """Whether a file of the project is stored from another index."""
    is_of_pypi: bool = False
    is_moved_link_page: bool = False
    """Whether it is the redirect of a page for --find-links, which leads to no other index."""


def holds_in_outage(refusal: PastRefusal) -> bool:
    """Return whether an index's last refusal may be repeated while that index is down.

    It sends a tool to its next index, where a stranger may own the name, and this index may have
    got the project since. So a tool must have gone that way before, which a stored file shows.
    PyPI's answer needs no such file: it leads away from strangers, as to a folder of --find-links.
    """
    is_known_way = refusal.has_other_file or refusal.is_of_pypi
    return refusal.is_moved_link_page or (is_known_way and not refusal.was_listed)


def begins_project_list(start: bytes, url: str) -> bool:
    """Return whether the start of the body from an index's URL lists a project.

    A form to sign in has links too. That of a project has its name, and leads to its page.
    """
    if _JSON_LIST.match(start):
        return True
    if _FORM.search(start):
        return False
    text = start.decode(errors="replace")
    for link in _LINK.finditer(text):
        if _is_link_to_project(link[1], link[2], url):
            return not _SIGN_IN.search(text, 0, link.end())
    return False


def _is_link_to_project(target: str, text: str, index_url: str) -> bool:
    try:
        page, index = urlsplit(urljoin(index_url, target)), urlsplit(index_url)
    except ValueError:
        return False
    path = unquote(page.path).removesuffix("index.html").removesuffix("/")
    parent, _, name = path.rpartition("/")
    # Behind a proxy, an index may be wrong about its own scheme and port.
    is_below = page.hostname == index.hostname and parent == unquote(index.path).removesuffix("/")
    return is_below and normalize(name) == normalize(text)


def names_archive(body: bytes) -> bool:
    """Return whether a tool might find a package in a body, although that is no project's page."""
    return re.search(rf"{ARCHIVE_PATTERN}\b".encode(), body, re.IGNORECASE) is not None


def _is_object_stores_not_found(response: IndexResponse) -> bool:
    """Return whether a response is a 403 that cannot be about a login, as from PyTorch's index."""
    is_open = response.is_public_host and not response.has_credentials
    return response.status == 403 and (is_open or response.url.startswith(DENIES_UNKNOWN_NAMES))


class _JsonOutline(msgspec.Struct):
    """The fields that show whose page a JSON document is. The files are not decoded."""

    name: str | None = None
    files: msgspec.Raw = msgspec.Raw()


_decode_outline = msgspec.json.Decoder(_JsonOutline).decode


def _is_project_page(body: bytes, name: str, stored: Stored) -> bool:
    """Return whether a body is a project's page, and not a notice or another project's page."""
    try:
        outline = _decode_outline(body)
    except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError):
        is_cut_off = body[:100].lstrip().startswith(b"{") or body.rfind(b"<") > body.rfind(b">")
        if is_cut_off:
            return False
        if _lists_file(body, name):
            return True
        # A page that withdraws all stored files has to say so beyond doubt.
        is_clear = stored is Stored.NO_PAGE or _is_whole_list(body)
        return is_clear and _is_page_without_files(body, name)
    if not outline.files:
        return False
    return outline.name is None or normalize(outline.name) == name or _lists_file(body, name)


def _lists_file(body: bytes, name: str) -> bool:
    filename = rf"(?<![\w.-]){_spellings(name)}[-_][^\s\"'<>/]{{1,200}}?{ARCHIVE_PATTERN}"
    return re.search(filename.encode(), body, re.IGNORECASE) is not None


def _is_whole_list(html: bytes) -> bool:
    """Return whether HTML calls itself a list of files, and has its end."""
    is_list = _SIMPLE_API_TAG.search(html) or re.search(_LIST_OF.encode(), html, re.IGNORECASE)
    return bool(is_list and _END_OF_HTML.search(html))


def _is_page_without_files(html: bytes, name: str) -> bool:
    """Return whether HTML is an empty list of files, or has a heading such as "Links for lamp"."""
    if len(html) <= _MAX_BLANK:
        is_empty_list = _SIMPLE_API_TAG.search(html) and b"href" not in html.lower()
        if is_empty_list or _BLANK_HTML.fullmatch(html):
            return True
    before_name = rf"(?:[^<]{{0,200}}\b{_LIST_OF}\b[^<]{{0,200}}?[\s/])?"
    heading = rf"<(?:title|h1)[^<>]{{0,200}}>\s*{before_name}{_spellings(name)}/?\s*<"
    return re.search(heading.encode(), html, re.IGNORECASE) is not None


def _spellings(name: str) -> str:
    """Return a regular expression for all that is normalized to a name, but for its case."""
    return "[-_.]+".join(map(re.escape, name.split("-")))
