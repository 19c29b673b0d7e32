"""Downloads from peers, and their statistics, which survive restarts."""

from __future__ import annotations

import time
from typing import TYPE_CHECKING

from dpip.mirror.files.traffic import Traffic
from dpip.mirror.sync.queue import SyncQueue
from dpip.peers.downloads.http_transfer import HttpTransfer
from dpip.peers.downloads.peer_downloads import PeerDownloader, unsigned
from dpip.peers.downloads.recipe_transfer import RecipeTransfer
from dpip.peers.downloads.scores import DownloadTotals, Savings, decode, encode
from dpip.peers.downloads.serve_stored import SIDECAR
from dpip.simple.server.asgi import header
from dpip.simple.server.page_responses import ONLY_STORED
from koinode.network.dial import dialer

if TYPE_CHECKING:
    from collections.abc import Callable

    from dpip.ipfs.blockstore import Blockstore
    from dpip.mirror.catalog.catalog import Catalog
    from dpip.mirror.catalog.file_records import FileRecord
    from dpip.node.http.mounts import Application
    from dpip.peers.downloads.choose_peers import PeerGraph
    from dpip.peers.downloads.peer_downloads import Sign
    from dpip.peers.known_peers import KnownPeers
    from dpip.simple.server.asgi import Message, Receive, Scope, Send

MARK = "savings"
TRAFFIC_MARK = "traffic"


def build_peer_downloader(
    directory: PeerGraph | KnownPeers,
    blocks: Blockstore,
    savings: Savings,
    sign: Callable[[str, FileRecord], Sign] = lambda _url, _record: unsigned,
    *,
    offline: bool,
) -> PeerDownloader:
    """Return peers as a source of files: rebuilt from deltas, or whole."""
    return PeerDownloader(
        directory,
        transfers=(RecipeTransfer(blocks, dialer(directory)),),
        http=HttpTransfer(directory, sign),
        savings=savings,
        clock=time.monotonic,
        exhaustive=offline,
    )


class SavedTotals:
    """Download statistics that are stored in the catalog of a home."""

    def __init__(self, catalog: Catalog) -> None:
        self._worklist = SyncQueue(catalog)
        saved = self._worklist.get_mark(MARK)
        self.savings = Savings(decode(saved) if saved else DownloadTotals())
        self.savings.traffic = Traffic.decode(self._worklist.get_mark(TRAFFIC_MARK) or "")
        self._saved = self._encoded()

    def _encoded(self) -> dict[str, str]:
        return {MARK: encode(self.savings.total), TRAFFIC_MARK: self.savings.traffic.encode()}

    def save(self) -> None:
        """Write the totals to the catalog if they have changed."""
        for mark, text in self._encoded().items():
            if text != self._saved[mark]:
                self._worklist.set_mark(mark, text)
                self._saved[mark] = text


def counting_hits(serve: Application, traffic: Traffic) -> Application:
    """Return `serve`, which answers `/files/<key>/<filename>`, with its cache hits counted."""

    async def application(scope: Scope, receive: Receive, send: Send) -> None:
        async def counting(message: Message) -> None:
            if message.get("status") == 200:
                headers = dict(message["headers"])
                # A file that is passed on without being stored has no ranges.
                if b"accept-ranges" in headers:
                    key = scope["path"].split("/")[2]
                    traffic.count_response(key, int(headers[b"content-length"]), time.time())
            await send(message)

        is_file = scope["method"] == "GET" and not scope["path"].endswith(SIDECAR)
        is_peer = ONLY_STORED in (header(scope, b"cache-control") or "")
        await serve(scope, receive, counting if is_file and not is_peer else send)

    return application
