"""Metadata files without a hash that say something else than the wheel: the wheel's wins."""

from __future__ import annotations

import json
import sqlite3
import urllib.error
import urllib.request
import zlib
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.wheels import Archive, wheel

from dpip.store.catalog.catalog import Catalog

pytestmark = pytest.mark.process

HONEST, LIB = wheel("app", "1.0", requires=["lib"]), wheel("lib", "2.0")
LIE = HONEST.metadata.replace(b"Requires-Dist: lib\n", b"") if HONEST.metadata else b""


@dataclass
class Unsure(FixtureIndex):
    """Offers metadata files without saying which hash they have."""

    def _row(self, archive: Archive) -> dict[str, Any]:
        return {**super()._row(archive), "core-metadata": True}


def get(url: str, known: str = "") -> tuple[int, bytes, str, str]:
    """Return status, body, ETag and Cache-Control."""
    headers = {"If-None-Match": known, "Accept": "application/vnd.pypi.simple.v1+json"}
    try:
        with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=20) as a:
            return a.status, a.read(), a.headers["ETag"], a.headers["Cache-Control"]
    except urllib.error.HTTPError as error:
        with error:
            return error.code, b"", "", ""


def _replace_metadata(row: tuple[str, str, bytes], connection: sqlite3.Connection) -> None:
    connection.execute("DELETE FROM metadata")
    connection.execute("INSERT INTO metadata VALUES (?,?,?)", row)


@pytest.mark.parametrize("old_home", [False, True])
def test_metadata_of_the_downloaded_wheel_replaces_a_wrong_metadata_file(
    tmp_path: Path, old_home: bool
) -> None:
    assert HONEST.metadata != LIE
    cache = ("--cache-dir", str(tmp_path / "cache"))
    with Unsure() as index:
        index.add("app", Archive(HONEST.filename, HONEST.content, LIE))
        index.add("lib", LIB)
        with node(tmp_path / "home", "--index-url", index.url) as running:
            file = f"{running.url}/files/{HONEST.sha256}/{HONEST.filename}"
            assert "lib" not in dpip("resolve", "app", "-i", running.simple, *cache).stdout
            _, body, etag, caching = get(f"{file}.metadata")
            assert (body, caching) == (LIE, "no-cache")
            assert get(f"{file}.metadata", etag)[0] == 304

            assert get(file)[1] == HONEST.content
            if old_home:
                # As an earlier version left it, which did not compare.
                running.stop()
                catalog = Catalog(tmp_path / "home/cache.db")
                row = "", HONEST.sha256, zlib.compress(LIE)
                catalog.write(partial(_replace_metadata, row)).result()
                catalog.close()
        if old_home:
            again = node(tmp_path / "home", "--index-url", index.url)
        else:
            again = node(tmp_path / "home", "--offline")
        with again as running:
            file = f"{running.url}/files/{HONEST.sha256}/{HONEST.filename}"
            status, body, _, caching = get(f"{file}.metadata", etag)
            assert (status, body) == (200, HONEST.metadata)
            assert "immutable" in caching


def test_corrected_metadata_reaches_resolvers_and_pages(tmp_path: Path) -> None:
    cache = ("--cache-dir", str(tmp_path / "cache"))
    with Unsure() as index:
        index.add("app", Archive(HONEST.filename, HONEST.content, LIE))
        index.add("lib", LIB)
        with node(tmp_path / "home", "--index-url", index.url) as running:
            assert "lib" not in dpip("resolve", "app", "-i", running.simple, *cache).stdout
            get(f"{running.url}/files/{HONEST.sha256}/{HONEST.filename}")
            # The node compares the two after it has sent the wheel.
            running.wait_until_idle()
            [file] = json.loads(get(f"{running.simple}app/")[1])["files"]
            assert file["core-metadata"] is not True
            done = dpip("resolve", "app>=1", "-i", running.simple, "--refresh", *cache)
            assert "lib==2.0" in done.stdout, done.stderr


def test_metadata_has_the_hash_on_the_page_even_if_the_stored_wheel_differs(tmp_path: Path) -> None:
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url) as running:
        index.add("app", Archive(HONEST.filename, HONEST.content, LIE))
        url = f"{running.url}/files/{HONEST.sha256}/{HONEST.filename}"
        assert get(f"{running.simple}app/")[0] == get(url)[0] == 200
        running.wait_until_idle()
        assert [get(f"{url}.metadata")[1] for _ in range(2)] == [LIE, LIE]
