"""Recipe bombs: small recipes that need gigabytes or endless work."""

from __future__ import annotations

import tarfile
import tracemalloc
from collections.abc import Callable

import pytest
from tests.archives.made import stop_tracing
from tests.ipfs.recipes.bombs import Bomb

from dpip.archives import spool
from dpip.ipfs.cid import CID
from dpip.ipfs.errors import IpfsError
from dpip.ipfs.recipes import plan, recipe
from dpip.ipfs.recipes.exporter import rebuild
from dpip.ipfs.unixfs import nodes

MOST = 400 * 2**20
HEAD = 2**21 - 512


def tar_head(name: str, kind: bytes = tarfile.DIRTYPE) -> bytes:
    info = tarfile.TarInfo(name)
    info.type = kind
    return info.tobuf(tarfile.USTAR_FORMAT)


def heads(bomb: Bomb) -> CID:
    """Many directories whose headers are 2 MB of zeros."""
    row = plan.Row(bytes(HEAD) + tar_head("d"), flags=plan.VERBATIM)
    return bomb.recipe(plan.encode(row) * 1000)


def central_heads(bomb: Bomb) -> CID:
    """The same for a zip, whose headers are in memory until the end."""
    local = b"PK\x03\x04" + bytes(22) + b"\1\0\0\0" + b"/"
    central = b"PK\x01\x02" + bytes(24) + b"\1\0" + bytes(16) + b"/"
    row = plan.Row(local + central + bytes(HEAD), flags=plan.VERBATIM)
    return bomb.recipe(plan.encode(row) * 1000, kind=recipe.ZIP)


def one_content(bomb: Bomb) -> CID:
    """The same member of 2 MB many times."""
    row = plan.Row(tar_head("a", tarfile.REGTYPE), flags=plan.VERBATIM)
    return bomb.recipe(plan.encode(row) * 1000, bomb.folder(a=bomb.file(bytes(2**21))))


def large_plan(bomb: Bomb) -> CID:
    """A plan that links to one chunk of zeros a thousand times."""
    chunk = bomb.file(bytes(2**20))
    sizes = nodes.Data(nodes.Kind.FILE, filesize=2**30, blocksizes=(2**20,) * 1000)
    whole = bomb.node(nodes.encode(sizes), *[chunk] * 1000)
    found = bomb.recipe(b"")
    entry = nodes.read(found, bomb.store.get(found))
    links = {link.name: whole if link.name == recipe.PLAN else link for link in entry.links}
    return bomb.folder(**links).cid


def shared_folders(bomb: Bomb) -> CID:
    """Thirty nested directories, each linked twice: a billion paths."""
    below = bomb.file(b"x")
    for _ in range(30):
        below = bomb.folder(a=below, b=below)
    return bomb.recipe(b"", below)


def empty_leaves(bomb: Bomb) -> CID:
    """An empty file whose halves are such files too."""
    below = bomb.file(b"")
    for _ in range(30):
        data = nodes.Data(nodes.Kind.FILE, filesize=0, blocksizes=(0, 0))
        below = bomb.node(nodes.encode(data), below, below)
    row = plan.Row(tar_head("a", tarfile.REGTYPE), flags=plan.VERBATIM)
    return bomb.recipe(plan.encode(row), bomb.folder(a=below))


def long_names(bomb: Bomb) -> CID:
    """Nested directories with names of 100 kB."""
    below = bomb.file(b"x")
    for _ in range(25):
        below = bomb.folder(**{"a" * 100_000: below, "b" * 100_000: below})
    return bomb.recipe(b"", below)


@pytest.mark.parametrize("make", [shared_folders, empty_leaves])
def test_endless_recipe_is_aborted(make: Callable[[Bomb], CID]) -> None:
    bomb = Bomb()
    with pytest.raises(IpfsError, match="far more"):
        rebuild(bomb.store.get, make(bomb), lambda _: None)


@pytest.mark.promise(name="availability")
@pytest.mark.parametrize("make", [heads, central_heads, one_content, large_plan, long_names])
def test_recipe_bomb_is_aborted(
    make: Callable[[Bomb], CID], monkeypatch: pytest.MonkeyPatch
) -> None:
    bomb, written = Bomb(), 0
    root = make(bomb)
    mapped = spool._mapped

    def counted(piece: bytes) -> bytes:
        nonlocal written
        written += len(piece)
        assert written < MOST, "written to files"
        return piece

    monkeypatch.setattr(spool, "_mapped", lambda pieces: mapped(map(counted, pieces)))
    tracemalloc.start()
    try:
        with pytest.raises(IpfsError):
            rebuild(bomb.store.get, root, lambda _: None)
        assert written + tracemalloc.get_traced_memory()[1] < MOST
    finally:
        stop_tracing()


def test_recipe_with_wrong_size_is_rejected() -> None:
    bomb = Bomb()
    root = heads(bomb)
    with pytest.raises(IpfsError, match="100000 bytes, not 5"):
        rebuild(bomb.store.get, root, lambda _: None, size=5)
