"""In-memory sources for the index server, and an application that serves them."""

from __future__ import annotations

import hashlib
import itertools
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Any

from starlette.requests import Request
from starlette.responses import Response
from starlette.types import ASGIApp
from tests.simple.asking import monitored

from dpip.archives.store import local_archive
from dpip.base.handlers.requests import GET
from dpip.node.access.policy import Access, Route
from dpip.node.routing import router
from dpip.simple.model import Project, ProjectEntry
from dpip.simple.page import Page, PageRequest
from dpip.simple.repository import (
    ArrivingFile,
    FileNotFound,
    ProjectNotFound,
    WheelMetadata,
    WholeFile,
)
from dpip.simple.server.file_responses import RequestedFile
from dpip.simple.server.file_server import FileServer
from dpip.simple.server.page_responses import RenderedPages, redirect_to_root
from dpip.simple.server.page_workers import PageWorkers
from dpip.store.catalog.page_values import DecodedPage

_versions = itertools.count()


@dataclass
class FakePages:
    """PageSource in memory."""

    stored: dict[str, Page] = field(default_factory=dict)
    error: Exception | None = None
    entries: int = 0
    break_after: int | None = None

    def add(self, project: Project) -> None:
        self.stored[project.name] = Page(project.name, DecodedPage(project, next(_versions)))

    async def get(self, request: PageRequest) -> Page:
        if request.name in self.stored:
            return self.stored[request.name]
        raise self.error or ProjectNotFound(f"no project {request.name!r}")

    async def projects(self) -> AsyncIterator[ProjectEntry]:
        if self.error is not None and self.break_after is None:
            raise self.error
        for number in range(self.entries):
            if number == self.break_after and self.error is not None:
                raise self.error
            yield ProjectEntry(f"project-{number:06}", number)


@dataclass
class FakeFiles:
    """FileSource with complete files by key, and downloads as lists of chunks."""

    folder: Path
    stored: dict[str, Path] = field(default_factory=dict)
    arriving: dict[str, tuple[list[bytes], int | None, Exception | None]] = field(
        default_factory=dict
    )
    sidecars: dict[str, bytes] = field(default_factory=dict)
    error: Exception | None = None

    def add(self, content: bytes) -> str:
        key = hashlib.sha256(content).hexdigest()
        path = self.folder / key
        path.write_bytes(content)
        self.stored[key] = path
        return key

    def whole(self, sha256: str, filename: str) -> WholeFile | None:
        path = self.stored.get(sha256)
        return WholeFile(local_archive(path, sha256)) if path else None

    async def open(
        self, sha256: str, filename: str, *, needs_hash: bool = False
    ) -> WholeFile | ArrivingFile:
        if self.error is not None:
            raise self.error
        if sha256 not in self.arriving:
            raise FileNotFound(f"no file {filename!r}")
        chunks, size, error = self.arriving[sha256]
        return ArrivingFile(_arrive(chunks, error), size, sha256)

    async def unstored(self, sha256: str, filename: str, *, must_ask: bool) -> None:
        return None

    async def metadata(self, sha256: str, filename: str) -> WheelMetadata:
        if sha256 not in self.sidecars:
            raise FileNotFound(f"no metadata for {filename!r}")
        return WheelMetadata(self.sidecars[sha256], is_verified=True)


async def _arrive(chunks: list[bytes], error: Exception | None) -> AsyncIterator[bytes]:
    for chunk in chunks:
        yield chunk
    if error is not None:
        raise error


def application(pages: FakePages, files: FakeFiles) -> ASGIApp:
    """Serve pages and files at the paths that a node has for them, without access control."""
    page = partial(RenderedPages(PageWorkers()).answer, pages, with_placeholders=False)
    server = FileServer(get_page=pages.get, workers=PageWorkers(), files=files)

    async def file(request: Request, key: str, filename: str) -> Response:
        return await server.answer(request, RequestedFile.of(request, key, filename))

    routes = [
        Route("/simple", GET, Access.ANYONE, lambda _: redirect_to_root),
        Route("/simple/{name:rest}", GET, Access.ANYONE, lambda _: page),
        Route("/files/{key}/{filename:rest}", GET, Access.ANYONE, lambda _: file),
    ]
    no_view: Any = None
    return router(routes, lambda _, build: build(no_view), monitored)
