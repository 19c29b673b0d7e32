from __future__ import annotations

import hashlib

from dpip.features.published.tree import (
    HEAD,
    TAIL,
    PublishedFile,
    encode_names,
    published_page,
    put_file,
    put_leaf,
    root_page,
    write_project,
)
from dpip.ipfs.blockstore import MemoryBlockstore
from dpip.ipfs.cid import CID
from dpip.ipfs.unixfs import dag, files
from dpip.simple.codecs import decode_html_page, decode_json_page
from dpip.simple.model import File, Project

PAGE = Project(
    "thing",
    (
        File("thing-1-py3-none-any.whl", "https://elsewhere/1", {"sha256": "0" * 64}, size=3),
        File("thing-2-py3-none-any.whl", "https://elsewhere/2", {"sha256": "1" * 64}, size=3),
    ),
    versions=("1", "2"),
)


def content(store: MemoryBlockstore, cid: CID) -> bytes:
    return b"".join(files.read(store, cid))


def test_page_lists_the_stored_files() -> None:
    store = MemoryBlockstore()
    link = put_file(store, b"whl")
    held = {"thing-2-py3-none-any.whl": PublishedFile(link.cid, link.tsize, b"Name: thing\n")}
    page = published_page(PAGE, held)
    assert [(file.url, file.core_metadata) for file in page.files] == [
        ("thing-2-py3-none-any.whl", {"sha256": hashlib.sha256(b"Name: thing\n").hexdigest()})
    ]
    assert page.versions == ("2",)
    directory = dag.load(store, write_project(store, PAGE, held).cid)
    names = [entry.name for entry in dag.entries(store, directory)]
    assert names == [
        "index.html",
        "index.json",
        "thing-2-py3-none-any.whl",
        "thing-2-py3-none-any.whl.metadata",
    ]
    entries = {entry.name: entry.cid for entry in dag.entries(store, directory)}
    assert content(store, entries["thing-2-py3-none-any.whl"]) == b"whl"
    assert content(store, entries["thing-2-py3-none-any.whl.metadata"]) == b"Name: thing\n"
    html = decode_html_page(content(store, entries["index.html"]), name="thing")
    json = decode_json_page(content(store, entries["index.json"]))
    assert [file.filename for file in html.files] == [file.filename for file in json.files]


def test_root_page_consists_of_its_leaves() -> None:
    store = MemoryBlockstore()
    leaves = [encode_names(["aa", "aa-2"]), encode_names(["b"])]
    link = root_page(store, [put_leaf(store, leaf) for leaf in leaves])
    whole = content(store, link.cid)
    assert whole == HEAD + b"".join(leaves) + TAIL
    assert whole.index(b'"aa/"') < whole.index(b'"aa-2/"') < whole.index(b'"b/"')
