"""Path gateway (https://specs.ipfs.tech/http-gateways/path-gateway/)."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import pytest
from hypothesis import given
from hypothesis import strategies as st
from tests.ipfs.gateway.asking import LONG

from dpip.ipfs.codecs.dagpb import Link, PBNode, encode
from dpip.ipfs.errors import InvalidArgument
from dpip.ipfs.gateway.ranges import parse_range
from dpip.ipfs.unixfs.nodes import DIRECTORY

if TYPE_CHECKING:
    from tests.ipfs.gateway.asking import ServedContent


def test_a_file(world: ServedContent) -> None:
    reply = world.ask("/ipfs/{root}/sub/hello.txt")
    assert (reply.status, reply.body) == (200, b"hello world")
    cids = world.cids
    expected = {
        "content-type": "text/plain; charset=utf-8",
        "content-length": "11",
        "etag": f'"{cids["hello"]}"',
        "cache-control": "public, max-age=29030400, immutable",
        "x-ipfs-path": f"/ipfs/{cids['root']}/sub/hello.txt",
        "x-ipfs-roots": f"{cids['root']},{cids['sub']},{cids['hello']}",
        "accept-ranges": "bytes",
    }
    assert expected.items() <= reply.headers.items()
    assert world.ask("/ipfs/{root}/sub/hello.txt", "HEAD").headers["content-length"] == "11"
    etag = reply.headers["etag"]
    assert world.ask("/ipfs/{root}/sub/hello.txt", if_none_match=etag).status == 304


def test_a_file_of_many_blocks_and_its_ranges(world: ServedContent) -> None:
    assert world.ask("/ipfs/{long}").body == LONG
    assert world.ask("/ipfs/{long}", range="bytes=990-2010").body == LONG[990:2011]
    etag = world.ask("/ipfs/{long}", "HEAD").headers["etag"]
    assert world.ask("/ipfs/{long}", range="bytes=0-1", if_range=etag).status == 206
    assert world.ask("/ipfs/{long}", range="bytes=0-1", if_range='"old"').status == 200


@pytest.mark.parametrize("query", ["", "?a=b&c=%20d"])
def test_directory_redirects_to_trailing_slash(world: ServedContent, query: str) -> None:
    reply = world.ask("/ipfs/{root}/sub" + query)
    assert reply.status == 301
    assert reply.headers["location"] == f"/ipfs/{world.cids['root']}/sub/{query}"


def test_a_directory_without_index_html_is_not_listed(world: ServedContent) -> None:
    reply = world.ask("/ipfs/{root}/sub/")
    assert reply.status == 501
    assert b"dpip ipfs ls" in reply.body


@pytest.mark.parametrize(
    ("name", "expected"),
    [
        ("", "application/octet-stream"),
        ("a.whl", "application/octet-stream"),
        ("a.tar.gz", "application/gzip"),
        ("index.json", "application/json"),
        ("index.html", "text/html"),
    ],
)
def test_media_type_depends_on_the_name_alone(
    world: ServedContent, name: str, expected: str
) -> None:
    cid, _ = world.add(b"<!doctype html><script></script>")
    assert world.ask(f"/ipfs/{cid}?filename={name}").headers["content-type"] == expected


def test_names_are_escaped_in_headers_and_redirects(world: ServedContent) -> None:
    nasty = '<b>"&\r\nx: y ą%2C'
    hello = world.add(b"hello world")
    below = world.directory(inner=hello)
    block = encode(PBNode((Link(below[0], nasty, 1),), DIRECTORY))
    cid, _ = world.block(block, 0x70)
    quoted = "%3Cb%3E%22&%0D%0Ax:%20y%20%C4%85%252C"
    assert world.ask(f"/ipfs/{cid}/{quoted}/inner").body == b"hello world"
    for reply in (world.ask(f"/ipfs/{cid}/{quoted}/inner"), world.ask(f"/ipfs/{cid}/{quoted}")):
        assert not any(set(value) & {"\r", "\n"} for value in reply.headers.values())


def test_directory_serves_index_html(world: ServedContent) -> None:
    reply = world.ask("/ipfs/{site}/")
    assert reply.body == b"<p>index</p>"
    assert reply.headers["content-type"] == "text/html"


def test_symlink_returns_its_target(world: ServedContent) -> None:
    reply = world.ask("/ipfs/{root}/symlink")
    assert (reply.body, reply.headers["content-type"]) == (b"hello.txt", "inode/symlink")


@pytest.mark.parametrize(
    ("asked", "tidy"),
    [
        ("/ipfs/{root}//sub/?a=b", "/ipfs/{root}/sub/?a=b"),
        ("//ipfs/{root}", "/ipfs/{root}"),
        ("/ipfs/{root}/./sub/hello.txt", "/ipfs/{root}/sub/hello.txt"),
        ("/ipfs/{root}/nope/../sub/.", "/ipfs/{root}/sub"),
        ("/ipfs/{root}/%C4%85/../sub%20x", "/ipfs/{root}/sub%20x"),
    ],
)
def test_paths_are_normalized_by_redirect(world: ServedContent, asked: str, tidy: str) -> None:
    reply = world.ask(asked)
    assert (reply.status, reply.headers["location"]) == (307, tidy.format(**world.cids))


def test_only_unixfs_is_deserialized(world: ServedContent) -> None:
    assert world.ask("/ipfs/{data}").status == world.ask("/ipfs/{data}/n").status == 501
    assert world.ask("/ipfs/{data}/file").body == b"hello world"
    assert world.ask("/ipfs/{hello}?format=dag-json").status == 400
    assert world.ask("/ipfs/{hello}", accept="application/json").body == b"hello world"


@pytest.mark.parametrize(
    ("path", "status"),
    [
        ("/ipfs/{root}/nope", 404),
        ("/ipfs/{root}/sub/hello.txt/more", 404),
        ("/ipfs/{absent}", 404),
        ("/ipfs/nope", 400),
        ("/ipfs/", 400),
        ("/ipfs/{root}/../..", 400),
        ("/ipns/not.a.key", 400),
        ("/ipns/nokey", 500),
        ("/ipfs/{root}?format=car;x", 301),
    ],
)
def test_failures(world: ServedContent, path: str, status: int) -> None:
    assert world.ask(path).status == status


def test_redirections(world: ServedContent) -> None:
    peer = "12D3KooWRBy97UB99e3J6hiPesre1MZeuNQvfan4gBziswrRJsNK"
    reply = world.ask(f"/ipns/{peer}/x")
    assert reply.status == 302
    assert reply.headers["location"].startswith("/ipns/k51")
    assert world.ask("/ipfs/{root}", service_worker="script").status == 400


def test_filenames(world: ServedContent) -> None:
    reply = world.ask("/ipfs/{hello}?filename=te%C3%9Ft%D1%82.pdf&download=true")
    assert reply.headers["content-disposition"] == (
        "attachment; filename=\"te_t_.pdf\"; filename*=UTF-8''te%C3%9Ft%D1%82.pdf"
    )
    assert reply.headers["content-type"] == "application/pdf"
    reply = world.ask("/ipfs/{hello}?filename=a.txt")
    assert reply.headers["content-disposition"].startswith("inline; ")


def test_ipns_names_resolve(world: ServedContent) -> None:
    world.publish("/ipfs/" + world.cids["root"] + "/sub")
    reply = world.ask("/ipns/{name}/hello.txt")
    assert reply.body == b"hello world"
    assert reply.headers["cache-control"] == "public, max-age=300"
    assert reply.headers["last-modified"] == "Fri, 15 Jan 2027 08:00:00 GMT"
    assert reply.headers["x-ipfs-path"] == f"/ipns/{world.cids['name']}/hello.txt"
    world.now += 2 * 10**9
    world.publish("/ipfs/" + world.cids["site"], sequence=2)
    assert world.ask("/ipns/{name}/hello.txt").status == 404
    assert world.ask("/ipns/{name}/").body == b"<p>index</p>"


def test_circular_ipns_names(world: ServedContent) -> None:
    world.publish("/ipns/" + world.cids["name"])
    assert world.ask("/ipns/{name}/").status == 400


def test_tar_is_refused(world: ServedContent) -> None:
    assert world.ask("/ipfs/{hello}?format=tar").status == 400


def test_large_files_are_streamed(world: ServedContent) -> None:
    data = LONG * 100
    cid, _ = world.add(data)
    reply = world.ask(f"/ipfs/{cid}")
    assert reply.body == data
    assert reply.headers["content-length"] == str(len(data))
    assert world.ask(f"/ipfs/{cid}", range="bytes=10-400000").body == data[10:400001]
    assert world.ask(f"/ipfs/{cid}", "HEAD").body == b""


@given(st.text(max_size=20), st.integers(0, 50))
def test_any_range_header_is_parsed_or_rejected(text: str, size: int) -> None:
    for header in (text, "bytes=" + text):
        with contextlib.suppress(InvalidArgument):
            start, stop = parse_range(header, size)
            assert 0 <= start <= stop <= size
