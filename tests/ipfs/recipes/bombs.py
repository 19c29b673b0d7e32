"""Recipes that cost far more to follow than their size suggests."""

from __future__ import annotations

from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID, DAG_PB
from dpip.ipfs.codecs import dagpb
from dpip.ipfs.recipes import content, recipe
from dpip.ipfs.unixfs import nodes

SIZE = 100_000


class Bomb:
    """Creates a recipe for an archive of 100 kB."""

    def __init__(self) -> None:
        self.store = MemoryBlockstore()

    def file(self, data: bytes) -> dagpb.Link:
        file = content.store(memoryview(data), lambda block: self.store.put([block]))
        return dagpb.Link(file.cid, "", file.tsize)

    def node(self, data: bytes, *links: dagpb.Link) -> dagpb.Link:
        block = dagpb.encode(dagpb.PBNode(links, data))
        cid = CID.of(block, DAG_PB)
        self.store.put([Block(cid, block)])
        return dagpb.Link(cid, "", len(block))

    def folder(self, **links: dagpb.Link) -> dagpb.Link:
        return self.node(
            nodes.DIRECTORY,
            *(dagpb.Link(link.cid, name, link.tsize) for name, link in links.items()),
        )

    def recipe(
        self, rows: bytes, members: dagpb.Link | None = None, kind: str = recipe.TAR_GZ
    ) -> CID:
        end = (b"PK\x05\x06" + bytes(18)).hex()
        about = recipe.RecipeInfo(kind, SIZE, "0" * 64, ("zlib:6",), end=end, encoder=1)
        parts = {
            recipe.ABOUT: self.file(recipe.encode(about)),
            recipe.MEMBERS: members or self.folder(),
            recipe.PLAN: self.file(rows),
            recipe.TIMES: self.file(b""),
        }
        return self.folder(**parts).cid
