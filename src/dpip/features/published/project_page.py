"""Reads the page of a project in a published index, whoever has made that.

dpip writes each page as JSON and as HTML (`tree.py`). An index that was made with other tools, such
as `ipfs add -r`, may have only the HTML page, which is all that pip needs.

"Not found" has consequences: with `--only`, it lets upstream's project of that name in. So it is
said only by `find_project`, and only if the root has no such entry. Whatever is wrong below that
entry is an error.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from functools import cached_property
from typing import TYPE_CHECKING, Annotated
from urllib.parse import unquote, urlsplit

import msgspec
from msgspec import structs

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.units import format_limit
from dpip.features.published.tree import DIGESTS, FILE_LIST, JSON_PAGE, MAX_PAGE, PAGE
from dpip.ipfs import unixfs
from dpip.ipfs.errors import NoLink
from dpip.ipfs.unixfs import Kind
from dpip.simple.codecs import decode_html_page, decode_json_page
from dpip.simple.model import is_valid_name, versions_of
from dpip.simple.names import normalize
from dpip.simple.repository import UpstreamInvalid
from dpip.store.catalog.digest_paths import split_claim, with_claim

if TYPE_CHECKING:
    from dpip.ipfs import CID, Blockstore
    from dpip.simple.model import File, Project

SCHEME = "ipfs://"
_GATEWAY = "https://index.invalid/"
"""Stands for a gateway that serves the root of the index, so that links resolve as for pip."""


def find_project(store: Blockstore, root: CID, name: str) -> CID:
    """Return the directory of a project.

    Raises NoLink if the index has none, UpstreamInvalid if it is in the wrong place, and IpfsError.
    """
    try:
        return unixfs.resolve(store, root, [name]).cid
    except NoLink:
        # A folder such as `Acme_Tool` breaks PEP 503, but its project is not upstream's. A root
        # with shards (HAMT) is too large to be searched for one.
        entry = unixfs.load(store, root)
        for link in entry.links if entry.kind is Kind.DIRECTORY else ():
            # As for `dpip store verify --index`. The Kelvin sign would be normalized to "k".
            if (
                is_valid_name(link.name)
                and normalize(link.name) == name
                and is_directory(store, link.cid)
            ):
                return link.cid
            if link.name == "simple" and _has_directory(store, link.cid, name):
                # The root is that of a whole web site, as a mirror writes it.
                reason = f"it is below simple/, so the index is that folder, {link.cid}"
                raise _unreadable(name, reason) from None
        raise


class ProjectFolders:
    """The directories of the projects in an index, whose root is decoded only once."""

    def __init__(self, store: Blockstore, root: CID) -> None:
        self._store = store
        self.root = root

    def find(self, name: str) -> CID:
        """Do what `find_project` does."""
        # Both another spelling and a folder `simple` are rare, and take a search.
        if (links := self._links) is not None and "simple" not in links:
            if name not in links:
                raise NoLink(f'no link named "{name}" under {self.root}')
            spelling, folder = links[name]
            if spelling == name:
                return folder
        return find_project(self._store, self.root, name)

    @cached_property
    def _links(self) -> dict[str, tuple[str, CID]] | None:
        """The entries of the root by normalized name; None if it has shards, which are small."""
        entry = unixfs.load(self._store, self.root)
        if entry.kind is not Kind.DIRECTORY:
            return None
        return {normalize(link.name): (link.name, link.cid) for link in reversed(entry.links)}


def _has_directory(store: Blockstore, folder: CID, name: str) -> bool:
    try:
        return is_directory(store, folder) and is_directory(
            store, unixfs.resolve(store, folder, [name]).cid
        )
    except NoLink:
        return False


def is_directory(store: Blockstore, cid: CID) -> bool:
    """Return whether an entry is a directory. Raises IpfsError."""
    return unixfs.load(store, cid).kind in {Kind.DIRECTORY, Kind.HAMT}


def pages_in(store: Blockstore, folder: CID, name: str) -> dict[str, CID]:
    """Return the pages in a project's directory by file name, JSON first.

    Raises UpstreamInvalid if there is none, and IpfsError.
    """
    pages = {}
    for filename in (JSON_PAGE, PAGE):
        with suppress(NoLink):
            pages[filename] = unixfs.resolve(store, folder, [filename]).cid
    if not pages:
        raise _unreadable(name, f"it has neither {PAGE} nor {JSON_PAGE}")
    return pages


def decode(store: Blockstore, name: str, filename: str, cid: CID) -> Project:
    """Return one of `pages_in`, with its links as they are written. Raises as that does."""
    if unixfs.size(store, cid) > MAX_PAGE:
        raise _unreadable(name, f"its page is larger than {format_limit(MAX_PAGE)}")
    raw = b"".join(unixfs.read(store, cid))
    if filename == JSON_PAGE:
        return decode_json_page(raw)
    page = decode_html_page(raw, name=name, base_url=f"{_GATEWAY}{name}/")
    # A page that was written by hand may also link to a README, or to a home page.
    files = tuple(f for f in page.files if f.filename.endswith(ARCHIVE_SUFFIXES))
    return replace(page, files=files, versions=versions_of(files))


def read_page(store: Blockstore, root: CID, name: str, folder: CID | None = None) -> Project:
    """Return the page of a project, with links that begin with `SCHEME`.

    `folder` is its directory, if known. Raises UpstreamInvalid, and the errors of `find_project`.
    """
    folder = folder or find_project(store, root, name)
    filename, cid = next(iter(pages_in(store, folder, name).items()))
    page = decode(store, name, filename, cid)
    digests = _digests(store, name, cid) if filename == JSON_PAGE else {}

    def located(file: File) -> File:
        # Absolute links use the CID of the project's directory, so that they stay valid if
        # a newer head arrives between the requests for the page and the file.
        if filename == JSON_PAGE:
            url = with_claim(f"{SCHEME}{folder}", digests.get(file.filename, ""), file.filename)
            return structs.replace(file, url=url)
        path = urlsplit(file.url).path if file.url.startswith(_GATEWAY) else None
        if path is None or path.startswith(("/ipfs/", "/ipns/")):
            # The root's hash does not cover such a file. And without it, installers would silently
            # choose another release.
            raise _unreadable(name, f"the link to {file.filename} leads out of the index")
        beside = path.removeprefix(f"/{name}/")
        url = f"{root}{path}" if beside == path else f"{folder}/{beside}"
        return structs.replace(file, url=SCHEME + url)

    # Heads have their own order. Compared with upstream's serial, this one could keep a stored
    # page of either side from ever being replaced.
    return replace(page, files=tuple(map(located, page.files)), last_serial=None)


class _Extensions(msgspec.Struct):
    digests: dict[str, Annotated[str, msgspec.Meta(pattern=r"\A[0-9a-f]{64}\Z")]] = msgspec.field(
        default={}, name=DIGESTS
    )


def _digests(store: Blockstore, name: str, page: CID) -> dict[str, str]:
    try:
        return msgspec.json.decode(b"".join(unixfs.read(store, page)), type=_Extensions).digests
    except msgspec.ValidationError as error:
        raise _unreadable(name, f"its {DIGESTS} is invalid: {error}") from None
    except (msgspec.DecodeError, UnicodeError):
        return {}  # Only a page that dpip has not written needs the more lenient decoder.


def resolve_url(store: Blockstore, url: str) -> CID:
    """Return the CID at a URL that begins with `SCHEME`. Raises IpfsError."""
    cid, segments = unixfs.split(unquote(split_claim(url)[0].removeprefix(SCHEME)))
    return unixfs.resolve(store, cid, segments).cid


def is_snapshot(store: Blockstore, root: CID) -> bool:
    """Return whether an index has a list of files, as only snapshots do. Raises IpfsError."""
    try:
        unixfs.resolve(store, root, [FILE_LIST])
    except NoLink:
        return False
    return True


def _unreadable(name: str, reason: str) -> UpstreamInvalid:
    return UpstreamInvalid(
        f"cannot read {name} in the published index: {reason}",
        hint="ask its publisher to correct that, or see `dpip index remove`",
    )
