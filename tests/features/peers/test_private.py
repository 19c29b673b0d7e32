"""Private packages in a network: peers learn nothing of them, even trusted ones."""

from __future__ import annotations

import sqlite3
import urllib.error
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.features.peers.processes import fetch, filenames, rid
from tests.features.private.old_index import import_archives
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process


def spoken_of(home: Path, word: str) -> list[str]:
    """Return everything in a node's KOI database that contains a word."""
    found = []
    with closing(sqlite3.connect(f"file:{home}/koi/koi.sqlite3?mode=ro", uri=True)) as database:
        for table in ("bundle", "journal", "tombstone", "inbox", "outbox"):
            rows = database.execute(f"SELECT * FROM {table}")
            found += [f"{table}: {row}" for row in rows if any(word in str(cell) for cell in row)]
    database.close()
    return found


@pytest.mark.promise(name="private-files")
def test_a_trusted_peer_gets_no_events_and_no_file_of_a_private_package(tmp_path: Path) -> None:
    private, flags = wheel("acme-tool", "1.0"), ("--offline",)
    with node(tmp_path / "b", *flags) as unknown:
        environ: dict[str, Any] = {"DPIP_TRUSTED_NODES": rid(unknown.url)}
    environ["DPIP_PRIVATE_READERS"] = "10.9.9.0/24"
    environ["DPIP_PUBLIC_SERVICES"] = "public-packages"
    with FixtureIndex() as index, node(tmp_path / "a", "--index-url", index.url, **environ) as a:
        index.add("demo", wheel("demo", "1.0"))
        contact = ("--first-contact", a.url)
        with node(tmp_path / "b", *flags, *contact, DPIP_TRUSTED_NODES=rid(a.url)) as b:
            import_archives(a.home, private)
            assert filenames(a.url, "demo")
            # Events are published in order.
            until(lambda: spoken_of(b.home, "pypi.project:demo"))
            assert spoken_of(b.home, "acme") == []
            # It is stored for readers, and waits in no queue.
            tables = {row.partition(":")[0] for row in spoken_of(a.home, "acme")}
            assert tables == {"bundle", "journal"}
            with pytest.raises(urllib.error.HTTPError, match="404") as refused:
                fetch(f"{a.url}/files/{private.sha256}/{private.filename}")
            refused.value.close()
