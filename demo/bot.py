"""The bot of the manual, and an index on which the demo can release something."""

from __future__ import annotations

import re
import threading
from hashlib import sha256
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import Self

CHAPTER = Path(__file__).parent.parent / "docs" / "manual" / "events.md"


def write_bot(folder: Path, rid: str, url: str) -> None:
    """Save the manual's `bot.py` and `config.yaml`, for the node with this RID and URL."""
    blocks = dict(re.findall(r"```(python|yaml)\n(.*?)```", CHAPTER.read_text("utf-8"), re.DOTALL))
    config = re.sub(r"rid: .*", f"rid: {rid}", blocks["yaml"]).replace("http://127.0.0.1:4747", url)
    (folder / "config.yaml").write_text(config.replace("interval: 5", "interval: 1"), "utf-8")
    (folder / "bot.py").write_text(blocks["python"], "utf-8")


class LocalIndex(ThreadingHTTPServer):
    """Lists releases on loopback, inside a `with` block. It has no files: nothing is installed."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Pages)
        self.url = f"http://127.0.0.1:{self.server_port}/simple/"
        self.pages: dict[str, str] = {}

    def release(self, name: str, version: str) -> None:
        """Add a wheel to the page of a project."""
        file, path = f"{name}-{version}-py3-none-any.whl", f"/simple/{name}/"
        link = f'<a href="{file}#sha256={sha256(file.encode()).hexdigest()}">{file}</a>\n'
        self.pages[path] = self.pages.get(path, "") + link

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()


class _Pages(BaseHTTPRequestHandler):
    server: LocalIndex

    def do_GET(self) -> None:
        page = self.server.pages.get(self.path, "")
        self.send_response_only(200 if page else 404)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(page.encode())
