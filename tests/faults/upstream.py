"""An index on loopback that fails on purpose: for tests of faults, load runs and soaks.

    with FaultyIndex() as index:
        index.add("demo", wheel("demo", "1.0"))
        index.fail("503")                                     # every path, the first time
        index.fail("half", "half", under="/packages/")        # then every file, twice
        index.fail("reset", "flipped", chance=0.1, seed=7)    # or any request, by chance
        ...                                                   # index.url, index.failed

Pages, files, `Range` and `ETag` are those of `FixtureIndex`, which this extends, with all of its
switches. Requests may come from many threads and processes. What can go wrong:

    429 500 502 503 504  the status, with `Retry-After` where `retry_after` is set
    nothing              the connection is closed without an answer
    reset                the connection is reset
    empty                200 and no body
    half                 the head promises everything, and the body breaks off in the middle
    late                 the right answer, after `delay` seconds
    flipped              the right length, with one bit wrong in the middle of the body

`index.failed` counts the faults that were served; `index.calm()` ends all of them.
"""

from __future__ import annotations

import math
import random
import socket
import struct
import threading
import time
from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, field
from urllib.parse import unquote, urlsplit

from tests.lib.fixture_index import FixtureIndex, IndexHandler, Seen

KINDS = (
    "429", "500", "502", "503", "504", "nothing", "reset", "empty", "half", "late", "flipped",
)  # fmt: skip


@dataclass
class _Rule:
    """Faults for every path below `under`: one after the other, or by `chance`."""

    kinds: tuple[str, ...]
    under: str
    chance: random.Random | None
    share: float
    served: Counter[str] = field(default_factory=Counter)

    def next(self, path: str) -> str | None:
        if not path.startswith(self.under):
            return None
        if self.chance is not None:
            return self.chance.choice(self.kinds) if self.chance.random() < self.share else None
        if self.served[path] == len(self.kinds):
            return None
        self.served[path] += 1
        return self.kinds[self.served[path] - 1]


@dataclass
class FaultyIndex(FixtureIndex):
    """A FixtureIndex with faults; see the module."""

    delay: float = 1.0
    """Seconds before an answer that is late."""
    retry_after: int | None = None
    last_byte: threading.Event | None = None
    """The last byte of a file is not sent before this event."""
    failed: Counter[str] = field(default_factory=Counter)
    _closing: tuple[str, int] | None = None
    _opens_at: float = 0.0
    _rules: list[_Rule] = field(default_factory=list)
    _lock: threading.Lock = field(default_factory=threading.Lock)

    def fail(
        self, *kinds: str, under: str = "/", chance: float | None = None, seed: int = 0
    ) -> None:
        """Serve these faults, in order, to the first requests for each path below `under`.

        With `chance`, any request fails with that probability, in one of these ways. Faults that
        were asked for earlier come first.
        """
        assert all(kind in KINDS or kind.isdigit() for kind in kinds), kinds
        dice = None if chance is None else random.Random(seed)
        with self._lock:
            self._rules.append(_Rule(kinds, under, dice, chance or 0.0))

    def close_for(self, seconds: int, *, at: str = "/") -> None:
        """Answer all requests with 429 for some seconds, from the next one below `at` on."""
        self._closing = at, seconds

    def seconds_closed(self, path: str) -> int:
        """Return for how many more seconds requests are refused, rounded up; count a refusal."""
        with self._lock:
            if self._closing is not None and path.startswith(self._closing[0]):
                self._opens_at, self._closing = time.monotonic() + self._closing[1], None
            if (seconds := math.ceil(self._opens_at - time.monotonic())) <= 0:
                return 0
            self.failed["429"] += 1
            return seconds

    def calm(self) -> None:
        """Answer everything right from now on."""
        with self._lock:
            self._rules.clear()

    def next_fault(self, path: str) -> str | None:
        """Return what goes wrong with this request, if anything does."""
        with self._lock:
            for rule in self._rules:
                kind = rule.next(path)
                if kind is not None:
                    self.failed[kind] += 1
                    return kind
        return None

    def handler(self) -> type[IndexHandler]:
        """Return the class that answers requests."""
        return _Handler


class _Handler(IndexHandler):
    fixture: FaultyIndex
    fault: str | None = None

    def answer(self) -> None:
        path = unquote(urlsplit(self.path).path)
        if seconds := self.fixture.seconds_closed(path):
            self.fault = None
            self.send(429, "text/plain", b"not now", {"Retry-After": str(seconds)})
            return
        self.fault = self.fixture.next_fault(path)
        if self.fault == "late":
            time.sleep(self.fixture.delay)
        if self.fault not in {"nothing", "reset"} and not (self.fault or "").isdigit():
            super().answer()
            return
        headers = {key.lower(): value for key, value in self.headers.items()}
        self.fixture.requests.append(Seen(self.command, path, headers))
        if self.fault == "reset":
            # Closing with a linger time of zero sends RST instead of FIN.
            self.connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            self.connection.close()
        if self.fault in {"nothing", "reset"}:
            self.close_connection = True
            return
        after = self.fixture.retry_after
        more = {} if after is None else {"Retry-After": str(after)}
        self.send(int(self.fault or 0), "text/plain", b"not now", more)

    def send(
        self, status: int, kind: str, body: bytes, headers: dict[str, str] | None = None
    ) -> None:
        if status in {200, 206} and self.fault == "empty":
            body = b""
        if status in {200, 206} and self.fault == "flipped" and body:
            middle = len(body) // 2
            body = body[:middle] + bytes([body[middle] ^ 1]) + body[middle + 1 :]
        super().send(status, kind, body, headers)

    def pieces(self, body: bytes, *, is_file: bool) -> Iterator[bytes]:
        if self.fault == "half":
            self.close_connection = True
            yield body[: len(body) // 2]
            return
        if is_file and (event := self.fixture.last_byte):
            yield body[:-1]
            event.wait(120)
            body = body[-1:]
        yield from super().pieces(body, is_file=is_file)
