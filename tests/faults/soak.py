"""Run a node for long, while everything around it fails, and check what it promises.

    python -m tests.faults.soak --minutes 60 --clients 8 --json soak.json

Clients that know the right bytes install and upload (`pip_client.py`, and pip itself). The index
behind the node is faulty, and gets new releases all the time. Meanwhile, by a plan that `--seed`
repeats, the node is killed, runs out of file descriptors or disk, and loses its power or the time
of day. The last third of the run has no kills: growth of memory would show there.

The exit code is 1 if a promise was broken. Full disks and power cuts need root, on Linux: the
home is then on a disk of its own, in a mount namespace of its own. What is left out is named.
"""

from __future__ import annotations

import argparse
import contextlib
import http.client
import json
import math
import os
import random
import shutil
import signal
import socket
import statistics
import subprocess
import sys
import tempfile
import threading
import time
import traceback
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urljoin

from tests.faults.disks import LoopDisk
from tests.faults.pip_client import BACKOFF, RETRIES, Failed, PipClient
from tests.faults.upstream import KINDS, FaultyIndex
from tests.lib.isolation import isolate
from tests.lib.nodes import NodeProcess, dpip_process
from tests.lib.uploading import upload
from tests.lib.wheels import Archive, noise, wheel

if sys.platform != "win32":
    import resource

OWN_MOUNTS = "SOAK_OWN_MOUNTS"
FAKETIME = "/usr/lib/*/faketime/libfaketime.so.1"
DISK_SIZE = 8 * 2**30
SPELL = 3.0
"""Seconds without file descriptors or disk, or at another time of day."""
PATIENCE = BACKOFF * sum(2**attempt for attempt in range(1, RETRIES))
"""Seconds between the first and the last request that pip makes for a page."""
SETTLED = 30.0
"""Seconds after which the node must list a new release.

Before, it may serve the last page that it got, if the index does not answer."""
ENDING = {"kill", "power cut"}
"""Faults that end the process."""
FAULTS = ("kill", "few files", "full disk", "power cut", "clock jump")
SHOWN = 50
RELEASES = 50
"""Uploads of a client to one project, before it begins the next."""


class Broken(Exception):
    """The node does not go on: there is nothing left to test."""


@dataclass
class Node:
    """A node that is started again and again, with the same home and port."""

    home: Path
    index_url: str
    environ: dict[str, str]
    log: Path
    starts: list[float] = field(default_factory=list)
    """Seconds that each start took until the node was ready."""
    spells: list[list[float]] = field(default_factory=list)
    """From when to when it did not run. The last one may not be over."""

    def __post_init__(self) -> None:
        # Not a port that the system gives to clients: one that connects to a port that nobody
        # listens on may get that very port for itself, and then talks to itself.
        for port in random.SystemRandom().sample(range(20_000, 32_000), 100):
            with socket.socket() as probe, contextlib.suppress(OSError):
                probe.bind(("127.0.0.1", port))
                self.port = port
                return
        raise Broken("no free port")

    def start(self) -> None:
        began = time.monotonic()
        command = [sys.executable, "-m", "dpip", "node", "run", "--home", str(self.home)]
        with self.log.open("a") as log:
            process = subprocess.Popen(
                [*command, "--port", str(self.port), "--index-url", self.index_url],
                stdout=subprocess.PIPE, stderr=log, text=True, env={**os.environ, **self.environ},
            )  # fmt: skip
        assert process.stdout is not None
        with process.stdout:
            line = process.stdout.readline()
        if not line.startswith("ready "):
            process.kill()
            process.wait()
            raise Broken(f"the node did not start: {self.log.read_text()[-2000:]}")
        self.running = NodeProcess(process, line.split()[1], self.home)
        self.starts.append(time.monotonic() - began)

    @contextlib.contextmanager
    def killed(self) -> Iterator[None]:
        """Kill the node, and start it again afterwards."""
        self.spells.append([time.monotonic(), math.inf])
        self.running.kill()
        yield
        self.start()
        self.spells[-1][1] = time.monotonic()

    def down(self, since: float) -> float:
        """Return for how long the node did not run at most, in one piece, since then."""
        now = time.monotonic()
        spells = [min(end, now) - start for start, end in self.spells if end > since]
        return max(spells, default=0.0)


class Soak:
    """What is known of one run: the right bytes, and what the clients saw."""

    def __init__(self, options: argparse.Namespace, index: FaultyIndex, node: Node) -> None:
        self.options, self.index, self.node = options, index, node
        self.began = time.monotonic()
        self.over = threading.Event()
        self.lock = threading.Lock()
        self.operations: Counter[str] = Counter()
        self.counts: Counter[str] = Counter(bytes=0, retries=0, failed_in_a_long_start=0)
        self.events: Counter[str] = Counter()
        self.wrong: list[str] = []
        self.failures: list[str] = []
        self.missing: list[str] = []
        self.right: dict[str, Archive] = {}
        self.released: dict[str, float] = {}
        """When the index got a file."""
        self.accepted: dict[str, Archive] = {}
        self.samples: list[tuple[float, int, int, int]] = []
        """Time, process, memory in kB, open files."""

    @property
    def age(self) -> float:
        return time.monotonic() - self.began

    def release(self, number: int) -> None:
        """Add a release to the index. No two files have a piece in common."""
        dice = random.Random(f"{self.options.seed} {number}")
        name, version = f"soak-{number % 40}", f"1.{number // 40}"
        data = noise(int(10_000 * 200 ** dice.random()), f"{name} {version}".encode())
        archive = wheel(name, version, files={"data.bin": data})
        self.right[archive.filename] = archive
        self.index.add(name, archive)
        self.released[archive.filename] = self.age

    def download(self, client: PipClient, dice: random.Random, name: str) -> None:
        """Get a page, and a file of it with its metadata."""
        page = client.page(name)
        row = dice.choice(page["files"])
        right = self.right[row["filename"]]
        if row["hashes"]["sha256"] != right.sha256:
            self.wrong.append(f"hash of {right.filename} on its page")
        url = urljoin(f"{self.node.running.simple}{name}/", row["url"])
        if client.file(f"{url}.metadata") != right.metadata:
            self.wrong.append(f"metadata of {right.filename}")
        pause_at = dice.randrange(len(right.content)) if dice.random() < 0.2 else None
        content = client.file(url, pause_at=pause_at)
        if content != right.content:
            sizes = f"{len(content)} of {len(right.content)} bytes"
            self.wrong.append(f"{right.filename} at {self.age:.0f} s: {sizes}")

    def publish(self, secret: str, archive: Archive) -> None:
        """Upload a file as a patient publisher does, and note it when it was accepted."""
        self.right[archive.filename] = archive
        for attempt in range(RETRIES + 1):
            try:
                status, text = upload(self.node.running, secret, archive)
            except (OSError, http.client.HTTPException) as error:
                status, text = 599, repr(error)
            if status == 200:
                self.accepted[archive.filename] = archive
                return
            if status < 500:
                break
            time.sleep(BACKOFF * 2**attempt)
        raise Failed(f"upload of {archive.filename}: HTTP {status}: {text[:200]}")

    def client(self, number: int, secret: str) -> None:
        """Do one thing after the other until the run is over."""
        dice = random.Random(f"{self.options.seed} client {number}")
        uploaded = 0
        while not self.over.is_set():
            what = dice.choices(("install", "install own", "upload"), (85, 7, 8))[0]
            if what == "install own" and not uploaded:
                continue
            # A page of thousands of releases, which no project has, would be all that is measured.
            latest = max(0, uploaded - 1) if what == "install own" else uploaded
            mine = f"mine-{number}-{latest // RELEASES}"
            with PipClient(self.node.running.simple) as client, self.counted(what, client):
                if what == "upload":
                    # The same bytes for the same version, should an upload have to be repeated.
                    seed = f"{self.options.seed} {number} {uploaded}"
                    data = noise(random.Random(seed).randrange(50_000), seed.encode())
                    version = f"1.{uploaded}"
                    self.publish(secret, wheel(mine, version, files={"data.bin": data}))
                    uploaded += 1
                else:
                    name = mine if what == "install own" else f"soak-{dice.randrange(40)}"
                    self.download(client, dice, name)

    def pip(self, folder: Path) -> None:
        """Let pip itself download something every few seconds."""
        dice = random.Random(f"{self.options.seed} pip")
        while not self.over.wait(dice.uniform(2, 10)):
            settled = [
                name for name, since in list(self.released.items()) if self.age - since > SETTLED
            ]
            if not settled:
                continue
            archive = self.right[dice.choice(settled)]
            name = archive.filename.split("-")[0]
            with self.counted("pip download"):
                target = folder / archive.filename
                done = subprocess.run(
                    [sys.executable, "-m", "pip", "download", "--no-cache-dir", "--no-deps", "-q",
                     "--disable-pip-version-check", "-d", folder, "-i", self.node.running.simple,
                     f"{name}=={archive.version}"],
                    capture_output=True, text=True, check=False,
                )  # fmt: skip
                if done.returncode:
                    raise Failed(f"pip download {name}=={archive.version}: {done.stderr[-500:]}")
                if target.read_bytes() != archive.content:
                    self.wrong.append(f"{archive.filename} from pip at {self.age:.0f} s")
                target.unlink()

    @contextlib.contextmanager
    def counted(self, what: str, client: PipClient | None = None) -> Iterator[None]:
        """Count an operation, and note how it failed."""
        began = time.monotonic()
        try:
            yield
        except Failed as error:
            with self.lock:
                # No node can help a client that gives up before it has started again.
                if self.node.down(since=began) > PATIENCE:
                    self.counts["failed_in_a_long_start"] += 1
                else:
                    self.failures.append(f"at {self.age:.0f} s: {what}: {error}")
                    print(self.failures[-1], flush=True)
        with self.lock:
            self.operations[what] += 1
            if client is not None:
                self.counts["bytes"] += client.received
                self.counts["retries"] += client.retries

    def sample(self) -> None:
        """Note memory and open files of the node, twice a second at most."""
        while not self.over.wait(max(0.5, self.options.minutes / 20)):
            pid = self.node.running.process.pid
            with contextlib.suppress(OSError, StopIteration):
                status = Path(f"/proc/{pid}/status").read_text().splitlines()
                memory = next(int(row.split()[1]) for row in status if row.startswith("VmRSS"))
                files = sum(1 for _ in Path(f"/proc/{pid}/fd").iterdir())
                self.samples.append((self.age, pid, memory, files))

    def check_uploads(self) -> None:
        """Compare every upload that was accepted with what the node has."""
        for name in sorted({name.split("-")[0].replace("_", "-") for name in self.accepted}):
            with PipClient(self.node.running.simple) as client:
                rows = {row["filename"]: row for row in client.page(name)["files"]}
                for filename, archive in self.accepted.items():
                    if not filename.startswith(f"{name.replace('-', '_')}-"):
                        continue
                    if filename not in rows:
                        self.missing.append(f"{filename} is not on its page")
                        continue
                    url = urljoin(f"{self.node.running.simple}{name}/", rows[filename]["url"])
                    try:
                        if client.file(url) != archive.content:
                            self.wrong.append(filename)
                    except Failed as error:
                        self.missing.append(str(error))

    def summary(self) -> dict[str, Any]:
        """Return the figures of the run."""
        last = [row for row in self.samples if row[1] == self.samples[-1][1]]
        quarter = max(1, len(last) // 4)

        def middle(rows: list[tuple[float, int, int, int]], column: int) -> float:
            return statistics.median(row[column] for row in rows)

        return {
            "minutes": round(self.age / 60, 1),
            "seed": self.options.seed,
            "clients": self.options.clients,
            "operations": dict(self.operations),
            **self.counts,
            "upstream_faults": dict(self.index.failed),
            "events": dict(self.events),
            "longest_start_s": round(max(self.node.starts), 2),
            "memory_mb": {
                "highest": max(row[2] for row in self.samples) // 1000,
                "last_process_after_a_quarter": middle(last[quarter : 2 * quarter + 1], 2) // 1000,
                "last_process_at_the_end": middle(last[-quarter:], 2) // 1000,
                "last_process_ran_s": round(last[-1][0] - last[0][0]),
            },
            "open_files": {
                "highest": max(row[3] for row in self.samples),
                "at_the_end": last[-1][3],
            },
            "home_mb": round(_size(self.node.home) / 1e6),
            "stored_mb": round(sum(len(a.content) for a in self.right.values()) / 1e6),
            "accepted_uploads": len(self.accepted),
            "wrong_files": len(self.wrong),
            "uncured_failures": len(self.failures),
            "missing_uploads": len(self.missing),
            "details": [*self.wrong, *self.missing, *self.failures][:SHOWN],
        }


class Faults:
    """What is done to the node, one thing at a time."""

    def __init__(self, node: Node, disk: LoopDisk | None, clock: Path | None) -> None:
        self.node, self.disk, self.clock = node, disk, clock
        self.kinds: dict[str, Callable[[], None]] = {"kill": self.kill, "few files": self.few_files}
        if disk is not None:
            self.kinds |= {"full disk": self.full_disk, "power cut": self.power_cut}
        if clock is not None:
            self.kinds["clock jump"] = self.clock_jump

    def plan(self, seed: int, seconds: float, only: str | None) -> Iterator[tuple[float, str]]:
        """Yield what to do, after how many seconds; a kill twice as often as the rest."""
        dice = random.Random(f"{seed} plan")
        kinds = ["kill", *self.kinds] if only is None else [only]
        # The node is there for 5 s between two faults: pip waits for 4 s at most before it asks
        # again, and so finds it.
        longest = min(120.0, max(8.0, seconds / 12))
        while True:
            dice.shuffle(kinds)
            for kind in kinds:
                yield 5 * (longest / 5) ** dice.random(), kind

    def kill(self) -> None:
        with self.node.killed():
            pass

    def few_files(self) -> None:
        """Let the node open no more files than it has open."""
        pid = self.node.running.process.pid
        most = resource.prlimit(pid, resource.RLIMIT_NOFILE)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, (6, most[1]))
        time.sleep(SPELL)
        resource.prlimit(pid, resource.RLIMIT_NOFILE, most)

    def full_disk(self) -> None:
        assert self.disk is not None
        filler = self.disk.fill()
        time.sleep(SPELL)
        filler.unlink()

    def power_cut(self) -> None:
        assert self.disk is not None
        self.disk.cut_power()
        with self.node.killed():
            self.disk.restore_power()

    def clock_jump(self) -> None:
        """Be 400 days ahead for a while; going back is a jump as well."""
        assert self.clock is not None
        self.clock.write_text("+400d\n")
        time.sleep(SPELL)
        self.clock.write_text("+0\n")


def run(options: argparse.Namespace, folder: Path, disk: LoopDisk | None) -> dict[str, Any]:
    """Run everything, and return the summary."""
    clock, environ = None, {"DPIP_UPSTREAM_TIMEOUT": "2", "DPIP_PAGE_MAX_AGE": "5"}
    environ["DPIP_PRIVATE_READERS"] = "127.0.0.1"  # The clients install their own uploads.
    environ["DPIP_TIMEOUTS"] = ""  # those of users, also under pytest
    library = next(iter(sorted(Path("/").glob(FAKETIME.lstrip("/")))), None)
    if library is not None and disk is not None:
        clock = folder / "clock"
        clock.write_text("+0\n")
        environ |= {
            "LD_PRELOAD": str(library), "FAKETIME_TIMESTAMP_FILE": str(clock),
            "FAKETIME_CACHE_DURATION": "1", "FAKETIME_DONT_FAKE_MONOTONIC": "1",
            # This workaround is on by default, and ends every wait for the GIL at once. The
            # node's threads would spin, and it would answer half as many requests.
            "FAKETIME_FORCE_MONOTONIC_FIX": "0",
        }  # fmt: skip
    seconds = options.minutes * 60
    with FaultyIndex(delay=3.0) as index, contextlib.ExitStack() as at_end:
        home = (disk.mount if disk else folder) / "home"
        node = Node(home, index.url, environ, folder / "node.stderr")
        soak = Soak(options, index, node)
        for number in range(80):
            soak.release(number)
        # Nothing tells whether a page is right, so that pages are never wrong, only broken.
        broken = [kind for kind in KINDS if kind != "flipped"]
        index.fail(*broken, under="/simple/", chance=options.faults, seed=options.seed)
        index.fail(*KINDS, under="/packages/", chance=options.faults, seed=options.seed)
        node.start()
        # After an error, a node that still ran would keep the disk from being unmounted.
        at_end.callback(lambda: node.running.stop())  # noqa: PLW0108 - a kill replaces `running`
        # In a process of its own: whoever has opened a home keeps its lock file open until the end,
        # and the disk could not be unmounted after a power cut.
        made = dpip_process("private", "token", "add", "ci", DPIP_HOME=str(home))
        made.check_returncode()
        secret = made.stdout.strip()
        soak.began = time.monotonic()
        faults = Faults(node, disk, clock)
        for kind in {"full disk", "power cut", "clock jump"} - faults.kinds.keys():
            print(f"left out: {kind} (needs root{' and libfaketime' if 'clock' in kind else ''})")
        with ThreadPoolExecutor(options.clients + 2) as threads:
            running = [threads.submit(soak.sample), threads.submit(soak.pip, folder)]
            running += [
                threads.submit(soak.client, number, secret) for number in range(options.clients)
            ]
            try:
                play(soak, faults, seconds)
            except Broken as error:
                soak.failures.append(f"at {soak.age:.0f} s: {error}")
                return soak.summary()
            finally:
                soak.over.set()
        crashes = filter(None, (done.exception() for done in running))
        soak.failures += ["".join(traceback.format_exception(crash)) for crash in crashes]
        index.calm()
        print(f"{soak.age:6.0f} s  checking {len(soak.accepted)} uploads", flush=True)
        soak.check_uploads()
        summary = soak.summary()
        if node.running.stop():
            summary["details"].append("the node did not stop properly")
            summary["uncured_failures"] += 1
        print(f"{soak.age:6.0f} s  verifying the store", flush=True)
        # It reads all that the run has stored, so the time limit of the other tests does not fit.
        verify = [sys.executable, "-m", "dpip", "store", "verify", "--home", str(home)]
        began = time.monotonic()
        checked = subprocess.run(
            verify, capture_output=True, text=True, check=False, timeout=max(90, seconds)
        )
        summary["verify_s"] = round(time.monotonic() - began)
        summary["verify"] = "clean" if checked.returncode == 0 else checked.stdout + checked.stderr
        return summary


def play(soak: Soak, faults: Faults, seconds: float) -> None:
    """Follow the plan, release something every few seconds, and print how it goes."""
    plan = faults.plan(soak.options.seed, seconds, soak.options.only)
    due, kind = next(plan)
    number, shown = len(soak.right), 0.0
    while soak.age < seconds:
        if soak.age >= due:
            if soak.age < seconds * 2 / 3 or kind not in ENDING:
                faults.kinds[kind]()
                soak.events[kind] += 1
            delay, kind = next(plan)
            due = soak.age + delay
        if soak.age >= 5 * (number - 79):
            soak.release(number)
            soak.index.requests.clear()
            number += 1
        if soak.age >= shown:
            shown = soak.age + min(60, max(10, seconds / 60))
            events = ", ".join(f"{count} {name}" for name, count in soak.events.items())
            print(
                f"{soak.age:6.0f} s  {soak.operations.total()} operations, {len(soak.wrong)} wrong,"
                f" {len(soak.failures)} failed  [{events}]",
                flush=True,
            )
        time.sleep(0.1)


def _size(folder: Path) -> int:
    size = 0
    for path in (Path(base, name) for base, _, names in os.walk(folder) for name in names):
        # The node is running, and its maintenance moves and deletes files.
        with contextlib.suppress(FileNotFoundError):
            size += path.lstat().st_blocks * 512
    return size


def can_mount(unshare: list[str]) -> bool:
    """Say whether a disk image can be mounted here."""
    if os.geteuid() or not all(map(shutil.which, ("unshare", "losetup", "mkfs.ext4"))):
        return False
    # Containers often have root without loop devices.
    probe = [*unshare, "losetup", "--find"]
    return subprocess.run(probe, capture_output=True, check=False).returncode == 0


def main() -> int:
    """Read the command line, run, and print the summary."""
    parser = argparse.ArgumentParser(prog="soak", description=(__doc__ or "").partition("\n")[0])
    parser.add_argument("--minutes", type=float, default=60)
    parser.add_argument("--clients", type=int, default=4)
    parser.add_argument("--faults", type=float, default=0.05, help="share of upstream requests")
    parser.add_argument("--seed", type=int, default=1, help="of the plan and the clients' choices")
    parser.add_argument("--only", choices=FAULTS, help="do nothing else to the node")
    parser.add_argument("--json", type=Path, help="write the summary to this file, too")
    options = parser.parse_args()
    own = ["unshare", "--mount", "--propagation", "private"]
    if OWN_MOUNTS not in os.environ and can_mount(own):
        os.environ[OWN_MOUNTS] = "1"
        command = [*own, sys.executable, "-m", "tests.faults.soak", *sys.argv[1:]]
        os.execvp(command[0], command)
    isolate()
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    with tempfile.TemporaryDirectory(prefix="soak-") as name, contextlib.ExitStack() as stack:
        folder = Path(name)
        disk = None
        if OWN_MOUNTS in os.environ:
            disk = stack.enter_context(LoopDisk.mounted(folder, DISK_SIZE))
            # libfaketime keeps files there, which nobody removes after a kill.
            subprocess.run(["mount", "-t", "tmpfs", "tmpfs", "/dev/shm"], check=True)
        summary = run(options, folder, disk)
    text = json.dumps(summary, indent=2)
    print(text)
    if options.json:
        options.json.write_text(f"{text}\n")
    promises = ("wrong_files", "uncured_failures", "missing_uploads")
    broken = [f"{summary[name]} {name.replace('_', ' ')}" for name in promises if summary[name]]
    if summary.get("verify") != "clean":
        broken.append("verify found damage")
    print(f"broken promises: {', '.join(broken)}" if broken else "all promises were kept")
    return 1 if broken else 0


if __name__ == "__main__":
    sys.exit(main())
