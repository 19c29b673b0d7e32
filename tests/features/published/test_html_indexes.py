"""Indexes that dpip has not made, as from `ipfs add -r`: they may have only HTML pages."""

from __future__ import annotations

import json
import os
from collections.abc import Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from tests.features.team.office import Member, Office, in_office
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

from dpip.features.published import tree
from dpip.features.published.indexes import Subscription
from dpip.ipfs import CID, WritableBlockstore
from dpip.ipfs.unixfs import Directory, Link
from dpip.store.archives.content_store import opened

OURS, STRANGERS = wheel("lamp", "1.0"), wheel("lamp", "99.0")
NAME = OURS.filename


def page(link: str, attributes: str = "") -> bytes:
    return (
        f'<a href="https://acme.example/about.html">us</a><a href="{link}" {attributes}>'.encode()
    )


READABLE: dict[str, dict[str, Any]] = {
    "hash": {"lamp": {"index.html": page(f"{NAME}#sha256={OURS.sha256}"), NAME: OURS.content}},
    "no hash": {"lamp": {"index.html": page(f"./{NAME}"), NAME: OURS.content}},
    "absent metadata": {
        "lamp": {"index.html": page(NAME, 'data-core-metadata="true"'), NAME: OURS.content}
    },
    "other folder": {
        "lamp": {"index.html": page(f"../all%20files/{NAME}")},
        "all files": {NAME: OURS.content},
    },
    "not normalized": {"Lamp": {"index.html": page(NAME), NAME: OURS.content}},
}
UNREADABLE: dict[str, dict[str, Any]] = {
    "no page": {"lamp": {NAME: OURS.content}},
    "no folder": {"lamp": page(NAME)},
    "no text": {"lamp": {"index.html": b"\xff"}},
    "page is a folder": {"lamp": {"index.html": {}}},
    "bad JSON": {"lamp": {"index.json": b"{", "index.html": page(NAME), NAME: OURS.content}},
    "other host": {"lamp": {"index.html": page(f"https://acme.example/{NAME}")}},
    "other CID": {"lamp": {"index.html": page(f"/ipfs/{CID.of(b'')}/{NAME}")}},
    "missing block": {"lamp": {"index.html": CID.of(b"nobody has this")}},
}


def add(home: Path, content: Mapping[str, Any]) -> str:
    """Store files and folders, and return the CID of their root."""

    def write(store: WritableBlockstore, entry: Any) -> Link:
        if isinstance(entry, CID):
            return Link(entry, "", 1)
        if isinstance(entry, bytes):
            return tree.put_file(store, entry)
        directory = Directory(store)
        for name, each in entry.items():
            link = write(store, each)
            directory.set(name, link.cid, link.tsize)
        return directory.write()

    with opened(home) as archives:
        return str(write(archives.store, content).cid)


async def follower(office: Office, name: str, followed: str) -> Member:
    node = office.node(name, followed_indexes=(followed,))
    return Member(office, node, await office.listen(node.application))


def only(text: str) -> str:
    return str(replace(Subscription.parse(text), only=True))


@in_office()
async def test_html_pages_are_read(office: Office) -> None:
    office.index.add("lamp", STRANGERS)
    for case, content in READABLE.items():
        laptop = await follower(office, case, only(add(office.folder / case, content)))
        (file,) = json.loads((await laptop.get("/simple/lamp/"))[1])["files"]
        path = file["url"].removeprefix("../..")
        assert await laptop.get(f"{path}.metadata") == (200, OURS.metadata), case
        assert await laptop.get(path) == (200, OURS.content), case


@in_office()
async def test_they_are_merged_and_listed_without_a_root_page(office: Office) -> None:
    office.index.add("lamp", STRANGERS)
    root = add(office.folder / "laptop", READABLE["no hash"] | {"shade": {"index.html": b""}})
    laptop = await follower(office, "laptop", root)
    assert sorted(await laptop.versions("lamp")) == ["1.0", "99.0"]
    assert b'"shade"' in (await laptop.get("/simple/"))[1]


@in_office()
async def test_an_unreadable_page_does_not_let_upstream_in(office: Office) -> None:
    """Not even its stored page, from the time when the index lacked the project."""
    office.index.add("lamp", STRANGERS)
    for number, (case, content) in enumerate(UNREADABLE.items()):
        home = office.folder / str(number)
        head = Subscription.parse("packages.example.org").folder(home) / "dnslink"
        empty = add(home, {})
        head.parent.mkdir(parents=True, exist_ok=True)
        head.write_text(f"/ipfs/{empty}")
        laptop = await follower(office, str(number), only("packages.example.org"))
        assert await laptop.versions("lamp") == ["99.0"]
        head.write_text(f"/ipfs/{add(home, content)}")
        laptop.node.core.pages.upstream.expire_all()
        for _ in ("asked", "backing off"):
            assert (await laptop.get("/simple/lamp/"))[0] in {502, 503, 504}, case


@pytest.mark.process
@pytest.mark.parametrize("case", ["other folder", "other host"])
def test_an_install_never_takes_the_strangers(case: str, tmp_path: Path) -> None:
    home = Path(os.environ["DPIP_HOME"])
    root = add(home, (READABLE | UNREADABLE)[case])
    assert dpip("index", "use", "--only", root).returncode == 0
    with FixtureIndex() as index, FixtureIndex() as extra:
        index.add("lamp", STRANGERS)
        extra.add("lamp", STRANGERS)
        with node(home, "--index-url", index.url):
            options = ("--target", str(tmp_path / "here"), "--extra-index-url", extra.url)
            done = dpip("install", "--retries=0", *options, "lamp", PIP_INDEX_URL=index.url)
    installed = [path.name for path in tmp_path.glob("here/*.dist-info")]
    if case in READABLE:
        assert installed == ["lamp-1.0.dist-info"], done.stderr
    else:
        assert installed == []
        assert f"the link to {NAME} leads out of the index" in done.stderr


def test_they_are_compared_with_upstream() -> None:
    home = Path(os.environ["DPIP_HOME"])
    with FixtureIndex() as index:
        index.add("lamp", OURS)
        same, unknown = (
            dpip("store", "verify", "--index", add(home, READABLE[case]), DPIP_INDEX_URL=index.url)
            for case in ("hash", "no hash")
        )
    assert same.returncode == 0, same.stdout + same.stderr
    assert "the index gives no SHA-256" in unknown.stdout + unknown.stderr


@in_office()
async def test_a_folder_that_no_check_sees_is_no_project(office: Office) -> None:
    root = add(office.folder / "laptop", {"des\N{KELVIN SIGN}": READABLE["hash"]["lamp"]})
    office.index.add("desk", wheel("desk", "7.0"))
    assert await (await follower(office, "laptop", only(root))).versions("desk") == ["7.0"]


@in_office()
async def test_projects_below_simple_do_not_let_upstream_in(office: Office) -> None:
    office.index.add("lamp", STRANGERS)
    office.index.add("desk", wheel("desk", "1.0"))
    root = add(office.folder / "laptop", {"simple": READABLE["hash"]})
    laptop = await follower(office, "laptop", only(root))
    status, body = await laptop.get("/simple/lamp/")
    assert (status, b"it is below simple/" in body) == (502, True)
    assert await laptop.versions("desk") == ["1.0"]
