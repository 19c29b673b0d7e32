"""The packages below an IPFS directory, by the names that its links give them.

An index that is kept or pinned consists of plain blocks. Neither the catalog nor the list of
archives knows its files until somebody installs them, so rules have to find them here.
"""

from __future__ import annotations

import contextlib
import hashlib
from typing import TYPE_CHECKING, NamedTuple

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.base.errors import DpipError
from dpip.ipfs import DAG_PB, unixfs
from dpip.ipfs.errors import IpfsError
from dpip.ipfs.unixfs import Kind
from dpip.simple.codecs import decode_json_page
from dpip.simple.names import project_from_filename

if TYPE_CHECKING:
    from collections.abc import Container, Iterator

    from dpip.ipfs import CID, Blockstore
    from dpip.ipfs.disk import Archives

_JSON_PAGE = "index.json"
_MAX_PAGE = 64 * 2**20


class LinkedFile(NamedTuple):
    """A package. `sha256` is empty if neither its page nor its blocks tell."""

    sha256: str
    filename: str
    cid: CID


class LinkedFiles:
    """Finds the files of some `projects`, and those with some `hashes`, in what `store` has."""

    def __init__(
        self,
        store: Blockstore,
        archives: Archives,
        projects: Container[str],
        hashes: frozenset[str],
    ) -> None:
        self._store = store
        self._archives = archives
        self._projects = projects
        self._hashes = hashes

    def below(self, root: CID, name: str = "") -> Iterator[LinkedFile]:
        """Yield such files below a root, or the root itself if it is a file of that `name`."""
        if not self._is_directory(root):
            yield from self._wanted({name: root}, page=None)
            return
        pending, seen = [root], {root}
        while pending:
            entries, shards, is_large = self._entries(pending.pop())
            files = {n: cid for n, cid in entries.items() if n.endswith(ARCHIVE_SUFFIXES)}
            yield from self._wanted(files, entries.get(_JSON_PAGE))
            # The root of a mirror has too many folders to read them all for a rule about names.
            is_all = bool(self._hashes) or not is_large
            folders = [
                cid
                for entry, cid in entries.items()
                if entry not in files and (is_all or entry in self._projects)
            ]
            new = {cid for cid in (*shards, *folders) if cid.codec == DAG_PB} - seen
            pending += new
            seen |= new

    def _is_directory(self, cid: CID) -> bool:
        with contextlib.suppress(IpfsError):
            return unixfs.load(self._store, cid).kind in {Kind.DIRECTORY, Kind.HAMT}
        return False

    def _entries(self, cid: CID) -> tuple[dict[str, CID], list[CID], bool]:
        """Return the entries in one block of a directory, its shards, and whether it is a HAMT.

        Block by block, because only some shards of a followed index may be stored.
        """
        with contextlib.suppress(IpfsError):
            entry = unixfs.load(self._store, cid)
            if entry.kind is Kind.DIRECTORY:
                return {link.name: link.cid for link in entry.links}, [], False
            if entry.kind is Kind.HAMT:
                prefix = unixfs.prefix_length(entry)
                named = {x.name[prefix:]: x.cid for x in entry.links if x.name[prefix:]}
                return named, [x.cid for x in entry.links if not x.name[prefix:]], True
        return {}, [], False

    def _wanted(self, files: dict[str, CID], page: CID | None) -> Iterator[LinkedFile]:
        named = {name for name in files if (project_from_filename(name) or "") in self._projects}
        listed = self._hashes_on(page) if page and (named or self._hashes) else {}
        for name in files if self._hashes else named:
            cid = files[name]
            archive = self._archives.published_as(cid)
            sha256 = archive.sha256 if archive else listed.get(name) or self._hash_of(cid)
            if name in named or sha256 in self._hashes:
                yield LinkedFile(sha256, name, cid)

    def _hashes_on(self, page: CID) -> dict[str, str | None]:
        with contextlib.suppress(IpfsError, DpipError):
            listed = decode_json_page(b"".join(unixfs.read(self._store, page, 0, _MAX_PAGE)))
            return {file.filename: file.sha256 for file in listed.files}
        return {}

    def _hash_of(self, cid: CID) -> str:
        digest = hashlib.sha256()
        try:
            for piece in unixfs.read(self._store, cid):
                digest.update(piece)
        except IpfsError:
            return ""
        return digest.hexdigest()
