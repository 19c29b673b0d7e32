"""A packed program takes only the locked bytes, from whichever source, and obeys blocks."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.stand_ins import raising
from tests.lib.wheels import wheel, zip_bytes

from dpip.installer import download
from dpip.installer.download import CannotStart, WheelSources

LAMP = wheel("lamp", "1.0")
FORGED = bytes(len(LAMP.content))


class Node(FixtureIndex):
    """Gives one answer to all requests."""

    reply = (200, FORGED)

    def handler(self) -> type[IndexHandler]:
        node = self

        class Handler(IndexHandler):
            def answer(self) -> None:
                self.send(node.reply[0], "application/json", node.reply[1])

        return Handler


@pytest.fixture(autouse=True)
def node(monkeypatch: pytest.MonkeyPatch) -> Iterator[Node]:
    with Node() as node:
        monkeypatch.setenv("DPIP_NODE", node.origin)
        yield node


def fetch(folder: Path, packed: bytes = b"", **entry: str) -> bytes:
    (folder / "program").write_bytes(
        zip_bytes({f"{download.WHEELS}{LAMP.sha256}/{LAMP.filename}": packed})
    )
    files = {LAMP.sha256: {"filename": LAMP.filename, "size": len(LAMP.content), **entry}}
    (path,) = WheelSources(str(folder / "program"), folder).fetch_all(files, folder)
    return path.read_bytes()


def test_a_packed_wheel_is_checked(tmp_path: Path) -> None:
    assert fetch(tmp_path, LAMP.content) == LAMP.content
    with pytest.raises(CannotStart, match="is damaged"):
        fetch(tmp_path, FORGED)


@pytest.mark.parametrize("node_status", [200, 404])
def test_the_cache_the_node_and_the_url_are_checked(
    tmp_path: Path, node: Node, node_status: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(download, "ATTEMPTS", 1)
    node.reply = (node_status, FORGED)
    origin = tmp_path / "origin"
    origin.write_bytes(FORGED)
    with pytest.raises(CannotStart, match="do not match the hash"):
        fetch(tmp_path, url=origin.as_uri())
    (tmp_path / LAMP.sha256).mkdir()
    (tmp_path / LAMP.sha256 / LAMP.filename).write_bytes(FORGED)
    origin.write_bytes(LAMP.content + b"and more")
    assert fetch(tmp_path, url=origin.as_uri()) == LAMP.content


@pytest.mark.parametrize("error", ["blocked", "team-error", "invitation-refused"])
def test_a_refusal_of_the_node_holds_for_a_packed_wheel(
    tmp_path: Path, node: Node, error: str
) -> None:
    node.reply = (403, json.dumps({"error": error, "message": "it steals"}).encode())
    with pytest.raises(CannotStart, match="it steals"):
        fetch(tmp_path, LAMP.content)


def test_a_node_that_was_slow_once_is_still_asked_about_blocks(
    tmp_path: Path, node: Node, monkeypatch: pytest.MonkeyPatch
) -> None:
    node.reply = (403, b'{"error": "blocked", "message": "it steals"}')
    sources = WheelSources("program", tmp_path)
    with monkeypatch.context() as patch:
        patch.setattr(sources._direct, "open", raising(TimeoutError()))
        sources._check_not_blocked(f"{node.origin}/first")
    with pytest.raises(CannotStart, match="it steals"):
        sources._check_not_blocked(f"{node.origin}/second")
