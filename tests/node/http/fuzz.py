"""Fuzzer for the HTTP server: requests that are nearly valid.

An input is a few requests, mutated. It is sent twice without a socket, cut into packets in two
ways: the answers must agree, because a request is the same however it travels. As far as
llhttp takes the input, it must read the same requests, because a proxy in front may be made of it.
Then the input is sent to a listening server, which must answer or close, write no traceback, and
serve the next client. `test_fuzz.py` runs a short part of this; `python -m tests.node.http.fuzz
--seconds 600` runs for as long as one likes, and prints each find as a line of JSON.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import json
import logging
import random
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator
from typing import Any

import httptools
from tests.lib.isolation import isolate
from tests.node.http.sample_requests import ANSWERED, LAST, REFUSED, bodies, echo, statuses
from tests.node.http.serving import connected, running
from tests.node.http.wire import converse

VALID = [request for request, _ in ANSWERED.values()]
INVALID = [request for request in REFUSED.values() if len(request) < 1000]
PIECES = [
    b"\r\n", b"\n", b"\r", b"\r\n\r\n", b" ", b"\t", b"\0", b":", b";", b",", b"=", b'"', b"0",
    b"5", b"ffffffff", b"-1", b"#", b"?", b"/", b"%", b"\xff", b"chunked", b"gzip, ", b"close",
    b"HTTP/1.0", b"HTTP/1.1", b"GET / HTTP/1.1\r\n", b"POST", b"HEAD", b"Host: y\r\n",
    b"Transfer-Encoding: chunked\r\n", b"Content-Length: 5\r\n", b"Expect: 100-continue\r\n",
    b"Connection: close\r\n", b"0\r\n\r\n", b"x" * 300,
]  # fmt: skip
CONTINUE = b"HTTP/1.1 100 Continue\r\n\r\n"


async def careless(scope: Any, receive: Any, send: Any) -> None:
    """Respond before the body, during it, partly or not at all, depending on the path's length."""
    kind = len(scope["path"]) % 4
    if kind == 3:
        return
    await send({"type": "http.response.start", "status": 200, "headers": []})
    await send({"type": "http.response.body", "body": b"a", "more_body": kind > 0})
    while kind == 1 and (await receive()).get("more_body"):
        pass
    if kind == 1:
        await send({"type": "http.response.body"})


def understood(answers: bytes) -> list[bytes]:
    """Return the echo of each request that was accepted."""
    found = zip(statuses(answers), bodies(answers), strict=False)
    return [body for status, body in found if status == b"200"]


class Llhttp:
    """Parses requests with another library, for comparison."""

    def __init__(self, data: bytes) -> None:
        self.found: list[tuple[bytes, bytes]] = []
        self._parser = httptools.HttpRequestParser(self)
        with contextlib.suppress(httptools.HttpParserError, httptools.HttpParserUpgrade):
            self._parser.feed_data(data)

    def on_message_begin(self) -> None:
        """Begin a request."""
        self._body = b""

    def on_body(self, data: bytes) -> None:
        """Take a piece of a body."""
        self._body += data

    def on_message_complete(self) -> None:
        """End a request."""
        # httptools has llhttp skip the body of a request that offers an upgrade. llhttp alone, and
        # servers that do not take the offer, read it.
        if not self._parser.should_upgrade():
            self.found.append((self._parser.get_method(), b"<" + self._body + b">"))


class Fuzzer:
    """Creates inputs from a seed, and checks the responses."""

    def __init__(self, seed: int) -> None:
        self.random = random.Random(seed)
        self.tally: Counter[str] = Counter()

    def input(self) -> bytes:
        """Return some requests with up to three changes."""
        known = self.random.choice([VALID, VALID, VALID + INVALID])
        data = bytearray(b"".join(self.random.choices(known, k=self.random.randint(1, 4))))
        for _ in range(self.random.randint(0, 3)):
            at = self.random.randrange(len(data) + 1)
            kind = self.random.randrange(5)
            if kind == 0:
                data[at : at + 1] = bytes([self.random.randrange(256)])
            elif kind == 1:
                del data[at : at + self.random.randint(1, 12)]
            elif kind == 2:
                data[at:at] = data[max(0, at - self.random.randint(1, 60)) : at]
            else:
                data[at:at] = self.random.choice(PIECES)
        return bytes(data) + LAST * self.random.randrange(2)

    def packets(self, data: bytes) -> list[bytes]:
        """Cut an input into up to nine packets."""
        cuts = sorted(self.random.choices(range(len(data) + 1), k=self.random.randint(0, 8)))
        return [data[a:b] for a, b in zip([0, *cuts], [*cuts, len(data)], strict=True)]

    async def alike(self, data: bytes) -> str | None:
        """Return what is wrong where two ways of cutting an input make a difference."""
        answers = []
        for packets in ([data], self.packets(data)):
            try:
                answer = await converse(echo, packets)
            except (TimeoutError, AssertionError) as error:
                return f"{type(error).__name__} {error} with {packets}"
            answers.append(understood(answer.replace(CONTINUE, b"")))
        # An invalid request also ends the valid ones of its packet.
        fewer, more = sorted(answers, key=len)
        self.tally[f"{len(more)} answered"] += 1
        if more[: len(fewer)] != fewer:
            return f"{fewer} and {more}"
        for answer, (method, body) in zip(more, Llhttp(data).found, strict=False):
            if not (answer.startswith(method) and answer.endswith(body)):
                return f"{more}, but llhttp has {method!r} {body!r}"
        return None

    async def ends(self, port: int, data: bytes) -> str | None:
        """Return what is wrong where a client is neither answered nor sent away."""
        try:
            async with asyncio.timeout(10), connected(port) as (reader, writer):
                for packet in self.packets(data):
                    writer.write(packet)
                    await asyncio.sleep(0)
                    if writer.is_closing():
                        # The server has sent us away. uvloop refuses to write any more.
                        raise ConnectionResetError
                if self.random.random() < 0.1:
                    return None  # leaves without a word
                writer.write_eof()
                await reader.read()
        except TimeoutError:
            return "neither answered nor closed"
        except OSError:
            self.tally["reset"] += 1
        return None


class Tracebacks(logging.Handler):
    """Collects log messages."""

    def __init__(self) -> None:
        super().__init__(logging.WARNING)
        self.found: list[str] = []

    def emit(self, record: logging.LogRecord) -> None:
        """Keep one record."""
        self.found.append(logging.Formatter().format(record))


async def finds(fuzzer: Fuzzer, until: float, most: int) -> AsyncIterator[dict[str, Any]]:
    """Yield failures, until the time or the number of inputs is reached."""
    log = Tracebacks()
    logging.getLogger().addHandler(log)
    try:
        async with running(careless) as port:
            while time.monotonic() < until and fuzzer.tally["inputs"] < most:
                data = fuzzer.input()
                fuzzer.tally["inputs"] += 1
                wrong = [await fuzzer.alike(data), await fuzzer.ends(port, data), *log.found]
                log.found.clear()
                if any(wrong):
                    yield {"input": repr(data), "wrong": [text for text in wrong if text]}
    finally:
        logging.getLogger().removeHandler(log)


async def fuzz(seed: int, seconds: float, most: int) -> int:
    """Print failures and a summary; return the number of failures."""
    fuzzer, found = Fuzzer(seed), 0
    async for find in finds(fuzzer, time.monotonic() + seconds, most):
        found += 1
        print(json.dumps(find), flush=True)
    summary = {"seed": seed, "finds": found, "of which": dict(sorted(fuzzer.tally.items()))}
    print(json.dumps(summary), flush=True)
    return found


def main() -> int:
    """Run for a while; exit with 1 if anything was found."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seconds", type=float, default=60)
    parser.add_argument("--seed", type=int, default=int(time.time()))
    parser.add_argument("--inputs", type=int, default=sys.maxsize, help="at most this many")
    given = parser.parse_args()
    isolate()
    import uvloop

    with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
        return 1 if runner.run(fuzz(given.seed, given.seconds, given.inputs)) else 0


if __name__ == "__main__":
    sys.exit(main())
