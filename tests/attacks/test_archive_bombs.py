"""Archives made to stop or bloat a node: it goes on answering, and stays small."""

from __future__ import annotations

import contextlib
import functools
import io
import json
import os
import re
import struct
import tarfile
import threading
import time
import urllib.request
import zipfile
import zlib
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.attacks.uploading import upload
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import NodeProcess, dpip, node_process
from tests.lib.wheels import Archive, sdist

from dpip.client.node import queries

pytestmark = [pytest.mark.process, pytest.mark.promise(name="availability")]

MIB = 2**20
MAX_RESPONSE_TIME = 2.0
"""Seconds that the node may work without answering /healthz."""
GROWTH = 300 * MIB
"""Bytes that the node and its children may grow by."""
ZEROS = bytes(4 * MIB)


class Packed:
    """A gzip stream in which megabytes of zeros cost nothing to write."""

    def __init__(self) -> None:
        self._out, self._sum, self._size = bytearray(zlib.compress(b"", wbits=31)[:10]), 0, 0

    def write(self, data: bytes, times: int = 1) -> None:
        deflater = zlib.compressobj(1, wbits=-15)
        self._out += (deflater.compress(data) + deflater.flush(zlib.Z_FULL_FLUSH)) * times
        self._size += len(data) * times
        for _ in range(times):
            self._sum = zlib.crc32(data, self._sum)

    def zeros(self, size: int) -> None:
        self.write(ZEROS, size // len(ZEROS))

    def finish(self) -> bytes:
        return bytes(self._out) + b"\3\0" + struct.pack("<2I", self._sum, self._size % 2**32)


def head(kind: bytes, size: int, name: str = "bomb") -> bytes:
    info = tarfile.TarInfo(name)
    info.type, info.size = kind, size
    return info.tobuf(tarfile.GNU_FORMAT)


def one_header(kind: bytes, size: int) -> Callable[[str], bytes]:
    """Return what makes a tar.gz that begins with one header of `size` zero bytes."""

    def make(base: str) -> bytes:
        packed = Packed()
        packed.write(head(kind, size))
        packed.zeros(size)
        packed.write(head(b"0", 0, f"{base}/PKG-INFO") + bytes(1024))
        return packed.finish()

    return make


def many_headers(base: str) -> bytes:
    """One pax header after the other, each as long as is still allowed, for one member."""
    packed, body = Packed(), b"1048566 comment=".ljust(MIB - 11, b"x") + b"\n"
    packed.write(head(b"x", len(body)) + body + bytes(-len(body) % 512), 400)
    packed.write(head(b"0", 0, f"{base}/PKG-INFO") + bytes(1024))
    return packed.finish()


def sparse(base: str) -> bytes:
    """A sparse member (GNU) whose map has no end."""
    block = bytearray(head(b"S", 0, f"{base}/hole"))
    block[482] = 1  # the map goes on in the next block
    block[148:156] = b" " * 8
    block[148:156] = b"%06o\0 " % sum(block)
    more = (b"%011o\0" % 1) * 42 + b"\1" + bytes(7)
    packed = Packed()
    packed.write(bytes(block))
    packed.write(more * 8192, 200)
    return packed.finish()


def large_member(base: str) -> bytes:
    packed = Packed()
    packed.write(head(b"0", 800 * MIB, f"{base}/zeros"))
    packed.zeros(800 * MIB)
    packed.write(head(b"0", 0, f"{base}/PKG-INFO") + bytes(1024))
    return packed.finish()


def many_members(base: str) -> bytes:
    packed, some = Packed(), b"".join(head(b"0", 0, f"{base}/{n}") for n in range(1000))
    packed.write(some, 800)
    return packed.finish()


def before_the_tar(base: str) -> bytes:
    """Empty gzip members without end, then the archive."""
    return zlib.compress(b"", wbits=31) * 500_000 + sdist(base.rpartition("-")[0], "1.0").content


def zipped(base: str) -> bytes:
    """A zip whose PKG-INFO inflates to 800 MB."""
    out = io.BytesIO()
    with (
        zipfile.ZipFile(out, "w", zipfile.ZIP_DEFLATED, compresslevel=1) as archive,
        archive.open(f"{base}/PKG-INFO", "w", force_zip64=True) as member,
    ):
        for _ in range(200):
            member.write(ZEROS)
    return out.getvalue()


BOMBS: dict[str, Callable[[str], bytes]] = {
    "pax": one_header(b"x", 400 * MIB),
    "pax-global": one_header(b"g", 400 * MIB),
    "solaris": one_header(b"X", 400 * MIB),
    "long-name": one_header(b"L", 400 * MIB),
    "long-link": one_header(b"K", 400 * MIB),
    "many-headers": many_headers,
    "sparse": sparse,
    "large-member": large_member,
    "many-members": many_members,
    "before-the-tar": before_the_tar,
    "zip": zipped,
}


@functools.cache
def bomb(kind: str) -> Archive:
    """Return the source archive 1.0 of a project with the name of its trick."""
    base = f"{kind.replace('-', '_')}-1.0"
    return Archive(base + (".zip" if kind == "zip" else ".tar.gz"), BOMBS[kind](base))


def _status(pid: int, field: str) -> int:
    """Return a size in /proc/PID/status in bytes; 0 if there is no such process any more."""
    with contextlib.suppress(OSError):
        found = re.search(rf"{field}:\s+(\d+) kB", Path(f"/proc/{pid}/status").read_text())
        return int(found[1]) * 1024 if found else 0
    return 0


def _family(pid: int) -> Iterator[int]:
    with contextlib.suppress(OSError):
        for task in Path(f"/proc/{pid}/task").iterdir():
            for child in (task / "children").read_text().split():
                yield int(child)
                yield from _family(int(child))


def _worked(pid: int) -> float:
    """Return the processor seconds of a process and its children, also of those that have ended."""
    ticks = 0
    for member in (pid, *_family(pid)):
        with contextlib.suppress(OSError):
            fields = Path(f"/proc/{member}/stat").read_text().rpartition(")")[2].split()
            ticks += sum(map(int, fields[11:15]))
    return ticks / os.sysconf("SC_CLK_TCK") if ticks else 0.0


class Watch:
    """Asks for /healthz again and again, and adds up memory, while an attack goes on."""

    def __init__(self, running: NodeProcess) -> None:
        self._url, self._pid = f"{running.url}/healthz", running.process.pid
        self._over = threading.Event()
        self._before = _status(self._pid, "VmRSS")
        self._thread = threading.Thread(target=self._watch)
        self.slowest, self._children = 0.0, 0

    def __enter__(self) -> Watch:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._thread.join()

    @property
    def growth(self) -> int:
        return _status(self._pid, "VmHWM") - self._before + self._children

    def _watch(self) -> None:
        over = False
        while not over:
            begin, worked = time.monotonic(), _worked(self._pid)
            with urllib.request.urlopen(self._url, timeout=60) as answer:
                answer.read()
            waited = time.monotonic() - begin
            # Time in which others had the processor is not the node's. Ticks are rounded up.
            self.slowest = max(self.slowest, min(waited, _worked(self._pid) - worked + 0.01))
            now = sum(_status(child, "VmRSS") for child in _family(self._pid))
            self._children = max(self._children, now)
            over = self._over.wait(0.05)


@pytest.fixture(scope="module")
def running(tmp_path_factory: pytest.TempPathFactory) -> Iterator[NodeProcess]:
    with FixtureIndex() as index:
        for kind in BOMBS:
            index.add(kind, bomb(kind))
        home = tmp_path_factory.mktemp("home")
        with node_process(home, "--index-url", index.url) as process:
            yield process


@pytest.fixture(scope="module")
def token(running: NodeProcess) -> str:
    done = dpip("private", "token", "add", "ci", DPIP_HOME=str(running.home))
    return done.stdout.strip()


needs_proc = pytest.mark.skipif(
    not Path("/proc/self/status").exists(), reason="memory is read from /proc"
)


@needs_proc
@pytest.mark.parametrize("kind", BOMBS)
def test_reading_the_metadata_of_a_bomb_does_not_stall_the_node(
    kind: str, running: NodeProcess
) -> None:
    """For poetry, the node reads the dependencies of wheels and of source archives."""
    upstream = urlsplit(queries.indexes(running.home, running.url)["urls"][0]).netloc
    url = f"{running.url}/upstream/{upstream}/pypi/{kind}/1.0/json"
    request = urllib.request.Request(url, headers={"User-Agent": "poetry/2"})
    with Watch(running) as watch, urllib.request.urlopen(request, timeout=60) as answer:
        assert json.load(answer)["info"]["version"] == "1.0"
    assert watch.slowest < MAX_RESPONSE_TIME
    assert watch.growth < GROWTH


@needs_proc
@pytest.mark.parametrize("kind", BOMBS)
def test_an_uploaded_bomb(kind: str, running: NodeProcess, token: str) -> None:
    with Watch(running) as watch:
        assert upload(running, token, bomb(kind)) >= 400
    assert watch.slowest < MAX_RESPONSE_TIME
    assert watch.growth < GROWTH


def test_latency_is_measured_during_a_valid_upload(running: NodeProcess, token: str) -> None:
    with Watch(running) as watch:
        assert upload(running, token, sdist("fine", "1.0")) == 200
    assert watch.slowest > 0
