"""Compare the index page, upstream's page and the stored files of a project. Pure.

Upstream's page is filtered by the rules of the mirror first, so that excluded files do not count as
missing.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Literal

from dpip.ipfs.disk import FileFinding
from dpip.store.catalog.tombstones import QUARANTINED

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

    from dpip.simple.model import File, Project

Kind = Literal["missing", "extra", "different", "yanked"]
"""`missing`: listed here or upstream, but not stored or not listed here. `extra`: no longer listed
upstream, or stored but never listed. `yanked`: the yanked state differs."""


def differences(
    index: Project | None,
    upstream: Project | None,
    stored: Mapping[str, str],
    *,
    asked: bool,
    whole: bool,
) -> Iterator[FileFinding]:
    """Yield the differences; `stored` maps file names to the SHA-256 of the stored files.

    `asked`: upstream was asked, so `upstream` None means that the project does not exist there.
    `whole`: the mirror stores every file on its pages, so a file that is not stored is missing.
    """
    ours = _files(index)
    theirs = _files(upstream) if asked else ours
    for filename in sorted({*ours, *theirs}):
        here, there = ours.get(filename), theirs.get(filename)
        store = stored.get(filename)
        for kind, detail in _compare(here, there, store, whole=whole):
            hashes = {"index": _hash(here), "upstream": _hash(there), "store": store}
            yield FileFinding(kind, filename, detail, hashes)


def _compare(
    here: File | None, there: File | None, store: str | None, *, whole: bool
) -> Iterator[tuple[Kind, str]]:
    if there is None:
        yield "extra", "no longer listed upstream"
    if here is None:
        yield "missing", "listed upstream, but not here"
    elif store is None and whole:
        yield "missing", "listed, but not stored"
    hashes = {file.sha256 for file in (here, there) if file is not None and file.sha256}
    if store is not None:
        hashes.add(store)
    if len(hashes) > 1:
        yield "different", "the hashes disagree"
    if here is not None and there is not None and (here.yanked is None) != (there.yanked is None):
        since = "yanked upstream" if here.yanked is None else "no longer yanked upstream"
        reason = there.yanked or ""
        yield "yanked", f"{since}: {reason}" if reason else since


def _hash(file: File | None) -> str | None:
    return None if file is None else file.sha256


def _files(project: Project | None) -> dict[str, File]:
    # Files of a quarantined project are not offered, even if the page lists them.
    if project is None or project.status == QUARANTINED:
        return {}
    return {file.filename: file for file in project.files}
