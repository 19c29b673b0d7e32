"""A node with a week's work behind it, for tests and screenshots of its web page.

Downloads, peers, uploads and the mirror are real. The past week's traffic and a failure of the
mirror are made up. Archives are filler around the metadata of packages that dpip itself needs.
"""

from __future__ import annotations

import importlib.metadata
import math
import random
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path

from tests.features.peers.processes import fetch
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode, NodeProcess, dpip, node_process
from tests.lib.uploading import token, upload
from tests.lib.waiting import until
from tests.lib.wheels import Archive, noise, zip_bytes

from dpip.cache.files.traffic import HOUR, MissReason, Traffic
from dpip.features.mirror import mirror
from dpip.features.mirror.sync.queue import SyncQueue
from dpip.node.foundation import TRAFFIC_MARK
from dpip.store.catalog.catalog import Catalog

MIRRORED = ("attrs", "cffi", "docutils", "idna", "markupsafe", "multidict", "platformdirs", "yarl")
SHARED = ("zstandard", "uvloop", "filelock", "aiohttp", "cryptography", "msgspec", "jinja2")
README = """\
Summary: Invoices, taxes and payment reminders for Acme's services
Author: Payments team
Requires-Python: >=3.11
Project-URL: Source, https://git.example/acme/billing
Requires-Dist: aiohttp>=3.14
Requires-Dist: jinja2>=3.1
Requires-Dist: msgspec
Requires-Dist: pytest; extra == "test"
Description-Content-Type: text/markdown

# Acme billing

Turns orders into invoices. Amounts are **exact decimals**, rounded once, at the end.

```python
from acme_billing import Invoice

invoice = Invoice.for_order(order)
await invoice.send(remind_after="14 days")
```

Before you add a country, read the [tax rules](https://docs.example/billing).
"""


def release(name: str, version: str, rest: str = "", size: int = 0) -> Archive:
    """Return a wheel whose metadata continues with `rest`."""
    metadata = f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{rest}"
    return _wheel(name, version, metadata, size)


def _wheel(name: str, version: str, metadata: str, size: int) -> Archive:
    stem = f"{name.replace('-', '_')}-{version}"
    members = {
        "data.bin": noise(size, stem.encode()),
        f"{stem}.dist-info/METADATA": metadata.encode(),
        f"{stem}.dist-info/WHEEL": b"Wheel-Version: 1.0\nTag: py3-none-any\n",
        f"{stem}.dist-info/RECORD": b"",
    }
    return Archive(f"{stem}-py3-none-any.whl", zip_bytes(members), metadata.encode())


def download(running: AnyNode, index: FixtureIndex, name: str) -> None:
    """Request a project's page and newest file, as an installer does."""
    archive = index.projects[name][-1]
    fetch(f"{running.simple}{name}/")
    assert fetch(f"{running.url}/files/{archive.sha256}/{archive.filename}") == archive.content


def _record_week(home: Path) -> None:
    chance, traffic, now = random.Random(1), Traffic(), time.time() - 7 * 24 * HOUR
    with closing(Catalog(home / "cache.db")) as catalog:
        for _ in range(7 * 24):
            now += HOUR
            moment = time.gmtime(now)
            office = math.exp(-(((moment.tm_hour - 13) / 5) ** 2)) * (moment.tm_wday < 5 or 0.15)
            load = (0.1 + office) * chance.uniform(0.6, 1.3)
            sizes = [int(load * chance.uniform(0.5, 1.5) * mean) for mean in (9e7, 3e7, 2e7)]
            traffic.add(now, cache=sizes[0], requests=int(load * 400))
            traffic.count_download({"peer": sizes[1], "upstream": sizes[2]}, MissReason.ABSENT, now)
        catalog.set_mark(TRAFFIC_MARK, traffic.encode()).result(60)


@contextmanager
def seeded(
    folder: Path, peers: tuple[str, ...] = ("ci-runner-1", "lab-server"), size: int = 20_000
) -> Iterator[tuple[NodeProcess, FixtureIndex]]:
    """Run the node, its upstream and its peers, the last of which has died."""
    with ExitStack() as stack:
        index, home = stack.enter_context(FixtureIndex()), folder / "office"
        for name in (*MIRRORED, *SHARED, "packaging"):
            real = importlib.metadata.distribution(name)
            metadata = real.read_text("METADATA") or ""
            index.add(name, _wheel(name, real.version, metadata, size * len(name)))
        mirror.write(home, {"allow": list(MIRRORED)})
        synced = dpip("mirror", "sync", DPIP_HOME=str(home), DPIP_INDEX_URL=index.url)
        assert synced.returncode == 0, synced.stderr
        mirror.write(home, {"allow": list(index.projects)})
        with closing(Catalog(home / "cache.db")) as catalog:
            SyncQueue(catalog).mark_failed("cffi", 2, time.time(), "upstream answered 503")
        _record_week(home)

        def start(name: str, *flags: str) -> NodeProcess:
            started = node_process(folder / name, "--index-url", index.url, "--name", name, *flags)
            return stack.enter_context(started)

        office = start("office")
        others = [start(name, "--first-contact", office.url) for name in peers]
        until(lambda: f"\ndpip_peers {len(peers)}.0".encode() in fetch(f"{office.url}/metrics"))
        for number, name in enumerate(SHARED):
            download(others[number % (len(others) - 1)], index, name)
            fetch(f"{office.simple}{name}/")
        # Upstream would race the peers, and win on a busy machine.
        index.switches.delay = 3.0
        for name in SHARED:
            download(office, index, name)
        index.switches.delay = 0.0
        others[-1].kill()
        download(office, index, "packaging")
        secret = token(office)
        uploads = [release("acme-billing", v, README, size) for v in ("2.3.0", "2.3.1", "2.4.0")]
        shop = "Summary: Acme's web shop\nRequires-Dist: acme-billing\n"
        for archive in (release("acme-shop", "5.1.0", shop), *uploads):
            assert upload(office, secret, archive)[0] == 200
        until(lambda: b"2.4.0" in fetch(f"{office.simple}acme-billing/"))
        yield office, index
