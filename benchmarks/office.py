"""An office: many clients lock and sync against an empty server, and then against the full one.

    make bench-office
    make bench-office OPTIONS="--servers dpip --clients 8 --projects 100 --packages 10"

dpip has a cooldown, and gets blocks and uploads meanwhile; devpi and pypiron have no rules. All get
the same requests. results.md has the method. Linux only.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import gzip
import hashlib
import random
import sys
import tempfile
import time
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING
from urllib.parse import urljoin

import aiohttp
import msgspec
from aiohttp import web
from benchmarks import servers
from benchmarks.report import Row, print_rows
from benchmarks.runs import StartedNode
from tests.lib import programs, uploading
from tests.lib.isolation import isolate
from tests.lib.nodes import dpip_process, node_process
from tests.lib.wheels import wheel

from dpip.node.http.limits import raise_file_limit

if TYPE_CHECKING:
    from collections.abc import Callable, Iterator, Sequence

JSON = "application/vnd.pypi.simple.v1+json"
UV_HEADERS = {"Accept": f"{JSON}, text/html;q=0.01", "User-Agent": "uv/0.14.1"}
TIMEOUT, ATTEMPTS = 30, 4
"""uv's defaults: the seconds of silence after which a request fails, and how often it is sent."""
AT_ONCE = 10
"""Requests of one client."""
SMALL_PAGE = 40
PLATFORMS = ("manylinux_2_28_x86_64", "manylinux_2_28_aarch64", "macosx_14_0_arm64", "win_amd64")
"""Each release has a wheel for each of these, and a pure one."""
PIECE, PAUSE = 2**18, 0.125
"""The index sends a file in pieces of so many bytes, with so many seconds between them."""
CHANGES = 4
"""The blocks, and the uploads, in each half."""
HALVES = ("empty", "full")


class MadeProject:
    """A project whose newest release is from today. Clients take the one before it."""

    def __init__(self, number: int) -> None:
        self.name = f"lib{number:04d}"
        self.files = 5000 if number % 100 == 99 else 600 if number % 10 == 0 else SMALL_PAGE
        releases = self.files // (len(PLATFORMS) + 1)
        self.newest = f"1.{releases - 1}"
        size = 2_000_000 if number % 10 == 5 else 50_000
        self.wheel = wheel(self.name, f"1.{releases - 2}", size=size)
        versions = [f"1.{release}" for release in range(releases)]
        tags = [*(f"cp315-cp315-{platform}" for platform in PLATFORMS), "py3-none-any"]
        page = {
            "meta": {"api-version": "1.4", "_last-serial": number + 1},
            "name": self.name,
            "versions": versions,
            "files": [self._entry(version, tag) for version in versions for tag in tags],
        }
        self.page = gzip.compress(msgspec.json.encode(page), 1)

    def _entry(self, version: str, tag: str) -> dict[str, object]:
        filename = f"{self.name}-{version}-{tag}.whl"
        content, metadata = filename.encode(), version.encode()
        if filename == self.wheel.filename:
            content, metadata = self.wheel.content, self.wheel.metadata or b""
        uploaded = datetime.now(UTC) if version == self.newest else datetime(2024, 1, 2, tzinfo=UTC)
        sha256 = hashlib.sha256(content).hexdigest()
        return {
            "filename": filename,
            "url": f"../../packages/{sha256[:2]}/{sha256[2:]}/{filename}",
            "hashes": {"sha256": sha256},
            "core-metadata": {"sha256": hashlib.sha256(metadata).hexdigest()},
            "requires-python": ">=3.9",
            "size": len(content),
            "upload-time": uploaded.strftime("%Y-%m-%dT%H:%M:%S.%fZ"),
            "yanked": False,
        }


def made_index(projects: Sequence[MadeProject]) -> web.Application:
    """Return an index like PyPI. Of the files on a page, it has only the one that clients take."""
    by_name = {project.name: project for project in projects}

    async def names(_request: web.Request) -> web.Response:
        rows = [{"name": name} for name in by_name]
        body = msgspec.json.encode({"meta": {"api-version": "1.4"}, "projects": rows})
        return web.Response(body=body, content_type=JSON)

    async def page(request: web.Request) -> web.Response:
        if (project := by_name.get(request.match_info["name"])) is None:
            raise web.HTTPNotFound
        headers = {"ETag": '"made"', "Cache-Control": "max-age=600"}
        if request.headers.get("If-None-Match") == headers["ETag"]:
            return web.Response(status=304, headers=headers)
        headers["Content-Encoding"] = "gzip"
        return web.Response(body=project.page, content_type=JSON, headers=headers)

    async def file(request: web.Request) -> web.StreamResponse:
        filename = request.match_info["filename"]
        archive = by_name[filename.partition("-")[0]].wheel
        if filename == f"{archive.filename}.metadata":
            return web.Response(body=archive.metadata)
        if filename != archive.filename:
            raise web.HTTPNotFound
        response = web.StreamResponse()
        response.content_length = len(archive.content)
        with contextlib.suppress(ConnectionError):
            await response.prepare(request)
            for start in range(0, len(archive.content), PIECE):
                await asyncio.sleep(PAUSE if start else 0)
                await response.write(archive.content[start : start + PIECE])
        return response

    application = web.Application()
    application.router.add_get("/simple/", names)
    application.router.add_get("/simple/{name}/", page)
    application.router.add_get("/packages/{folders:.+}/{filename}", file)
    return application


class Link(msgspec.Struct, rename="kebab", gc=False):
    filename: str
    url: str
    core_metadata: object = None


class Listing(msgspec.Struct):
    files: list[Link]


@dataclass
class Half:
    """What the clients have seen of one server, while it was empty or while it was full."""

    small_pages: list[float] = field(default_factory=list)
    large_pages: list[float] = field(default_factory=list)
    """The seconds of each attempt."""
    timeouts: int = 0
    """Of large pages."""
    stopped: int = 0
    other_failures: int = 0
    finished: int = 0
    """Packages that a client has locked, plus those that it has synced."""
    seconds: float = 0
    processor: float = 0
    megabytes: float = 0


class Client:
    """One machine of the office. It asks as uv does with an empty cache."""

    def __init__(self, number: int, index_url: str, half: Half) -> None:
        self._index_url, self._half = index_url, half
        self._turns = asyncio.Semaphore(AT_ONCE)
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(local_addr=(f"127.0.1.{number + 1}", 0)),
            headers=UV_HEADERS,
            timeout=aiohttp.ClientTimeout(sock_read=TIMEOUT),
            raise_for_status=True,
        )

    async def work(self, projects: Sequence[MadeProject]) -> None:
        async with self._session:
            urls = await asyncio.gather(*map(self._lock, projects))
            await asyncio.gather(*map(self._sync, projects, urls))

    async def _lock(self, project: MadeProject) -> str | None:
        """Return the URL of a project's wheel; None if its page has not arrived."""
        page_url, url = f"{self._index_url}{project.name}/", None
        is_large = project.files > SMALL_PAGE
        async with self._turns:
            if body := await self._get(page_url, "large page" if is_large else "small page"):
                files = msgspec.json.decode(body, type=Listing).files
                [link] = (file for file in files if file.filename == project.wheel.filename)
                url = urljoin(page_url, link.url).partition("#")[0]
                if link.core_metadata:
                    await self._get(f"{url}.metadata", "metadata")
                else:
                    await self._get(url, "wheel")
        self._half.finished += 1
        return url

    async def _sync(self, project: MadeProject, url: str | None) -> None:
        async with self._turns:
            if url and await self._get(url, "wheel") not in (None, project.wheel.content):
                raise RuntimeError(f"{url} has sent a wrong file")
        self._half.finished += 1

    async def _get(self, url: str, kind: str) -> bytes | None:
        """Return what a URL holds, or None. Each attempt that fails is counted."""
        half = self._half
        times = {"small page": half.small_pages, "large page": half.large_pages}.get(kind, [])
        for _ in range(ATTEMPTS):
            began = time.monotonic()
            try:
                async with self._session.get(url) as response:
                    return await response.read()
            except (aiohttp.ClientError, TimeoutError) as error:
                print(f"{url}: {type(error).__name__}: {error}"[:250], file=sys.stderr)
                is_timeout = isinstance(error, TimeoutError)
                if is_timeout and kind == "large page":
                    half.timeouts += 1
                elif not is_timeout and kind == "wheel":
                    half.stopped += 1
                else:
                    half.other_failures += 1
            finally:
                times.append(time.monotonic() - began)
        return None


@contextlib.contextmanager
def running(
    name: str, upstream: str, folder: Path, projects: Sequence[MadeProject]
) -> Iterator[tuple[StartedNode, Callable[[], None]]]:
    """Yield a server with the URL of its index, and a function that blocks and uploads once."""
    if name != "dpip":
        start = servers.devpi if name == "devpi" else servers.pypiron
        program = programs.require(name, f"{name}/bin/{name}", f"{name}/bin/{name}-server")
        with start(program, upstream, folder) as (url, pid):
            yield StartedNode(url, str(folder), pid), lambda: None
        return
    settings = {"DPIP_COOLDOWN": "7d", "DPIP_LOG_LEVEL": "error"}
    with node_process(folder, "--index-url", upstream, **settings) as node:
        secret, to_block = uploading.token(node), iter(projects)

        def change() -> None:
            project = next(to_block).name
            done = dpip_process(
                "block", f"{project}==1.0", "--why", "a drill", DPIP_HOME=str(folder)
            )
            assert done.returncode == 0, done.stderr
            status, text = uploading.upload(node, secret, wheel(f"acme-{project}", "1.0"))
            assert status == 200, text

        yield StartedNode(node.simple, str(folder), node.process.pid), change


async def measure(
    server: StartedNode, change: Callable[[], None], needs: Sequence[Sequence[MadeProject]]
) -> Half:
    """Let each client lock and sync what it needs, with `CHANGES` calls of `change` in between."""
    half, steps = Half(), 2 * sum(map(len, needs))

    async def make_changes() -> None:
        for number in range(CHANGES):
            while half.finished < steps * number / CHANGES:
                await asyncio.sleep(0.05)
            await asyncio.to_thread(change)

    await asyncio.to_thread(server.wait_until_idle)
    before, began = server.processor(), time.monotonic()
    changing = asyncio.create_task(make_changes())
    clients = (Client(number, server.url, half).work(some) for number, some in enumerate(needs))
    await asyncio.gather(*clients)
    half.seconds = time.monotonic() - began
    await changing
    await asyncio.to_thread(server.wait_until_idle)
    half.processor, half.megabytes = server.processor() - before, server.peak_megabytes()
    return half


def line(name: str, state: str, half: Half) -> str:
    """Return a row of the table."""
    large = half.large_pages or [0]
    cells = (
        f"{name}, {state}",
        f"{half.seconds:.1f}",
        f"{median(half.small_pages):.2f}",
        f"{median(large):.2f}; {max(large):.1f}",
        f"{half.timeouts} of {len(half.large_pages)}",
        str(half.stopped),
        str(half.other_failures),
        f"{half.processor:.1f}",
        f"{half.megabytes:.0f}",
    )
    return f"| {' | '.join(cells)} |"


async def compare(args: argparse.Namespace, folder: Path) -> None:
    projects, chance = list(map(MadeProject, range(args.projects))), random.Random(1)
    needs = [chance.sample(projects, args.packages) for _ in range(args.clients)]
    index, port = web.AppRunner(made_index(projects)), servers.free_port()
    await index.setup()
    await web.TCPSite(index, "127.0.0.1", port, backlog=1024).start()
    print(
        "| server | s | small page, median s | large page, median; longest s"
        " | large pages that time out | downloads stopped | other failures | processor s"
        f" | peak MiB |\n{'|---' * 9}|"
    )
    upstream, processor = f"http://127.0.0.1:{port}/simple/", {}
    for name in args.servers:
        with running(name, upstream, folder / name, projects) as (server, change):
            for state in HALVES:
                half = await measure(server, change, needs)
                processor[name, state] = half.processor
                print(line(name, state, half), flush=True)
    await index.cleanup()
    rows = [
        Row(
            f"processor time, {state} server",
            processor["dpip", state],
            processor[peer, state],
            "s",
            peer,
            "≤ 0.5" if (peer, state) == ("devpi", "full") else "",
        )
        for peer, state in processor
        if peer != "dpip" and "dpip" in args.servers
    ]
    if rows:
        print()
        print_rows(rows)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    names = ["dpip", "pypiron", "devpi"]
    parser.add_argument("--servers", nargs="+", choices=names, default=names)
    parser.add_argument("--clients", type=int, default=40, help="at most 250")
    parser.add_argument("--projects", type=int, default=400, help="of the index")
    parser.add_argument("--packages", type=int, default=30, help="that each client needs")
    args = parser.parse_args()
    isolate()
    raise_file_limit(4096)
    with tempfile.TemporaryDirectory() as folder:
        asyncio.run(compare(args, Path(folder)))


if __name__ == "__main__":
    main()
