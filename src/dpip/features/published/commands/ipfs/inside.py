"""Paths of `dpip ipfs ls` and `cat` that lead into a wheel or an sdist.

<cid>/flask/flask-3.0.tar.gz/          the slash at the end opens the archive
<cid>/flask/flask-3.0.tar.gz/PATH      a file or directory in it
flask-3.0.tar.gz/PATH                  the same for a stored archive, by its name
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from dpip.base.archive_suffixes import ARCHIVE_SUFFIXES
from dpip.cli.text import printable
from dpip.features.published.commands.ipfs.output import print_value, resolve_path
from dpip.features.published.following.reading import split_gateways
from dpip.ipfs import DAG_PB, RAW, recipes, unixfs
from dpip.store.archives.content_store import NotInStore

if TYPE_CHECKING:
    import argparse

    from dpip.ipfs import CID, Blockstore
    from dpip.ipfs.disk import Archives

    Place = tuple[CID, str]
    """An archive, and a path in it."""


def is_by_name(path: str) -> bool:
    """Return whether a path begins with the name of an archive."""
    return path.partition("/")[0].endswith(ARCHIVE_SUFFIXES)


def by_name(archives: Archives, path: str) -> Place:
    """Return where such a path leads. Raises NotInStore."""
    filename, _, member = path.partition("/")
    return _stored(archives, filename), member


def find(store: Blockstore, path: str) -> Place | None:
    """Return where an IPFS address leads into a file; None if it does not."""
    address, gateways = split_gateways(path)
    _, kind, root, *parts = address.split("/")
    if (path.partition("@")[0] if gateways else path).endswith("/"):
        parts.append("")
    if not parts:
        return None
    cid = resolve_path(store, f"/{kind}/{root}@{'+'.join(gateways)}".removesuffix("@"))
    for at in range(len(parts)):
        if cid.codec not in {RAW, DAG_PB}:
            return None
        if cid.codec == RAW or unixfs.load(store, cid).is_file:
            return cid, "/".join(parts[at:])
        if parts[at] and at < len(parts) - 1:
            cid = unixfs.resolve(store, cid, [parts[at]]).cid
    return None


def _stored(archives: Archives, filename: str) -> CID:
    archives.claims.add([filename])
    if archive := archives.named(filename):
        return archive.root
    for file in archives.new():
        if file.filename == filename:
            return archives.add(file.sha256).root
    raise NotInStore(f"no file {filename!r} is stored")


def ls(args: argparse.Namespace, store: Blockstore, place: Place) -> None:
    """Print a directory of an archive in the columns of `ls`. Its entries have no CID."""
    for entry in recipes.list_directory(store, *place):
        name = entry.name + "/" * entry.is_directory
        value = {"Name": name, "Hash": "", "Size": entry.size}
        print_value(args, value, f"- {entry.size} {printable(name)}")
