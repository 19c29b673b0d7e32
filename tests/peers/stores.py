"""File transfers between mirrors in one process, without HTTP connections.

Each mirror downloads missing files from the peers in its graph, and serves its own with the same
ASGI applications as a node.
"""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from urllib.parse import urlsplit

from tests.peers.mirrors import LIAR, SOURCE, Mirrors

from dpip.ipfs.disk.archive_store import LocalArchives
from dpip.mirror.files.downloads import Downloader
from dpip.mirror.files.files import Files
from dpip.peers.downloads.choose_peers import PeerGraph
from dpip.peers.downloads.http_transfer import HttpTransfer
from dpip.peers.downloads.peer_downloads import Attempt, Offer, PeerDownloader, PeerFailed
from dpip.peers.downloads.scores import Savings
from dpip.peers.downloads.serve_stored import StoredFiles
from dpip.simple.repository import WholeFile
from dpip.simple.server.page_responses import ONLY_STORED
from dpip.simple.server.server import SimpleApplication

if TYPE_CHECKING:
    from dpip.mirror.catalog.file_records import FileRecord


class NothingTakenApart:
    """Replaces the block store, because these mirrors have no recipes."""

    def find(self, sha256: str) -> None:
        return None


class Calls(HttpTransfer):
    """Calls the ASGI applications of other mirrors that `caller` can reach."""

    def __init__(self, stores: Stores, caller: str) -> None:
        super().__init__()
        self._stores = stores
        self._caller = caller

    async def ask(self, url: str, record: FileRecord) -> Offer | None:
        status, _ = await self._call("HEAD", url, record)
        return Offer(url) if status == 200 else None

    async def metadata(self, url: str, record: FileRecord) -> bytes | None:
        status, body = await self._call("GET", url, record, ".metadata")
        return body if status == 200 else None

    async def fetch(self, offer: Offer, attempt: Attempt) -> bool:
        status, body = await self._call("GET", offer.url, attempt.record)
        attempt.path.write_bytes(body)
        attempt.progress.received += len(body)
        return status == 200

    async def _call(
        self, method: str, url: str, record: FileRecord, suffix: str = ""
    ) -> tuple[int, bytes]:
        path = f"/files/{record.sha256}/{record.filename}{suffix}"
        application = self._stores.reached(self._caller, urlsplit(url).netloc)
        if application is None:
            raise PeerFailed(f"{url}: cut off (on purpose)")
        sent: list[Any] = []

        async def send(message: Any) -> None:
            sent.append(message)

        scope = {
            "type": "http",
            "method": method,
            "path": path,
            "headers": [(b"cache-control", ONLY_STORED.encode())],
        }
        await application(scope, _nothing, send)
        return sent[0]["status"], b"".join(message.get("body", b"") for message in sent[1:])


async def _nothing() -> Any:
    return {"type": "http.request"}


@dataclass
class Store:
    """The files of one mirror, with its server and downloader."""

    archives: LocalArchives
    downloader: Downloader
    files: Files
    savings: Savings
    application: StoredFiles


class Stores:
    """The files of all running mirrors."""

    def __init__(self, mirrors: Mirrors) -> None:
        self._mirrors = mirrors
        self._stores = {number: self._made(number) for number in range(len(mirrors))}

    def __getitem__(self, number: int) -> Store:
        return self._stores[number]

    def reached(self, caller: str, host: str) -> StoredFiles | None:
        """Return the application at a host, None if it is down or unreachable for the caller."""
        number, sides = int(host.removeprefix("node")), self._mirrors.network._sides
        if number in self._mirrors.down or sides.get(caller, 0) != sides.get(host, 0):
            return None
        return self._stores[number].application

    async def get(self, number: int, name: str) -> bytes:
        """Return the newest file of a project as a client of a mirror gets it."""
        record = self._mirrors.parts[number].catalog.files(name)[-1]
        found = await self._stores[number].files.open(record.key, record.filename)
        if isinstance(found, WholeFile):
            return await asyncio.to_thread(found.archive.read)
        return b"".join([bytes(piece) async for piece in found.chunks])

    def forge(self, number: int, name: str, data: bytes) -> None:
        """Replace the newest file of a project on a mirror by other content."""
        record = self._mirrors.parts[SOURCE].catalog.files(name)[-1]
        archives = self._stores[number].archives
        part = archives.scratch / "forged.part"
        part.write_bytes(data)
        archives.put(part, record.sha256 or "", record.filename)

    async def close(self) -> None:
        for store in self._stores.values():
            await store.downloader.close()

    def _made(self, number: int) -> Store:
        mirrors, catalog = self._mirrors, self._mirrors.parts[number].catalog
        archives, savings = LocalArchives(mirrors._directory / f"node{number}"), Savings()
        index = mirrors.forged if number == LIAR else mirrors.index
        offline = number not in {SOURCE, LIAR}
        downloader = Downloader(
            upstream=index,
            archives=archives,
            catalog=catalog,
            now=time.time,
            max_size=2**20,
            retry_delay=0.001,
            peers=PeerDownloader(
                PeerGraph(lambda: mirrors[number]),
                transfers=(),
                http=Calls(self, f"node{number}"),
                savings=savings,
                clock=time.monotonic,
                exhaustive=offline,
            ),
            offline=offline,
        )
        files = Files(
            archives=archives,
            catalog=catalog,
            downloader=downloader,
            upstream=index,
            offline=offline,
        )
        serve = SimpleApplication(pages=mirrors.parts[number].pages, files=files)
        held: Any = NothingTakenApart()
        holdings = StoredFiles(serve, files=files, archives=held, metadata=catalog.metadata)
        return Store(archives, downloader, files, savings, holdings)
