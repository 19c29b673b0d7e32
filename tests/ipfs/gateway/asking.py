"""Test data for a gateway, and requests to it without a socket."""

from __future__ import annotations

import asyncio
import hashlib
import http.client
import io
import urllib.parse
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING, Any

from starlette.requests import Request
from tests.ipfs.in_memory import MemoryRecords

from dpip.ipfs import car, ipns
from dpip.ipfs.blockstore import Block, MemoryBlockstore
from dpip.ipfs.cid import CID, DAG_CBOR, DAG_PB
from dpip.ipfs.codecs import dagcbor, dagpb
from dpip.ipfs.gateway import ContentSource, serve
from dpip.ipfs.ipns.keys import PrivateKey
from dpip.ipfs.unixfs import nodes
from dpip.ipfs.unixfs.directory import Directory
from dpip.ipfs.unixfs.importer import FileHasher, Profile

if TYPE_CHECKING:
    from collections.abc import MutableMapping

NOW = 1_800_000_000 * ipns.SECOND
KEY = PrivateKey.from_seed(bytes(32))
NAME = KEY.name.encode("k")
LONG = hashlib.shake_128(b"long").digest(5000)
CHUNKED = Profile(chunker="size-1000", max_links=3)
ABSENT = str(CID.of(b"absent"))


@dataclass
class ServedContent:
    """Files, directories, a symlink, DAG-CBOR, and a name; `app` is any handler of requests."""

    store: MemoryBlockstore = field(default_factory=MemoryBlockstore)
    records: MemoryRecords = field(default_factory=MemoryRecords)
    cids: dict[str, str] = field(default_factory=dict)
    now: int = NOW
    app: Any = None

    def add(self, data: bytes) -> tuple[CID, int]:
        """Add a file and return its CID and total size."""
        hasher = FileHasher(CHUNKED, lambda block: self.store.put([block]))
        hasher.update(data)
        file = hasher.finish()
        return file.cid, file.tsize

    def directory(self, **entries: tuple[CID, int]) -> tuple[CID, int]:
        """Add a directory; `_` in a name stands for a dot."""
        directory = Directory(self.store)
        for name, (cid, tsize) in entries.items():
            directory.set(name.replace("_", "."), cid, tsize)
        link = directory.write()
        return link.cid, link.tsize

    def block(self, data: bytes, codec: int) -> tuple[CID, int]:
        """Add a block."""
        block = Block(CID.of(data, codec), data)
        self.store.put([block])
        return block.cid, len(data)

    def publish(self, value: str, sequence: int = 1, ttl: int = ipns.DEFAULT_TTL) -> ipns.Record:
        """Point the name somewhere."""
        expires = self.now + ipns.DEFAULT_LIFETIME
        record = ipns.create(KEY, value, sequence=sequence, expires=expires, ttl=ttl)
        return self.records.put(KEY.name, record.raw, self.now)

    def ask(self, path: str, method: str = "GET", body: bytes = b"", **headers: str) -> Reply:
        """Request `/ipfs/{name}` with names replaced by CIDs. `_` in header names becomes `-`."""
        return self.send(path, headers, method, body)

    def send(
        self, path: str, headers: dict[str, str], method: str = "GET", body: bytes = b""
    ) -> Reply:
        """Send a request with the headers as a mapping."""
        return asyncio.run(self._ask(path.format(**self.cids), method, body, headers))

    async def _ask(self, path: str, method: str, body: bytes, headers: dict[str, str]) -> Reply:
        path, _, query = path.partition("?")
        scope = {
            "type": "http", "method": method, "path": path, "raw_path": path.encode(),
            "query_string": query.encode(),
            "headers": [(k.replace("_", "-").encode(), v.encode()) for k, v in headers.items()],
        }  # fmt: skip
        reply = Reply()
        messages: asyncio.Queue[dict[str, Any]] = asyncio.Queue()
        messages.put_nowait({"type": "http.request", "body": body, "more_body": False})
        receive = messages.get  # The client stays, so there is no second message.
        response = await self.app(Request(scope, receive))
        await response(scope, receive, reply.take)
        return reply


@dataclass
class Reply:
    """A response. `complete` is False if the body was truncated."""

    status: int = 0
    headers: dict[str, str] = field(default_factory=dict)
    body: bytes = b""
    complete: bool = False

    async def take(self, message: MutableMapping[str, Any]) -> None:
        if message["type"] == "http.response.start":
            self.status = message["status"]
            self.headers = {k.decode(): v.decode() for k, v in message["headers"]}
            return
        self.body += message["body"]
        self.complete = not message.get("more_body", False)

    def car(self) -> list[str]:
        """Return the CIDs in a CAR, in order, each block verified."""
        return [str(block.cid) for block in car.read(io.BytesIO(self.body))]


def world() -> ServedContent:
    """Return the test data."""
    made = ServedContent()
    hello, long = made.add(b"hello world"), made.add(LONG)
    sub = made.directory(hello_txt=hello, copy_txt=hello, long=long)
    site = made.directory(index_html=made.add(b"<p>index</p>"))
    link = nodes.Data(nodes.Kind.SYMLINK, b"hello.txt")
    symlink = made.block(dagpb.encode(dagpb.PBNode((), nodes.encode(link))), DAG_PB)
    data = made.block(dagcbor.encode({"file": hello[0], "n": 1}), DAG_CBOR)
    holed = made.directory(gone=(CID.of(b"absent"), 6), hello_txt=hello)
    root = made.directory(sub=sub, site=site, symlink=symlink, data=data, holed=holed)
    made.cids = {
        "hello": str(hello[0]), "long": str(long[0]), "sub": str(sub[0]), "site": str(site[0]),
        "symlink": str(symlink[0]), "data": str(data[0]), "holed": str(holed[0]),
        "root": str(root[0]), "name": NAME, "absent": ABSENT,
    }  # fmt: skip
    made.app = partial(serve, ContentSource(made.store, made.records, lambda: made.now))
    return made


def over_http(url: str, method: str, path: str, headers: dict[str, str]) -> Reply:
    """Send a request to a server."""
    connection = http.client.HTTPConnection(urllib.parse.urlsplit(url).netloc, timeout=30)
    connection.request(method, path, headers=headers)
    response = connection.getresponse()
    found: dict[str, str] = {}
    for name, value in response.getheaders():
        text = value.encode("latin-1").decode()
        found[name.lower()] = ", ".join(filter(None, (found.get(name.lower()), text)))
    reply = Reply(response.status, found, response.read(), complete=True)
    connection.close()
    return reply
