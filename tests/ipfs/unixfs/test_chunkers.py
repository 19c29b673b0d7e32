from __future__ import annotations

import hashlib
import subprocess
import sys

import pytest
from hypothesis import given
from hypothesis import strategies as st

from dpip.ipfs import rolling
from dpip.ipfs.errors import InvalidArgument
from dpip.ipfs.unixfs.chunkers import Chunker, Fixed, Splitter, chunker

pytestmark = pytest.mark.process


def noise(size: int, seed: bytes = b"") -> bytes:
    return hashlib.shake_128(seed).digest(size)


def cuts(chosen: Chunker, data: bytes, step: int) -> list[int]:
    splitter = Splitter(chosen)
    chunks = []
    for at in range(0, len(data), step):
        chunks += [bytes(chunk) for chunk in splitter.push(data[at : at + step])]
    chunks += [bytes(chunk) for chunk in splitter.finish()]
    assert b"".join(chunks) == data
    return [len(chunk) for chunk in chunks]


@pytest.mark.parametrize("text", ["size-1000", "rabin-16-64-128", "fastcdc-1024", "rabin"])
def test_chunks_do_not_depend_on_read_size(text: str) -> None:
    data = noise(700_000)
    chosen = chunker(text)
    expected = cuts(chosen, data, len(data))
    assert all(size <= chosen.max_size for size in expected)
    for step in (997, 65536, 262144):
        assert cuts(chosen, data, step) == expected


@pytest.mark.parametrize("text", ["rabin-64-128-256", "fastcdc-1024"])
def test_change_affects_only_nearby_chunks(text: str) -> None:
    data = noise(100_000)
    before = set(chunks_of(text, data))
    after = set(chunks_of(text, data[:50_000] + b"inserted" + data[50_000:]))
    assert len(after - before) < 0.1 * len(after)


def chunks_of(text: str, data: bytes) -> list[bytes]:
    chunks, at = [], 0
    for size in cuts(chunker(text), data, len(data)):
        chunks.append(data[at : at + size])
        at += size
    return chunks


@given(st.binary(max_size=3000), st.integers(16, 64), st.integers(1, 64), st.integers(1, 400))
def test_rabin_in_c_equals_python(data: bytes, low: int, more: int, most: int) -> None:
    native = pytest.importorskip("dpip.ipfs._rolling")
    mask = (1 << (low + more).bit_length() - 1) - 1
    for start in (0, len(data) // 3, len(data)):
        args = (data, start, low, low + more + most, mask)
        assert native.rabin(*args) == rolling.rabin(*args)


@given(st.binary(max_size=100))
def test_murmur3_in_c_equals_python(data: bytes) -> None:
    assert pytest.importorskip("dpip.ipfs._rolling").murmur3(data) == rolling.murmur3(data)


@pytest.mark.parametrize(
    ("data", "expected"),
    [(b"", 0), (b"hello", 0xCBD8A7B341BD9B02), (b"hello, world", 0x342FAC623A5EBC8E)],
)
def test_murmur3_known_values(data: bytes, expected: int) -> None:
    assert rolling.murmur3(data) == expected


@pytest.mark.parametrize(
    "text",
    [
        *("", "size", "size-0", "size-2096897", "size--1", "size-1e3", "size-\u0663", "gear"),
        *("rabin-15-20-30", "rabin-20-20-30", "rabin-1-2", "rabin-16-64-9999999"),
        *("buzhash", "fastcdc-1"),
    ],
)
def test_refuses(text: str) -> None:
    with pytest.raises(InvalidArgument):
        chunker(text)


def test_chunker_strings_of_kubo() -> None:
    assert chunker("rabin-min:16-avg:64-max:128") == chunker("rabin-16-64-128")
    assert chunker("size-2096896") == Fixed(2096896)


def test_without_the_extension_everything_works() -> None:
    code = (
        "import sys; sys.modules['dpip.ipfs._rolling'] = None\n"
        "from dpip.ipfs import rolling\n"
        "from dpip.ipfs.unixfs import chunkers, hamt\n"
        "assert chunkers.rolling is rolling\n"
        "assert hamt.hash_name('hello') == rolling.murmur3(b'hello')\n"
        "splitter = chunkers.Splitter(chunkers.chunker('rabin-16-64-128'))\n"
        "print([len(c) for c in [*splitter.push(bytes(range(256)) * 4), *splitter.finish()]])"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True)
    assert done.stdout.strip() == str(cuts(chunker("rabin-16-64-128"), bytes(range(256)) * 4, 99))
