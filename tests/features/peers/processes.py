"""Networks of real node processes, and requests to them."""

from __future__ import annotations

import json
import os
import sqlite3
import time
import urllib.error
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import NodeProcess, node_process
from tests.lib.waiting import PATIENCE, until

from dpip.home import Home


def fetch(url: str, **headers: str) -> bytes:
    with urllib.request.urlopen(urllib.request.Request(url, headers=headers), timeout=20) as answer:
        return bytes(answer.read())


def page(node_url: str, name: str) -> dict[str, Any] | None:
    """Return a project page from a node, or None."""
    accept = "application/vnd.pypi.simple.v1+json"
    try:
        found: dict[str, Any] = json.loads(fetch(f"{node_url}/simple/{name}/", Accept=accept))
    except urllib.error.HTTPError as error:
        with error:
            error.read()
        return None
    return found


def filenames(node_url: str, name: str) -> list[str]:
    found = page(node_url, name)
    return [] if found is None else [file["filename"] for file in found["files"]]


def rid(node_url: str) -> str:
    """Wait for a node's RID and return it."""

    def ask() -> str:
        try:
            return str(json.loads(fetch(f"{node_url}/koi-net/node"))["manifest"]["rid"])
        except urllib.error.HTTPError as error:
            error.close()
            return ""

    return until(ask)


@dataclass
class Network:
    """Nodes that know each other through the first one, which alone has an upstream."""

    home: Path
    index: FixtureIndex
    nodes: list[NodeProcess]
    stack: ExitStack
    trusted: str = ""

    def join(
        self, name: str, *flags: str, trusted: str | None = None, **environ: Any
    ) -> NodeProcess:
        """Start a new or stopped node and return it."""
        contact = ("--first-contact", self.nodes[0].url) if self.nodes else ()
        believed = self.trusted if trusted is None else trusted
        environ["DPIP_TRUSTED_NODES"] = believed
        return self.stack.enter_context(
            node_process(self.home / name, *contact, *flags, "--name", name, **environ)
        )

    def again(self, number: int) -> None:
        """Restart a killed node at its old address."""
        was = self.nodes[number]
        port = int(was.url.rpartition(":")[2])
        flags = ("--offline",) if number else ("--index-url", self.index.url)
        contact = ("--first-contact", self.nodes[0].url) if number else ()
        environ: dict[str, Any] = {
            "DPIP_TRUSTED_NODES": self.trusted if number else "",
            "DPIP_PAGE_MAX_AGE": "300" if number else "0",
        }
        self.nodes[number] = self.stack.enter_context(
            node_process(was.home, *contact, *flags, "--name", was.home.name, port=port, **environ)
        )

    def spread(self, seen: Callable[[str], bool], seconds: float = PATIENCE) -> float:
        """Return the seconds until all nodes satisfy a condition."""
        begun = time.monotonic()
        for one in self.nodes:
            until(lambda one=one: seen(one.url), seconds)  # type: ignore[misc]
        return time.monotonic() - begun


@contextmanager
def network(home: Path, count: int, **of_first: Any) -> Iterator[Network]:
    """Run `count` nodes: the first one mirrors an index, the others trust it.

    `of_first` are variables for the first one.
    """
    with ExitStack() as stack:
        index = stack.enter_context(FixtureIndex())
        found = Network(home, index, [], stack)
        os.environ["DPIP_PAGE_MAX_AGE"] = "0"
        try:
            found.nodes.append(found.join("node-0", "--index-url", index.url, **of_first))
        finally:
            del os.environ["DPIP_PAGE_MAX_AGE"]
        found.trusted = rid(found.nodes[0].url)
        for number in range(1, count):
            found.nodes.append(found.join(f"node-{number}", "--offline"))
        for one in found.nodes:
            rid(one.url)
        yield found


def stored_rids(home: Path) -> set[str]:
    """Return the RIDs of the objects that the node of a home has."""
    with closing(sqlite3.connect(f"{Home(home).koi_database.as_uri()}?mode=ro", uri=True)) as rows:
        return {rid for (rid,) in rows.execute("SELECT rid FROM bundle")}
