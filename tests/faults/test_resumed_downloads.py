"""Downloads that broke off and go on: whatever a client does next, it never has a wrong file."""

from __future__ import annotations

import hashlib
import shutil
import subprocess
import threading
import urllib.error
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.faults.upstream import FaultyIndex
from tests.lib.nodes import AnyNode, node, node_process
from tests.lib.timeouts import STREAMING
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

BIG = wheel("big", "1.0", size=1_500_000)
PATH = f"/files/{BIG.sha256}/{BIG.filename}"


@pytest.fixture
def index() -> Iterator[FaultyIndex]:
    """An index so slow that clients get the beginning of a file before its end is there."""
    with FaultyIndex() as index:
        index.add("big", BIG)
        index.switches.slow_piece = 0.03
        yield index


def listed(running: AnyNode) -> str:
    """Let the node read the page; return the URL of the file."""
    urllib.request.urlopen(running.simple + "big/", timeout=20).close()
    return running.url + PATH


def get(url: str, **headers: str) -> tuple[int, str, bytes]:
    """Return status, ETag and as much of the body as comes."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    with urllib.request.urlopen(urllib.request.Request(url, headers=named), timeout=30) as answer:
        body = b""
        while data := answer.read1(65536):
            body += data
        return answer.status, answer.headers["ETag"], body


def corrupt_beginning(url: str, index: FaultyIndex) -> tuple[str, bytes]:
    """Get a file with a flipped bit before the node can know of it; return ETag and what came."""
    index.fail("flipped", under="/packages/")
    index.last_byte = threading.Event()
    with urllib.request.urlopen(url, timeout=30) as answer:
        body = answer.read(1_000_000)
        index.last_byte.set()
        while data := answer.read1(65536):
            body += data
        return answer.headers["ETag"], body


def resume(tool: str, url: str, target: Path) -> int:
    """Resume a download with a program that sends a range without If-Range."""
    if shutil.which(tool) is None:
        pytest.skip(f"no {tool} on this machine")
    commands = {
        "curl": ("curl", "-sS", "-C", "-", "-o", str(target), url),
        "wget": ("wget", "-q", "-t", "1", "-c", "-O", str(target), url),
    }
    return subprocess.run(commands[tool], check=False, timeout=60, capture_output=True).returncode


def is_wrong(target: Path) -> bool:
    """Say whether a client has something that it must take for the whole file, and is not."""
    data = target.read_bytes()
    return len(data) >= len(BIG.content) and data != BIG.content


@pytest.mark.parametrize(
    ("tool", "then"),
    [
        ("curl", "at once"),
        ("curl", "after another client"),
        ("curl", "after a restart"),
        ("wget", "at once"),
        ("wget", "after another client"),
    ],
)
def test_download_with_a_corrupt_start_is_never_completed(
    tmp_path: Path, index: FaultyIndex, tool: str, then: str
) -> None:
    home, target = tmp_path / "home", tmp_path / BIG.filename
    with node(home, "--index-url", index.url, **STREAMING) as running:
        url = listed(running)
        _, beginning = corrupt_beginning(url, index)
        assert 0 < len(beginning) < len(BIG.content)
        assert not BIG.content.startswith(beginning)
        target.write_bytes(beginning)
        if then != "at once":
            assert get(url)[2] == BIG.content
        if then != "after a restart":
            assert resume(tool, url, target) != 0 or target.read_bytes() == BIG.content
    if then == "after a restart":
        with node(home, "--index-url", index.url, **STREAMING) as running:
            resume(tool, running.url + PATH, target)
            assert get(running.url + PATH)[2] == BIG.content
    assert not is_wrong(target)


def test_client_with_if_range_restarts_its_download(tmp_path: Path, index: FaultyIndex) -> None:
    with node(tmp_path / "home", "--index-url", index.url, **STREAMING) as running:
        url = listed(running)
        etag, beginning = corrupt_beginning(url, index)
        status, newer, body = get(url, Range=f"bytes={len(beginning)}-", If_Range=etag)
        assert (status, body) == (200, BIG.content)
        assert newer != etag
        status, _, rest = get(url, Range="bytes=1000-", If_Range=newer)
        assert (status, rest) == (206, BIG.content[1000:])


def interrupted(home: Path, index: FaultyIndex) -> bytes:
    """Kill a node in the middle of a transfer; return what the client has by then."""
    index.last_byte = threading.Event()
    with (
        node_process(home, "--index-url", index.url, **STREAMING) as running,
        urllib.request.urlopen(listed(running), timeout=20) as answer,
    ):
        beginning: bytes = answer.read(400_000)
        running.kill()
    index.last_byte.set()
    index.last_byte = None
    return beginning


@pytest.mark.full_except("wget")
@pytest.mark.parametrize("tool", ["curl", "wget"])
def test_valid_partial_download_is_completed_after_a_kill(
    tmp_path: Path, index: FaultyIndex, tool: str
) -> None:
    target = tmp_path / BIG.filename
    target.write_bytes(interrupted(tmp_path / "home", index))
    with node(tmp_path / "home", "--index-url", index.url, **STREAMING) as running:
        assert resume(tool, running.url + PATH, target) == 0
    assert target.read_bytes() == BIG.content


@pytest.mark.full_except("cut-0.03")
@pytest.mark.parametrize(
    ("damage", "slow"), [("zeros", 0.03), ("zeros", 0.25), ("cut", 0.03), ("gone", 0.03)]
)
def test_a_damaged_part_is_not_passed_on(
    tmp_path: Path, index: FaultyIndex, damage: str, slow: float
) -> None:
    """What a power cut may leave; also where clients cannot wait until the file is complete."""
    beginning = interrupted(tmp_path / "home", index)
    [part] = (tmp_path / "home/archives/arriving").glob("*.part")
    data = bytearray(part.read_bytes())
    assert BIG.content.startswith(data)
    if damage == "zeros":
        data[100_000:200_000] = bytes(100_000)
    part.write_bytes(data[:50_000] if damage == "cut" else data)
    if damage == "gone":
        part.unlink()
    index.switches.slow_piece = slow
    with node(tmp_path / "home", "--index-url", index.url, **STREAMING) as running:
        _, _, body = get(running.url + PATH)
        assert hashlib.sha256(body).hexdigest() == BIG.sha256
        # What was sent before can no longer be proved: it is not completed blindly.
        assert get(running.url + PATH, Range=f"bytes={len(beginning)}-")[0] == 200


def test_a_flipped_bit_of_a_small_file_is_not_noticed(tmp_path: Path) -> None:
    small = wheel("small", "1.0", size=50_000)
    with FaultyIndex() as index:
        index.add("small", small)
        index.fail("flipped", "half", "empty", under="/packages/")
        with node(tmp_path / "home", "--index-url", index.url) as running:
            urllib.request.urlopen(running.simple + "small/", timeout=20).close()
            url = f"{running.url}/files/{small.sha256}/{small.filename}"
            assert get(url)[2] == small.content
