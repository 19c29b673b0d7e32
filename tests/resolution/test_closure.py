from __future__ import annotations

import asyncio
import gzip
import json
import lzma
import threading
import time
from collections.abc import AsyncIterator, Callable, Iterator
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

import msgspec
import pytest
from tests.node.nodes import AnyNode, node
from tests.simple.fixture_index import FixtureIndex, sdist, wheel

from dpip.http.errors import BadAnswer, HttpFailure
from dpip.http.transport import Transport, get
from dpip.resolution.closure import claims, client, protocol
from dpip.resolution.closure.protocol import ClosureResponse as Sent
from dpip.resolution.closure.server import ClosureApplication
from dpip.resolution.fetch.cache import ResolveCache
from dpip.resolution.formats.requirement import parse
from dpip.resolution.markers.environment import current_target
from dpip.resolution.metadata.records import DependencyRecord
from dpip.resolution.resolver import IndexConfig, Resolver
from dpip.resolution.search.request import ReleaseControl, ResolveRequest, UserRequirement
from dpip.resolution.search.result import Impossible, Solution
from dpip.simple.json_codec import decode_project
from dpip.simple.model import ProjectEntry
from dpip.simple.render import render
from dpip.simple.repository import FileNotFound, ProjectNotFound, StoredPage, WholeFile
from dpip.simple.server.asgi import BadRequest

pytestmark = pytest.mark.process


class InMemoryNode:
    """A PageSource and FileSource over a fixture index, without a network."""

    def __init__(self, index: FixtureIndex) -> None:
        self.index = index

    def cached(self, name: str) -> StoredPage | None:
        return None

    async def page(self, name: str) -> StoredPage:
        if name not in self.index.projects:
            raise ProjectNotFound(name)
        return render(decode_project(self.index.page(name)[1]))

    confirmed = only_stored = page

    def projects(self) -> AsyncIterator[ProjectEntry]:
        raise NotImplementedError

    def whole(self, sha256: str, filename: str) -> WholeFile | None:
        return None

    async def open(self, sha256: str, filename: str) -> WholeFile:
        raise FileNotFound(filename)

    async def metadata(self, sha256: str, filename: str) -> bytes:
        archive = self.index.file(filename)
        if archive is None or archive.metadata is None:
            raise FileNotFound(filename)
        return archive.metadata


@pytest.fixture
def index() -> FixtureIndex:
    index = FixtureIndex()
    index.add("app", wheel("app", "1.0", requires=["lib>=1", "gone; extra == 'x'"]))
    index.add("lib", *[wheel("lib", f"{n}.0") for n in range(1, 30)])
    return index


def request(*lines: str) -> ResolveRequest:
    return ResolveRequest(tuple(UserRequirement(parse(line)) for line in lines), current_target())


def versions(outcome: Solution | Impossible) -> dict[str, str]:
    assert isinstance(outcome, Solution), outcome
    return {pin.name: pin.version for pin in outcome.pins}


def application(index: FixtureIndex) -> ClosureApplication:
    fake = InMemoryNode(index)
    return ClosureApplication(pages=fake, files=fake)


def answer(app: ClosureApplication, asked: protocol.ClosureRequest) -> Sent:
    packed, body = asyncio.run(app.respond(protocol.encode(asked)))
    assert packed == "gzip"
    return protocol.decode_response(gzip.decompress(body))


def records(answer: Sent) -> dict[str, DependencyRecord]:
    """Return the records in an answer, by the name of the file."""
    return {
        row.filename: record
        for project in answer.projects
        for number, rows in project.files.items()
        for row, record in zip(rows, project.records[number], strict=True)
        if record is not None
    }


def with_record(answer: Sent, filename: str, record: DependencyRecord | None) -> Sent:
    """Return the answer with another record of one file."""
    projects = [
        msgspec.structs.replace(
            project,
            records={
                number: [
                    record if row.filename == filename else before
                    for row, before in zip(rows, project.records[number], strict=True)
                ]
                for number, rows in project.files.items()
            },
        )
        for project in answer.projects
    ]
    return msgspec.structs.replace(answer, projects=projects)


def test_response_contains_only_what_the_solver_reads(index: FixtureIndex) -> None:
    found = answer(application(index), protocol.closure_request(request("app")))
    assert [project.name for project in found.projects] == ["app", "lib"]
    lib = found.projects[1]
    assert len(lib.versions) == 29
    assert list(lib.files) == [0], "the files of one version"
    assert set(records(found)) == {"app-1.0-py3-none-any.whl", "lib-29.0-py3-none-any.whl"}


def test_handwritten_request(index: FixtureIndex) -> None:
    environment = protocol.closure_request(request("app")).environment
    body = {"requirements": ["app"], "environment": msgspec.to_builtins(environment)}
    _, text = asyncio.run(application(index).respond(json.dumps(body).encode()))
    assert len(protocol.decode_response(gzip.decompress(text)).projects) == 2


@pytest.mark.parametrize(
    "body",
    [b"", b"{}", b'{"requirements": 3}', b"\xff", b'{"requirements": ["a b"], "environment": {}}'],
)
def test_malformed_request_is_a_bad_request(index: FixtureIndex, body: bytes) -> None:
    with pytest.raises(BadRequest):
        asyncio.run(application(index).respond(body))


def test_node_refuses_urls(index: FixtureIndex) -> None:
    with pytest.raises(BadRequest):
        answer(application(index), protocol.closure_request(request("a @ file:///etc/passwd")))


def test_response_changes_with_a_page(index: FixtureIndex) -> None:
    app = application(index)
    first = answer(app, protocol.closure_request(request("app")))
    assert answer(app, protocol.closure_request(request("app"))) == first
    index.add("lib", wheel("lib", "99.0"))
    later = answer(app, protocol.closure_request(request("app")))
    assert "lib-99.0-py3-none-any.whl" in records(later)


def test_xz_is_sent_once_it_is_compressed(index: FixtureIndex) -> None:
    async def both() -> list[tuple[str, bytes]]:
        app, asked = application(index), protocol.encode(protocol.closure_request(request("app")))
        first = await app.respond(asked, {"xz", "gzip"})
        await asyncio.gather(*app._tasks)
        return [first, await app.respond(asked, {"xz"}), await app.respond(asked, {"gzip"})]

    (one, plain), (two, small), (three, again) = asyncio.run(both())
    assert (one, two, three) == ("gzip", "xz", "gzip")
    assert gzip.decompress(plain) == lzma.decompress(small) == gzip.decompress(again)


def test_next_request_retries_unreadable_files(
    index: FixtureIndex,
) -> None:
    fake = InMemoryNode(index)
    app = ClosureApplication(pages=fake, files=fake)
    there = fake.metadata

    async def away(sha256: str, filename: str) -> bytes:
        raise FileNotFound(filename)

    fake.metadata = away  # type: ignore[method-assign]
    first = answer(app, protocol.closure_request(request("app")))
    assert records(first) == {}
    fake.metadata = there  # type: ignore[method-assign]
    second = answer(app, protocol.closure_request(request("app")))
    assert set(records(second)) == {"app-1.0-py3-none-any.whl", "lib-29.0-py3-none-any.whl"}


def test_requests_round_trip(index: FixtureIndex) -> None:
    asked = msgspec.structs.replace(
        request("app[x]>=1,<2; python_version > '3'"),
        constraints=(UserRequirement(parse("lib<5")),),
        exclude_newer=5.0,
        releases=ReleaseControl(frozenset({":all:", "a"}), frozenset({"b"})),
    )
    again = protocol.resolve_request(
        protocol.decode_request(protocol.encode(protocol.closure_request(asked)))
    )
    assert again.requirements == asked.requirements
    assert again.constraints == asked.constraints
    assert again.target.tags.rank("a-1-py3-none-any.whl") is not None
    assert (again.exclude_newer, again.releases) == (5.0, asked.releases)


# -- the client


@pytest.fixture
def resolver(tmp_path: Path) -> Iterator[Resolver]:
    resolver = Resolver(
        IndexConfig(("http://127.0.0.1:9/simple/",)), ResolveCache(None), tmp_path, time.time()
    )
    yield resolver
    resolver.close()


NODE = "http://127.0.0.1:4747"


def sent(index: FixtureIndex, asked: ResolveRequest) -> Sent:
    return answer(application(index), protocol.closure_request(asked))


def test_client_solves_locally(index: FixtureIndex, resolver: Resolver) -> None:
    asked = request("app", "lib<20")
    outcome = client.solve(resolver, NODE, asked, sent(index, asked))
    assert versions(outcome) == {"app": "1.0", "lib": "19.0"}
    assert isinstance(outcome, Solution)
    sha256 = outcome.pins[0].file.sha256
    assert outcome.pins[0].file.url == f"{NODE}/files/{sha256}/app-1.0-py3-none-any.whl"


@pytest.fixture
def narrowing() -> FixtureIndex:
    """An index in which the search gives up app 2.0 for app 1.0."""
    index = FixtureIndex()
    index.add("app", wheel("app", "2.0", requires=["lib>1"]), wheel("app", "1.0"))
    index.add("app", sdist("app", "2.0"), sdist("app", "1.0"))
    index.add("lib", wheel("lib", "1.0"))
    return index


def test_excluded_versions_are_sent_without_hashes(
    narrowing: FixtureIndex, resolver: Resolver
) -> None:
    asked = request("app")
    found = sent(narrowing, asked)
    app = next(project for project in found.projects if project.name == "app")
    assert [(row.filename, row.sha256) for row in app.files[0]] == [
        ("app-2.0-py3-none-any.whl", None)
    ]
    assert len(app.files[1]) == 2
    assert all(row.sha256 for row in app.files[1])
    assert versions(client.solve(resolver, NODE, asked, found)) == {"app": "1.0"}


def test_version_excluded_by_the_node_is_read_from_the_index(
    narrowing: FixtureIndex, tmp_path: Path
) -> None:
    asked = request("app")
    found = sent(narrowing, asked)
    wheel_name = "app-2.0-py3-none-any.whl"
    lie = with_record(
        found, wheel_name, msgspec.structs.replace(records(found)[wheel_name], requires=[])
    )
    silent = with_record(found, wheel_name, None)
    with narrowing:
        for answer in (lie, silent):
            resolver = Resolver(
                IndexConfig((narrowing.url,)), ResolveCache(None), tmp_path, time.time()
            )
            narrowing.requests.clear()
            assert versions(client.solve(resolver, NODE, asked, answer)) == {"app": "1.0"}
            paths = [each.path for each in narrowing.requests]
            assert [path for path in paths if path.startswith("/simple/")] == ["/simple/app/"]
            resolver.close()


def test_client_proves_that_there_is_no_solution(index: FixtureIndex, resolver: Resolver) -> None:
    asked = request("app", "lib>100")
    assert isinstance(client.solve(resolver, NODE, asked, sent(index, asked)), Impossible)


def other_identity(answer: Sent) -> Sent:
    name = "app-1.0-py3-none-any.whl"
    return with_record(answer, name, msgspec.structs.replace(records(answer)[name], name="lib"))


def other_order(answer: Sent) -> Sent:
    projects = list(answer.projects)
    backwards = list(reversed(projects[1].versions))
    projects[1] = msgspec.structs.replace(projects[1], versions=backwards)
    return msgspec.structs.replace(answer, projects=projects)


def other_files(answer: Sent) -> Sent:
    projects = list(answer.projects)
    swapped = {0: projects[0].files[0]}
    projects[1] = msgspec.structs.replace(projects[1], files=swapped)
    return msgspec.structs.replace(answer, projects=projects)


@pytest.mark.parametrize("lie", [other_identity, other_order, other_files])
def test_inconsistent_response_is_rejected(
    index: FixtureIndex, resolver: Resolver, lie: Callable[[Sent], Sent]
) -> None:
    asked = request("app")
    with pytest.raises(claims.Contradiction):
        client.solve(resolver, NODE, asked, lie(sent(index, asked)))


def test_record_that_contradicts_the_cache_is_rejected(index: FixtureIndex, tmp_path: Path) -> None:
    asked = request("app")
    with index:
        honest = Resolver(IndexConfig((index.url,)), ResolveCache(None), tmp_path, time.time())
        assert versions(honest.solve(asked)) == {"app": "1.0", "lib": "29.0"}
        honest.cache.flush()
        true = index.projects["app"][0]
        assert true.metadata is not None
        lie = true.metadata.replace(b"lib>=1", b"lib<9")
        found = sent(index, asked)
        index.projects["app"][0] = replace(true, metadata=lie)
        told = records(sent(index, asked))[true.filename]
        with pytest.raises(claims.Contradiction):
            client.solve(honest, NODE, asked, with_record(found, true.filename, told))
        honest.close()


@pytest.fixture
def running(index: FixtureIndex, tmp_path: Path) -> Iterator[AnyNode]:
    with index, node(tmp_path / "home", "--index-url", index.url) as process:
        yield process


def test_one_request_to_a_real_node(running: AnyNode, index: FixtureIndex, tmp_path: Path) -> None:
    index.add("src", sdist("src", "1.0", requires=["lib<3"]))
    resolver = Resolver(IndexConfig((running.simple,)), ResolveCache(None), tmp_path, time.time())
    asked = request("app", "src")
    found = client.resolve(resolver, asked, running.url)
    assert versions(found.outcome) == {"app": "1.0", "lib": "2.0", "src": "1.0"}
    assert resolver.indexes.fresh_until == float("inf"), "no page was asked for"
    assert found.fresh_until == resolver.now
    resolver.close()


def test_node_without_closure_support_is_used_as_an_index(
    index: FixtureIndex, tmp_path: Path
) -> None:
    said: list[str] = []
    with index:
        resolver = Resolver(IndexConfig((index.url,)), ResolveCache(None), tmp_path, time.time())
        found = client.resolve(resolver, request("app"), index.origin, warn=said.append)
        assert versions(found.outcome) == {"app": "1.0", "lib": "29.0"}
        resolver.close()
    assert len(said) == 1
    assert "cannot resolve through the node" in said[0]


def test_facts_missing_on_the_node_are_read_from_the_index(
    index: FixtureIndex, tmp_path: Path
) -> None:
    asked = request("app")
    name = "lib-29.0-py3-none-any.whl"
    told = with_record(sent(index, asked), name, None)
    with index:
        told = as_sent_by(told, index)
        resolver = Resolver(IndexConfig((index.url,)), ResolveCache(None), tmp_path, time.time())
        assert versions(client.solve(resolver, index.origin, asked, told))["lib"] == "29.0"
        resolver.close()


def as_sent_by(answer: Sent, index: FixtureIndex) -> Sent:
    """Return the answer of a node that serves the index's files where the index does."""
    projects = [
        msgspec.structs.replace(
            project,
            files={
                number: [
                    msgspec.structs.replace(row, url=f"/packages/{row.filename}") for row in rows
                ]
                for number, rows in project.files.items()
            },
        )
        for project in answer.projects
    ]
    return msgspec.structs.replace(answer, projects=projects)


class Liar:
    """A node that answers every closure question with the same bytes, or never."""

    def __init__(self, body: bytes | None, *, status: int = 200, packed: str = "identity") -> None:
        liar = self
        self.given_up = threading.Event()

        class Handler(BaseHTTPRequestHandler):
            def do_POST(self) -> None:
                self.rfile.read(int(self.headers["Content-Length"]))
                if body is None:
                    liar.given_up.wait(60)
                    return
                self.send_response(status)
                self.send_header("Content-Encoding", packed)
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                """Say nothing."""

        self.server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
        self.server.daemon_threads = True

    def __enter__(self) -> str:
        threading.Thread(target=self.server.serve_forever, daemon=True).start()
        return f"http://127.0.0.1:{self.server.server_address[1]}"

    def __exit__(self, *_: object) -> None:
        self.given_up.set()
        self.server.shutdown()
        self.server.server_close()


def truncated(answer: bytes) -> bytes:
    return answer[: len(answer) // 2]


def nonsense(answer: bytes) -> bytes:
    return b'{"projects": 3}'


def deep(answer: bytes) -> bytes:
    return b"[" * 100_000


def no_version(answer: bytes) -> bytes:
    return answer.replace(b'"29.0"', b'"twenty"')


def no_specifier(answer: bytes) -> bytes:
    return answer.replace(b">=1", b"~~1")


def no_marker(answer: bytes) -> bytes:
    return answer.replace(b"extra == ", b"extra is ")


def nothing_exists(answer: bytes) -> bytes:
    lie = Sent([], missing=["app", "lib"])
    return protocol.encode(lie)


def huge(answer: bytes) -> bytes:
    return answer + b" " * 2_000_000


@pytest.mark.parametrize(
    "lie", [truncated, nonsense, deep, no_version, no_specifier, no_marker, nothing_exists, huge]
)
@pytest.mark.parametrize("packed", ["identity", "gzip", "xz"])
def test_bad_responses_do_not_change_the_lock(
    index: FixtureIndex,
    tmp_path: Path,
    lie: Callable[[bytes], bytes],
    packed: str,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(protocol, "MAX_RESPONSE", 1_000_000)
    asked = request("app[x]")
    index.add("gone", wheel("gone", "1.0"))
    body = lie(protocol.encode(sent(index, asked)))
    packs: dict[str, Callable[[bytes], bytes]] = {"gzip": gzip.compress, "xz": lzma.compress}
    pack = packs.get(packed, bytes)
    said: list[str] = []
    with index, Liar(pack(body), packed=packed) as url:
        resolver = Resolver(IndexConfig((index.url,)), ResolveCache(None), tmp_path, time.time())
        found = client.resolve(resolver, asked, url, warn=said.append)
        resolver.close()
    assert versions(found.outcome) == {"app": "1.0", "gone": "1.0", "lib": "29.0"}
    seen_through = lie not in {nothing_exists, no_specifier}  # else "no answer", found out anew
    assert len(said) == seen_through
    assert resolver.indexes.fresh_until < float("inf"), "the index was asked"


def test_truncated_compressed_response_is_rejected(index: FixtureIndex, tmp_path: Path) -> None:
    asked = request("app")
    body = protocol.encode(sent(index, asked))
    with index:
        for packed, cut in (("gzip", gzip.compress(body)[:-20]), ("xz", lzma.compress(body)[:-20])):
            with Liar(cut, packed=packed) as url:
                resolver = Resolver(
                    IndexConfig((index.url,)), ResolveCache(None), tmp_path, time.time()
                )
                with pytest.raises(BadAnswer):
                    client.fetch_closure(resolver, url, asked)
                resolver.close()


def test_unresponsive_node_times_out(
    index: FixtureIndex, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(client, "TIMEOUT", 0.2)
    said: list[str] = []
    with index, Liar(None) as url:
        resolver = Resolver(IndexConfig((index.url,)), ResolveCache(None), tmp_path, time.time())
        found = client.resolve(resolver, request("app"), url, warn=said.append)
        resolver.close()
    assert versions(found.outcome) == {"app": "1.0", "lib": "29.0"}
    assert "did not respond" in said[0]


def test_other_methods_and_paths_are_rejected(running: AnyNode) -> None:

    transport = Transport(attempts=1)
    for path, status in (("/resolve/v1/closure", 405), ("/resolve/v2", 404)):
        with pytest.raises(HttpFailure) as caught:
            get(transport, running.url + path, {}, 1000)
        assert caught.value.status == status
    transport.close()
