"""Gives readers inputs that are nearly valid. `tests/attacks/fuzzing/` lists dpip's readers.

A reader must return, or raise its own kind of error, without taking much time or memory.
"""

from __future__ import annotations

import contextlib
import random
import re
import sys
import time
import traceback
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Literal

if sys.platform == "win32":
    import psutil
else:
    import resource

SLOW = 20.0
"""Maximum processor time for one input in seconds."""
ROOM = 300 * 2**20
"""Maximum growth of memory during a run in bytes."""
EXTREME = (0, 1, 0x7F, 0x80, 0xFF, 0x7FFF, 0xFFFF, 0x7FFFFFFF, 0xFFFFFFFF, 2**63 - 1, 2**64 - 1)
ODD_TEXTS = (
    "", " ", "-", "--", "=", ".", "..", "/", "*", "~", "~nobody/x", "@", "#", ";", ",", ":", "(",
    "[", "]", "{", "'", "%", "%zz", "%00", "%ff", "$", "${", "${NOTHING}", "-1", "0", "1e999",
    "nan", "inf", "9" * 30, "9" * 5000, "x" * 300, "\u00b2", "\u0661", "\u0130", "\u2028",
    "3.14rc1", "3.5.*", "1+x",
    "===x", "~=1", "^", "||", "://", "http://[", "http://a:x/", "http://a:99999/", "http://\u2100/",
    "http:///x", "file://host/x", "file:", "git+", "git+http://[@", "sha256:", "P99999999999D",
    "0001-01-01T00:00:00+01:00", "9999-12-31T23:59:59-01:00", "a and", "extra == 1", "(" * 2000,
    r"\u0000", r"\ud800", r"\n", "\0", "\n", "\t", "\\",
)  # fmt: skip
"""What has broken readers before. Those with a backslash are escapes of JSON and TOML."""
ODD_VALUES = (
    "1", "-1", "1.5", "true", "null", "[]", "{}", "[1]", '["x"]', "[[]]", "[{}]", "1e999", "nan",
    "{a = 1}", '{"a": 1}', "[{a = []}]", "1979-05-27", "1979-05-27T07:32:00", "9" * 30,
)  # fmt: skip
"""Values of JSON or TOML that have another type than a reader expects."""
_STRING = r""""[^"\n]*"|'[^'\n]*'"""
_VALUE = rf"(?<=[=:] )(?:\[[^][]*\]|{{[^{{}}]*}}|\w+)|{_STRING}"


def with_other_bytes(samples: Sequence[bytes], chance: random.Random) -> bytes:
    """Return a sample with flipped bits, extreme numbers, and parts removed, repeated or moved."""
    data = bytearray(chance.choice(samples))
    for _ in range(chance.choice((1, 1, 2, 3, 8))):
        at = chance.randrange(len(data) + 1)
        size = chance.choice((1, 2, 4, 8, 64))
        match chance.randrange(7):
            case 0 if data:
                data[at % len(data)] ^= 1 << chance.randrange(8)
            case 1:
                data[at : at + size] = chance.randbytes(size)
            case 2:
                del data[at : at + size]
            case 3:
                data[at:at] = data[at : at + size] * chance.choice((1, 2, 100))
            case 4:
                number = chance.choice(EXTREME)
                order: Literal["little", "big"] = chance.choice(("little", "big"))
                width = chance.choice((2, 4, 8))
                data[at : at + width] = (number & (1 << 8 * width) - 1).to_bytes(width, order)
            case 5:
                other = chance.choice(samples)
                start = chance.randrange(len(other) + 1)
                data[at : at + size] = other[start : start + chance.choice((size, 512))]
            case _:
                del data[at:]
    return bytes(data)


def with_other_words(samples: Sequence[bytes], chance: random.Random) -> bytes:
    """Return a text with an odd word, string or value. Its syntax mostly stays valid."""
    if chance.random() < 0.1:
        return with_other_bytes(samples, chance)
    text = chance.choice(samples).decode()
    for _ in range(chance.choice((1, 1, 1, 2))):
        odd = chance.choice(ODD_TEXTS)
        pattern, new = chance.choice([
            (r"\w+", odd),
            (r"[^\s\"'=]+", odd),
            (r"\b", odd),
            (_STRING, f'"{odd}"'),
            (_VALUE, chance.choice(ODD_VALUES)),
            (r"(?m)^.*\n", ""),
        ])  # fmt: skip
        if places := list(re.finditer(pattern, text)):
            place = chance.choice(places)
            text = text[: place.start()] + new + text[place.end() :]
    return text.encode()


@dataclass(frozen=True)
class Reader:
    """A function that reads outside data, with valid `samples`, and the `errors` it may raise."""

    name: str
    samples: Sequence[bytes]
    read: Callable[[bytes], object]
    errors: tuple[type[BaseException], ...]
    mutate: Callable[[Sequence[bytes], random.Random], bytes] = with_other_bytes


def faults_of(reader: Reader, seeds: Iterable[int]) -> list[str]:
    """Give a reader one input for each seed. Return a line for each place where it has failed."""
    faults: dict[object, str] = {}
    before = memory()
    for seed in seeds:
        data = reader.mutate(reader.samples, random.Random(seed))
        repeat = f"--reader {reader.name!r} --seed {seed}"
        begin = time.thread_time()
        try:
            with contextlib.suppress(*reader.errors):
                reader.read(data)
        except Exception as error:  # noqa: BLE001 - that is what is looked for
            frames = traceback.extract_tb(error.__traceback__)
            own = [each for each in frames if "dpip" in Path(each.filename).parts[-6:-1]] or frames
            place = f"{own[-1].filename}:{own[-1].lineno}"
            faults.setdefault((place, type(error)), f"{repeat}: {place}: {error!r:.200}")
        if (took := time.thread_time() - begin) > SLOW:
            faults[seed] = f"{repeat}: took {took:.1f} s"
    if memory() - before > ROOM:
        faults["memory"] = f"{reader.name}: memory grew by {(memory() - before) >> 20} MiB"
    return list(faults.values())


def memory() -> int:
    """Return the peak memory use of this process in bytes."""
    if sys.platform == "win32":
        return int(psutil.Process().memory_info().peak_wset)
    unit = 1 if sys.platform == "darwin" else 1024
    return resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * unit
