"""Nodes beside each other: how fast events are, what an upgrade moves, what a peer is good for.

    make bench-network [NODES=20] [PARTS="events absences installs upgrades newcomers"]
                       [OBJECTS="50000 500000"]

All nodes are real processes on loopback. Events are timed from the moment at which the first
node shows a page to the moment at which the last one does. Releases are real ones
(`benchmarks.releases`). Installs are pip's, of twenty small projects, through a node with a
peer that has them beside a node without one; both have the same upstream, so many
milliseconds away, which the first is free to turn to.

A newcomer is a new peer of a node with very many objects, at 100 ms and 4 Mbit/s
(`benchmarks.slow_line`). The node's one block is its latest object. A newcomer that trusts the
node is stopped when it has 50,000 objects, so that its memory can be compared between the sizes.
"""

from __future__ import annotations

import hashlib
import json
import os
import sqlite3
import statistics
import subprocess
import sys
import tempfile
import time
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path
from typing import TYPE_CHECKING

from benchmarks.releases import SPANS, Release, fetch
from benchmarks.report import Row, print_rows
from benchmarks.slow_line import SlowLine, slow_line
from tests.features.peers.processes import fetch as get
from tests.features.peers.processes import filenames, network, rid
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import NodeProcess, dpip, node_process
from tests.lib.waiting import until
from tests.lib.wheels import Archive, wheel

from dpip.features.peers.events.publisher import page_cid
from dpip.features.peers.events.records import events_of
from dpip.features.peers.events.rids import PypiFile, PypiProject, PypiSignedRule
from dpip.home import Home
from dpip.simple.model import File, Project
from dpip.store.archives.content_store import opened
from koinode import RID, Bundle, Cache, EventType, RIDType
from koinode.testing import Ring

if TYPE_CHECKING:
    from collections.abc import Iterator

    from tests.features.peers.processes import Network

NODES = int(os.environ.get("NODES", "20"))
PARTS = os.environ.get("PARTS", "events absences installs upgrades newcomers").split()
OBJECTS = [int(count) for count in os.environ.get("OBJECTS", "50000 500000").split()]
ENOUGH = 50_000
FILES_PER_PROJECT = 99
NOTE = RIDType.from_string("orn:bench.note")
ROUNDS = 5
PROJECTS = 20
BUDGETS = {("django", "wheel"): 0.06, ("numpy", "sdist"): 0.04, ("setuptools", "wheel"): 0.17}


def events(net: Network) -> tuple[float, float]:
    """Return the medians of seconds until a release is everywhere, and a quarantine."""
    releases, hidings = [], []
    for number in range(ROUNDS):
        name = f"demo-{number}"
        net.index.add(name, wheel(name, "1.0"))
        assert filenames(net.nodes[0].url, name)
        releases.append(net.spread(lambda url, name=name: bool(filenames(url, name))))  # type: ignore[misc]
        net.index.status[name] = ("quarantined", None)
        assert not filenames(net.nodes[0].url, name)
        hidings.append(net.spread(lambda url, name=name: not filenames(url, name)))  # type: ignore[misc]
    return statistics.median(releases), statistics.median(hidings)


def upgrade(old: Release, new: Release) -> float:
    """Return the share of the newer archive's bytes that moves between two nodes."""
    archives = [Archive(r.path.name, r.path.read_bytes()) for r in (old, new)]
    with tempfile.TemporaryDirectory() as folder, FixtureIndex() as index:
        one, two = Path(folder, "one"), Path(folder, "two")
        index.add(old.project, *archives)
        with (
            node_process(one, "--index-url", index.url) as a,
            node_process(two, "--index-url", index.url) as b,
        ):
            for archive in archives:
                download(a.url, old.project, archive)
                take_apart(one, archive)
            download(b.url, old.project, archives[0])
            take_apart(two, archives[0])
        with (
            node_process(one, "--offline") as a,
            node_process(two, "--offline", "--first-contact", a.url) as b,
        ):
            until(lambda: json.loads(get(f"{b.url}/healthz"))["peers"])
            download(b.url, old.project, archives[1])
            health = json.loads(get(f"{b.url}/healthz"))
    assert health["bytes_from_peers"] == len(archives[1].content)
    return float(health["peer_bytes_received"] / health["bytes_from_peers"])


def download(url: str, project: str, archive: Archive) -> None:
    assert archive.filename in filenames(url, project)
    assert get(f"{url}/files/{archive.sha256}/{archive.filename}") == archive.content


def take_apart(home: Path, archive: Archive) -> None:
    """Do now what a node does in its idle time."""
    with opened(home) as archives:
        archives.add(archive.sha256)


def install(url: str, folder: Path) -> float:
    """Return the seconds that pip takes to install all projects."""
    names = [f"small-{number}" for number in range(PROJECTS)]
    begun = time.perf_counter()
    pip = [sys.executable, "-m", "pip", "install", "-q", "--no-cache-dir", "--no-deps"]
    quiet = ["--no-compile", "--disable-pip-version-check"]
    where = ["--index-url", f"{url}/simple/", "--target", str(folder)]
    subprocess.run([*pip, *quiet, *where, *names], check=True)
    return time.perf_counter() - begun


def installs() -> Iterator[Row]:
    """Compare a peer that has everything with an upstream at 0, 20 and 100 ms."""
    with tempfile.TemporaryDirectory() as folder, FixtureIndex() as index:
        for number in range(PROJECTS):
            name = f"small-{number}"
            index.add(name, wheel(name.replace("-", "_"), "1.0", size=100_000))
        root = Path(folder)
        with node_process(root / "a", "--index-url", index.url) as a:
            install(a.url, root / "warm")
            for milliseconds in (0, 20, 100):
                index.switches.delay = 0
                flags = ("--index-url", index.url, "--first-contact", a.url)
                with node_process(
                    root / f"b{milliseconds}", *flags, DPIP_TRUSTED_NODES=rid(a.url)
                ) as near:
                    until(lambda url=near.url: known(url) >= PROJECTS)  # type: ignore[misc]
                    index.switches.delay = milliseconds / 1000
                    ours = install(near.url, root / f"ours{milliseconds}")
                    given = json.loads(get(f"{near.url}/healthz"))["files_from_peers"]
                with node_process(root / f"c{milliseconds}", "--index-url", index.url) as far:
                    theirs = install(far.url, root / f"theirs{milliseconds}")
                what = f"{PROJECTS} projects installed, {given} from a peer"
                yield Row(what, ours, theirs, "s", f"upstream at {milliseconds} ms")


def known(url: str) -> int:
    """Return how many project pages a node has, without asking it for one."""
    metrics = get(f"{url}/metrics").decode()
    [line] = [line for line in metrics.splitlines() if line.startswith("dpip_pages ")]
    return int(float(line.split()[1]))


def upgrades() -> Iterator[Row]:
    """Take the last two releases of each project that has a budget."""
    for span in SPANS:
        wanted = [kind for project, kind in BUDGETS if project == span.project]
        if not wanted:
            continue
        found = sorted(fetch(span, last=2), key=lambda release: release.version)
        for kind in wanted:
            old, new = [release for release in found if release.kind == kind][-2:]
            what = f"{span.project} {old.version} → {new.version}, {kind}: bytes moved"
            budget = f"≤ {BUDGETS[span.project, kind]}"
            yield Row(what, upgrade(old, new), 1.0, "share", "the archive", budget)


def spreads() -> Iterator[Row]:
    """Tell how long an event takes to be everywhere."""
    with tempfile.TemporaryDirectory() as folder, network(Path(folder), NODES) as net:
        until(lambda: json.loads(get(f"{net.nodes[-1].url}/healthz"))["peers"] == NODES - 1, 120)
        known, hidden = events(net)
    yield Row(f"a release known at all of {NODES} nodes", known, 1.0, "s", "bound", "≤ 1.0")
    yield Row(f"a quarantine hides it at all {NODES}", hidden, 1.0, "s", "bound", "≤ 1.0")


def catch_up(*, journal: bool) -> tuple[int, float]:
    """Return bytes and seconds by which a node learns 7 changes of 10,000, after an absence."""
    with tempfile.TemporaryDirectory() as folder, Ring(2, folder, rid_types=[NOTE]) as ring:
        rids = [RID.from_string(f"{NOTE}:{number}") for number in range(10_000)]
        held = [Bundle.generate(rid, {"text": "old"}, now=ring.clock()) for rid in rids]
        cache: Cache = ring[0].cache  # type: ignore[assignment]
        with cache.store.change():
            for bundle in held:
                cache.put(bundle, source=None, verified=True, later=True)
        ring.kill(1)
        ring.restart(1)
        ring.settle()
        ring.kill(1)
        for note in rids[:5]:
            changed = Bundle.generate(note, {"text": "new"}, now=ring.clock())
            ring[0].processor.handle(bundle=changed)
        for note in rids[-2:]:
            ring[0].processor.handle(rid=note, event_type=EventType.FORGET)
        ring[0].processor.flush_kobj_queue()
        ring[0].network.outbox.drop(ring[1].identity.rid)
        if not journal:
            ring[0].network.response_handler.journal = None
        ring.network.moved, begun = 0, time.perf_counter()
        ring.restart(1)
        ring.settle()
        return ring.network.moved, time.perf_counter() - begun


def absences() -> Iterator[Row]:
    """Compare reading a provider's journal with listing and comparing all that it has."""
    ours, theirs = catch_up(journal=True), catch_up(journal=False)
    what = "7 changes of 10,000 learned after an absence"
    yield Row(f"{what}: bytes", ours[0], theirs[0], "B", "listing the type")
    yield Row(what, ours[1] * 1000, theirs[1] * 1000, "ms", "listing the type")


def fill(home: Path, count: int) -> None:
    """Give a stopped node the events about so many projects and files."""
    cache, now = Cache(Home(home).koi), datetime.now(UTC)
    for number in range(count // (FILES_PER_PROJECT + 1)):
        name, files = f"large{number}", []
        for version in range(FILES_PER_PROJECT):
            filename = f"{name}-1.{version}-cp312-cp312-manylinux_2_28_x86_64.whl"
            digest = hashlib.sha256(filename.encode()).hexdigest()
            url = f"https://files.example/packages/{digest}/{filename}"
            files.append(File(filename=filename, url=url, hashes={"sha256": digest}, size=10**6))
        project = Project(name=name, files=tuple(files))
        with cache.store.change():
            for event in events_of(project, page=page_cid(b""), cids={}, known=[], at=now):
                assert event.bundle is not None
                cache.put(event.bundle, source=None, verified=True)
    cache.store.close()


def held(home: Path, kind: RIDType) -> int:
    """Return how many objects of a type the node of a home has."""
    with closing(sqlite3.connect(f"{Home(home).koi_database.as_uri()}?mode=ro", uri=True)) as rows:
        return int(
            rows.execute("SELECT count(*) FROM bundle WHERE type=?", (str(kind),)).fetchone()[0]
        )


def peak_memory(node: NodeProcess) -> float:
    """Return the most memory that a node has used, in MB. Linux only."""
    status = Path(f"/proc/{node.process.pid}/status").read_text("ascii")
    return int(status.partition("VmHWM:")[2].split()[0]) / 1000


def newcomer(home: Path, line: SlowLine, count: int, trusted: str) -> Iterator[Row]:
    """Let a new peer catch up over a line. It trusts the node with the RID `trusted`, if any."""
    what = f"newcomer at {count:,} objects, {'trusting' if trusted else 'not trusting'}"
    projects, begun = count // (FILES_PER_PROJECT + 1), time.perf_counter()
    line.exchanges.clear()

    def has_enough() -> bool:
        time.sleep(1)
        if trusted:
            return held(home, PypiFile) + held(home, PypiProject) >= min(count, ENOUGH)
        # It keeps none of them, and takes the projects for hints.
        return sum(one.request.count(b"orn:pypi.project:") for one in line.exchanges) >= projects

    flags = ("--offline", "--first-contact", line.url)
    with node_process(home, *flags, DPIP_TRUSTED_NODES=trusted) as peer:
        rid(peer.url)
        until(has_enough, 1200)
        seconds, memory = time.perf_counter() - begun, peak_memory(peer)
        rules = dpip("rules", DPIP_HOME=str(home), DPIP_TRUSTED_NODES=trusted).stdout
    exchanges = list(line.exchanges)
    assert ("steals tokens" in rules) == bool(trusted), rules
    if trusted:
        with_rule = next(n for n, one in enumerate(exchanges, 1) if b"pypi.verdict:" in one.request)
        yield Row(f"{what}: requests until the block", with_rule, 10, "requests", "bound", "≤ 1.0")
    else:
        assert not any(b"orn:pypi.file:" in one.request for one in exchanges)
    large = [one.request.partition(b'"source_node"')[0] for one in exchanges if one.size > 20_000]
    assert len(large) == len(set(large)), "a large answer was sent twice"
    largest, total = max(one.size for one in exchanges), sum(one.size for one in exchanges)
    yield Row(f"{what}: largest answer", largest, 220 * count, "B", "all manifests")
    yield Row(f"{what}: {len(exchanges)} requests", seconds, total / line.rate, "s", "their bytes")
    yield Row(f"{what}: peak memory", memory, 200, "MB", "bound", "≤ 1.0")


def newcomers() -> Iterator[Row]:
    """Let new peers catch up with a large node."""
    for count in OBJECTS:
        with tempfile.TemporaryDirectory() as folder, slow_line(0.1, 4e6 / 8) as line:
            home = Path(folder, "large")
            with node_process(home, "--offline") as large:
                identity = rid(large.url)
            fill(home, count)
            with node_process(
                home, "--offline", DPIP_PUBLIC_URL=line.url, DPIP_PUBLIC_SERVICES="koi-net"
            ) as large:
                line.target = large.url
                dpip("block", "large0", "--why", "steals tokens", DPIP_HOME=str(home))
                until(lambda home=home: held(home, PypiSignedRule))  # type: ignore[misc]
                yield from newcomer(Path(folder, "stranger"), line, count, "")
                yield from newcomer(Path(folder, "friend"), line, count, identity)
                what = f"the node with {count:,} objects: peak memory"
                yield Row(what, peak_memory(large), 200, "MB", "bound", "≤ 1.0")


def main() -> None:
    """Measure the parts asked for and print one table."""
    parts = {
        "events": spreads,
        "absences": absences,
        "installs": installs,
        "upgrades": upgrades,
        "newcomers": newcomers,
    }
    print_rows([row for part in PARTS for row in parts[part]()])


if __name__ == "__main__":
    main()
