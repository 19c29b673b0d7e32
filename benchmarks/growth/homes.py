"""Made homes of a company's server, and the index that they have cached.

A home of N projects has 20 N cached files, 4 N uploads and N blocks. It is written by the store's
own code, only without waiting for the disk, and is kept for the next run.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import subprocess
import sys
import time
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import cache, lru_cache
from typing import TYPE_CHECKING

import msgspec
import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.wheels import Archive, wheel

from dpip.features.guard.policy.store import add_rulings
from dpip.features.guard.rules import Action, RuleEntry, Subject
from dpip.features.private.packages import ImportedFile, PrivatePackages
from dpip.home import Home
from dpip.simple.archive_metadata import describe
from dpip.simple.codecs import decode_json_page
from dpip.simple.upload import Upload
from dpip.store.archives.content_store import open_uploads, opened
from dpip.store.archives.owner_files import ReaderFiles
from dpip.store.archives.uploads import NewFile
from dpip.store.catalog.file_records import to_records
from dpip.store.catalog.records import ArchiveRecord, PageRecord
from dpip.store.catalog.schema import IS_NEW
from dpip.store.databases import Databases

if TYPE_CHECKING:
    from collections.abc import Iterator
    from pathlib import Path

    from dpip.ipfs.disk import Archives

RELEASES, BUILDS = 19, 100
"""Of each cached project, and of each private one."""
PROJECTS_FOR_A_PRIVATE_ONE = 25
WIDE = "wide"
"""The project that has as many files as the home has projects."""
INDEX_PORT = 18_471
"""Stored pages have the URLs of their index, so it has the same port in every run."""
UPLOADED = "2026-01-02T03:04:05.000000Z"


@dataclass
class MadeIndex(FixtureIndex):
    """Has `size` projects, whose wheels are made when they are asked for, and what is added."""

    size: int = 0
    port: int = INDEX_PORT
    serials: dict[str, int] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self.projects = {name: [] for name in (*map(cached_name, range(self.size)), WIDE)}
        # A mirror takes a serial that several projects share for none.
        self.serials = {name: serial for serial, name in enumerate(self.projects, 1)}
        self._counts = dict.fromkeys(self.projects, RELEASES) | {WIDE: self.size}

    def add(self, name: str, *archives: Archive) -> None:
        """Release files, and give the project a new serial."""
        super().add(name, *archives)
        self.serials[name] = max(self.serials.values()) + 1

    def releases(self, name: str) -> list[Archive]:
        """Return the files of a project."""
        return [*_wheels(name, self._counts.get(name, 0)), *self.projects.get(name, ())]

    def file(self, filename: str) -> Archive | None:
        name = filename.partition("-")[0].replace("_", "-")
        return next((each for each in self.releases(name) if each.filename == filename), None)

    def page(self, name: str) -> tuple[str, bytes]:
        files = self.releases(name)
        page = {"name": name, "versions": [each.version for each in files]}
        meta = {"api-version": "1.4", "_last-serial": self.serials[name]}
        return _json({"meta": meta, **page, "files": list(map(self._row, files))})

    def root(self) -> tuple[str, bytes]:
        rows = [{"name": name, "_last-serial": self.serials[name]} for name in self.projects]
        meta = {"api-version": "1.4", "_last-serial": max(self.serials.values())}
        return _json({"meta": meta, "projects": rows})


def _json(page: object) -> tuple[str, bytes]:
    return "application/vnd.pypi.simple.v1+json", msgspec.json.encode(page)


@cache
def _wheels(name: str, count: int) -> list[Archive]:
    return [wheel(name, f"1.{number}") for number in range(count)]


def cached_name(number: int) -> str:
    """Return the name of a project of the index."""
    return f"lib{number:04d}"


def private_name(number: int) -> str:
    """Return the name of an uploaded project."""
    return f"acme{number:03d}"


@contextmanager
def made_index(size: int) -> Iterator[MadeIndex]:
    """Serve the index of a made home."""
    index = MadeIndex(size=size)
    index.switches.serial = None  # Each project has its own.
    with index:
        yield index


def copy_of_home(index: MadeIndex, kept: Path, target: Path) -> None:
    """Give `target` a home of the size of the index. The original is in the folder `kept`."""
    original = kept / str(index.size)
    if not original.exists():
        print(f"making a home of {index.size:,} projects in {kept}", file=sys.stderr)
        unfinished = original.with_suffix(".unfinished")
        shutil.rmtree(unfinished, ignore_errors=True)
        make_home(index, unfinished)
        unfinished.rename(original)

    shutil.copytree(original, target, ignore=shutil.ignore_patterns("whole"))
    for folder in (Home.whole_archives, Home.whole_uploads):
        # Archives never change, so the copies can share them.
        subprocess.run(["cp", "-al", original / folder, target / folder], check=True)


def make_home(index: MadeIndex, home: Path) -> None:
    """Write a home as a node leaves it that has downloaded the whole index."""
    with _without_syncs(), Databases(home) as databases, opened(home) as archives:
        with archives.store.index.write() as connection:
            pass
        connection.execute("PRAGMA synchronous=OFF")
        for name in index.projects:
            _cache_project(index, name, databases, archives)
        for number in range(index.size // PROJECTS_FOR_A_PRIVATE_ONE):
            _upload_project(private_name(number), databases, archives)
        subjects = (Subject(cached_name(number), "1.0") for number in range(index.size))
        blocks = [RuleEntry(Action.BLOCK, each, "malware", "ada", time.time()) for each in subjects]
        add_rulings(databases, msgspec.to_builtins(blocks))
        databases.catalog.delete_mark(IS_NEW).result()


@contextmanager
def _without_syncs() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(os, "fsync", lambda _: None)
        yield


def _cache_project(index: MadeIndex, name: str, databases: Databases, archives: Archives) -> None:
    _, body = index.page(name)
    page = decode_json_page(body, base_url=f"{index.url}{name}/")
    etag = f'"{hashlib.md5(body, usedforsecurity=False).hexdigest()}"'
    record = PageRecord(name, time.time(), etag=etag, serial=page.last_serial, origin=index.url)
    databases.catalog.put_page(record, page).result()
    for made, file in zip(index.releases(name), to_records(page), strict=True):
        archives.files.put(_written(made, archives), made.sha256, made.filename)
        databases.catalog.put_archive(_added(made, archives, "upstream"), file)


def _upload_project(name: str, databases: Databases, archives: Archives) -> None:
    home, listed = databases.home.root, []
    store = open_uploads(home)
    for made in (wheel(name, f"1.{number}") for number in range(BUILDS)):
        path = _written(made, archives)
        _marks(home).add(made.sha256)
        with store.adding(databases.state, [NewFile(path, made.sha256, made.filename)]):
            about = describe(path, made.filename, name)
        file = ImportedFile(str(path), made.filename, made.sha256, UPLOADED, None, None)
        listed.append((file, Upload(about, path, len(made.content), made.sha256, "ci")))
        databases.catalog.put_archive(_added(made, archives, "upload"))
        path.unlink()
    PrivatePackages(databases.state).add_project(listed, "an earlier index", UPLOADED)


_marks = lru_cache(1)(ReaderFiles)


def _written(made: Archive, archives: Archives) -> Path:
    path = archives.files.scratch / made.filename
    path.write_bytes(made.content)
    return path


def _added(made: Archive, archives: Archives, origin: str) -> ArchiveRecord:
    """Do what maintenance does for a new file, and return its record for the catalog."""
    cid = str(archives.add(made.sha256, split=False).root)
    return ArchiveRecord(made.sha256, made.filename, len(made.content), cid, origin, time.time())
