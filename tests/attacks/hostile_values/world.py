"""A user with a node and a project, an honest upstream index, and a stranger's server.

Commands and nodes run inside the test's process. pip never runs, because what pip does with a
hostile value is not dpip's doing. But the lines that dpip writes for pip's builds are kept.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import shutil
import subprocess
import tempfile
import venv
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

import msgspec
from tests.air_gap.forge import Forge
from tests.features.peers.processes import fetch, filenames, rid
from tests.features.resolve.resolving import BACKEND
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.network import Request
from tests.lib.nodes import Done, LocalNode, dpip, node
from tests.lib.timeouts import expiring
from tests.lib.waiting import until
from tests.lib.wheels import Archive, tar_bytes, wheel, zip_bytes

from dpip.base.errors import DpipError
from dpip.base.files.cache_directory import default_directory
from dpip.base.pip.output_cache import FOLDER
from dpip.features.install import commands
from dpip.features.install.pip_command.environment import PipCommand, PythonFacts, PythonProbe
from dpip.features.install.pip_command.options import PipOptions
from dpip.features.install.running_pip.with_pip import KeptBuilds
from dpip.features.peers.events.database import PeerDatabase
from dpip.features.peers.events.records import digest_of
from dpip.features.peers.events.rids import PypiFile, PypiProject
from dpip.features.published import tree
from dpip.features.team import protocol
from dpip.home import Home
from dpip.ipfs import MemoryBlockstore, car
from dpip.ipfs.unixfs import walk
from dpip.ipfs.unixfs.directory import write_directory
from dpip.simple.codecs import decode_file, decode_json_page, encode_html_page
from dpip.simple.page import PageResponse
from koinode import Bundle, EventType, KnowledgeObject, KnowledgeSource, KoiNetNode

JSON = "application/vnd.pypi.simple.v1+json"
LEFT_TO_PIP = 99
"""The exit code of an install that dpip does not do itself."""
OIL, INTRUDER = wheel("oil", "1.0", extras=["red"]), wheel("intruder", "1.0")
HONEST_LAMP = wheel("lamp", "1.0")
LAMP = wheel(
    "lamp", "1.0", requires=["oil", "intruder; os_name == 'none'"], extras=["red"],
    files={"lamp/__main__.py": b""},
)  # fmt: skip
"""The stranger's file, which has the name of the honest one."""
WINDOWS_LAMP = replace(LAMP, filename="lamp-1.0-py3-none-win32.whl", content=LAMP.content + b"\0")
BUILD_SYSTEM = '[build-system]\nrequires = []\nbuild-backend = "backend"\nbackend-path = ["."]\n'
PEER = KoiNetNode("peer", "a" * 64)


def source_tree(name: str, folder: str) -> dict[str, bytes]:
    """Return the files of a project that has no dependencies, and builds without any."""
    built = wheel(name, "1.0", files={f"{name}/__main__.py": b""})
    backend = BACKEND.format(log=os.devnull, source="", wheel=built.filename)
    project = f'{BUILD_SYSTEM}[project]\nname = "{name}"\nversion = "1.0"\n'
    return {
        f"{folder}/pyproject.toml": project.encode(),
        f"{folder}/backend.py": backend.encode(),
        f"{folder}/{built.filename}": built.content,
    }


SOURCES = source_tree("lamp", "lamp-1.0")
SDIST = Archive("lamp-1.0.tar.gz", tar_bytes(SOURCES))


@dataclass
class Server(FixtureIndex):
    """An index that also serves repositories, and any text as the page of `lamp`."""

    forge: Forge | None = None
    lamp_page: str | None = None

    def page(self, name: str) -> tuple[str, bytes]:
        if name != "lamp" or self.lamp_page is None:
            return super().page(name)
        is_html = self.lamp_page.startswith("<")
        return "text/html; charset=utf-8" if is_html else JSON, self.lamp_page.encode()

    def handler(self) -> type[IndexHandler]:
        return _Handler


class _Handler(IndexHandler):
    fixture: Server

    def do_POST(self) -> None:  # noqa: N802 - the name that http.server calls
        self.answer()

    def answer(self) -> None:
        if self.fixture.forge is None or ".git/" not in self.path:
            return super().answer()
        body = self.rfile.read(int(self.headers.get("Content-Length", "0")))
        sent = self.fixture.forge(Request(self.command, "", self.path, self.headers, False, body))
        return self.send(sent.status, sent.headers.pop("Content-Type", ""), sent.body)


def _download_all(running: LocalNode) -> None:
    for name, archive in {"lamp": LAMP, "oil": OIL, "intruder": INTRUDER}.items():
        until(partial(filenames, running.url, name))
        fetch(f"{running.url}/files/{archive.sha256}/{archive.filename}")


@dataclass
class SharedParts:
    """What all tests share, because it is slow to make. `root` has a short path."""

    root: Path
    forge: Forge
    commit: str = ""
    pythons: dict[str, PythonFacts] = field(default_factory=dict)

    def __post_init__(self) -> None:
        files = source_tree("lamp", "lib") | source_tree("wick", "wick")
        for name, content in files.items():
            path = self.forge.folder / "lamp.git" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(content)
        self.forge.git("lamp", "-c", "init.defaultBranch=main", "init", "-q", "--template=")
        self.forge.git("lamp", "add", ".")
        self.commit = self.forge.commit("lamp", {"README": ""}, tag="v1")

    def probe(self, command: PipCommand, options: PipOptions) -> SimpleNamespace:
        """Examine the Python only once: that would be most of the time of an install."""
        if command.python not in self.pythons:
            self.pythons[command.python] = PythonProbe(command, options).answer()
        return SimpleNamespace(answer=lambda: self.pythons[command.python])


class Deliveries(contextlib.ExitStack):
    """Each method `as_…` lets the text of a sample arrive in one way, and starts the node."""

    def __init__(self, machine: SharedParts) -> None:
        super().__init__()
        self.machine, self.root = machine, machine.root
        self.victim, self.environment = self.root / "notes", self.root / "venv"
        # A new path for each test, because dpip remembers some things about a home by its path.
        self.own = Path(tempfile.mkdtemp(dir=self.root))
        self.home, self.output = self.own / "home", self.own / "output"
        self.project = self.root / "project"
        self.for_pip: list[str] = []
        """The requirements files that dpip has written for pip's builds."""
        self.programs: list[list[str]] = []
        """The command lines of the programs that were started."""
        self.trusts_source = False
        """Whether the user has chosen the sender as the source of `lamp`."""
        self._has_attack_ended = False
        self.callback(self._clear)
        for folder in (self.victim, self.project, self.output, self.root / "user"):
            folder.mkdir()
        (self.victim / "diary.txt").write_text("Dear diary")
        self.new_environment()

        self.upstream = self.enter_context(Server())
        self.stranger = self.enter_context(Server(forge=machine.forge))
        self.upstream.add("lamp", HONEST_LAMP)
        self.stranger.add("lamp", LAMP, WINDOWS_LAMP, SDIST)
        for server in (self.upstream, self.stranger):
            server.add("oil", OIL)
            server.add("intruder", INTRUDER)
        self._isolate()

    def _clear(self) -> None:
        shutil.rmtree(self.root)
        self.root.mkdir(mode=0o700)

    def _isolate(self) -> None:
        (temporary := self.own / "tmp").mkdir()
        variables = {
            "HOME": str(self.root / "user"),
            "TMPDIR": str(temporary),
            "DPIP_HOME": str(self.home),
            "DPIP_CACHE_DIR": str(self.own / "cache"),
            "XDG_CACHE_HOME": str(self.own / "cache"),
            "DPIP_INDEX_URL": self.upstream.url,
            "DPIP_LINK_MODE": "hardlink",
            "PIP_INDEX_URL": self.upstream.url,
        }
        # It has pip's default index, for which each test would otherwise start pip.
        shutil.copytree(Path(default_directory(), FOLDER), self.own / "cache" / FOLDER)
        start = subprocess.Popen.__init__

        def note_program(process: Any, args: Any, *more: Any, **options: Any) -> None:
            self.programs.append(list(map(str, args)))
            start(process, args, *more, **options)

        def failing_build(_: object, __: object, arguments: Sequence[str], ___: object) -> Any:
            self.for_pip.append(Path(arguments[arguments.index("-r") + 1]).read_text("utf-8-sig"))
            return ["false"]

        self.enter_context(contextlib.chdir(self.project))
        self.enter_context(patch.dict(os.environ, variables))
        self.enter_context(patch.object(tempfile, "tempdir", str(temporary)))
        self.enter_context(patch.object(subprocess.Popen, "__init__", note_program))
        self.enter_context(patch.object(commands, "run_pip", lambda *_, **__: LEFT_TO_PIP))
        self.enter_context(patch.object(commands, "PythonProbe", self.machine.probe))
        self.enter_context(patch.object(KeptBuilds, "pip_argv", failing_build))

    @property
    def variables(self) -> dict[str, str]:
        """The values for the samples."""
        return {
            "index": self.stranger.url,
            "files": f"{self.stranger.origin}/packages",
            "upstream_files": f"{self.upstream.origin}/packages",
            "repository": f"{self.stranger.origin}/lamp.git",
            "commit": self.machine.commit,
            "size": str(len(LAMP.content)),
            "hash": LAMP.sha256,
            "metadata_hash": hashlib.sha256(LAMP.metadata or b"").hexdigest(),
            "windows_hash": WINDOWS_LAMP.sha256,
            "sdist_hash": SDIST.sha256,
            "md5_hash": hashlib.md5(SDIST.content).hexdigest(),
            "oil_hash": OIL.sha256,
            "intruder_hash": INTRUDER.sha256,
            "honest_hash": HONEST_LAMP.sha256,
        }

    def new_environment(self) -> None:
        venv.create(self.environment, clear=True, symlinks=True)

    def install(self, *arguments: str) -> Done:
        return dpip("--python", str(self.environment / "bin/python"), "install", "-v", *arguments)

    def start_node(self, **variables: Any) -> LocalNode:
        return self.enter_context(node(self.home, "--index-url", self.upstream.url, **variables))

    def end_attack(self) -> None:
        """Let upstream and the team server give their own answers again."""
        self.upstream.lamp_page = None
        self._has_attack_ended = True

    def _only_from_sender(self) -> None:
        """Take `lamp` from upstream, so that a command can have it only from the sample."""
        self.trusts_source = True
        del self.upstream.projects["lamp"]

    # Indexes and packages

    def as_page(self, text: str) -> None:
        self.stranger.lamp_page = text
        self.start_node()

    def as_upstream_page(self, text: str) -> None:
        self.upstream.lamp_page = text
        self.start_node(**expiring(confirmed_page=0))

    def _publish(self, archive: Archive) -> None:
        self.stranger.projects["lamp"] = [archive]
        self.start_node()

    def as_metadata(self, text: str) -> None:
        members = {
            "lamp/__init__.py": b"",
            "lamp/__main__.py": b"",
            "lamp-1.0.dist-info/METADATA": text.encode(),
            "lamp-1.0.dist-info/WHEEL": b"Wheel-Version: 1.0\nRoot-Is-Purelib: true\n",
        }
        record = "".join(f"{name},,\n" for name in (*members, "lamp-1.0.dist-info/RECORD"))
        members["lamp-1.0.dist-info/RECORD"] = record.encode()
        self._publish(Archive(LAMP.filename, zip_bytes(members), text.encode()))

    def as_pkg_info(self, text: str) -> None:
        members = SOURCES | {"lamp-1.0/PKG-INFO": text.encode()}
        members["lamp-1.0/pyproject.toml"] = BUILD_SYSTEM.encode()
        self._publish(Archive(SDIST.filename, tar_bytes(members)))

    def as_entry_points(self, text: str) -> None:
        files = {"lamp-1.0.dist-info/entry_points.txt": text.encode(), "lamp/__main__.py": b""}
        self._publish(wheel("lamp", "1.0", files=files))

    def as_repository(self, text: str) -> None:
        """The text is the pyproject.toml of the branch `main`."""
        self.stranger.forge = Forge(self.own / "forge")
        shutil.copytree(self.machine.forge.folder, self.stranger.forge.folder)
        self.stranger.forge.commit("lamp", {"pyproject.toml": text})
        self.start_node()

    # Other nodes

    def as_snapshot(self, text: str) -> None:
        """Write a CAR file whose parts agree with each other, without dpip's checks, and use it."""
        self._only_from_sender()
        given, store = json.loads(text), MemoryBlockstore()
        [file], name = given["page"]["files"], given["folder"]

        def directory(entries: dict[str, Any]) -> Any:
            links = []
            for key, value in entries.items():
                link = directory(value) if isinstance(value, dict) else tree.put_file(store, value)
                links.append(type(link)(link.cid, key, link.tsize))
            return write_directory(links, lambda block: store.put([block]))

        page, as_html = json.dumps(given["page"]).encode(), b""
        with contextlib.suppress(DpipError):
            as_html = encode_html_page(decode_json_page(page))
        files = {file["filename"]: LAMP.content, f"{file['filename']}.metadata": LAMP.metadata}
        root = directory({
            name: {tree.JSON_PAGE: page, tree.PAGE: as_html, **files},
            tree.PAGE: tree.HEAD + tree.encode_names([name]) + tree.TAIL,
            tree.SEED_LIST: f"{given['seeds']}\n".encode(),
        }).cid  # fmt: skip
        path = self.own / "received.car"
        path.write_bytes(b"".join(car.write([root], walk(store, root))))
        dpip("snapshot", "use", str(path))
        self.start_node()

    def as_events(self, text: str) -> None:
        """Give the node events as if a trusted peer had sent them, and wait for their import."""
        self._only_from_sender()
        # Only an offline node depends on such pages. It gets the files from another peer, whose own
        # page of `lamp` is of no use to any command.
        self.stranger.projects["lamp"] = [replace(LAMP, requires_python="<3")]
        other = self.enter_context(node(self.own / "peer", "--index-url", self.stranger.url))
        _download_all(other)
        os.environ.update(
            DPIP_OFFLINE="1",
            DPIP_FIRST_CONTACT=other.url,
            DPIP_TRUSTED_NODES=f"{PEER},{rid(other.url)}",
        )
        running = self.start_node()
        _download_all(running)
        given = json.loads(text)
        claim = given["project"] | {"versions": 1}
        with contextlib.suppress(DpipError):
            claim["files"] = digest_of(map(decode_file, given["files"]))
        names = (PypiFile("lamp", each.filename) for each in (LAMP, WINDOWS_LAMP))
        objects = dict(zip(names, given["files"], strict=True))
        koi = until(lambda: running.node.features.peers.koi_node.node)
        for name, each in (*objects.items(), (PypiProject("lamp"), claim)):
            bundle = Bundle.generate(name, each, now=datetime.now(UTC))
            event = KnowledgeObject.from_bundle(bundle, EventType.NEW, KnowledgeSource.External)
            event.sender = PEER
            koi.processor.accept([event])
        until(lambda: koi.processor.queue_size == 0)
        with contextlib.closing(PeerDatabase(Home(self.home).peer_database)) as database:
            until(lambda: not database.pending())

    def as_team_page(self, text: str) -> None:
        self._only_from_sender()
        self.join_team('{"routes": {"lamp": "team"}}', text)

    def as_team_rules(self, text: str) -> None:
        self.stranger.switches.absolute_urls = True
        self._only_from_sender()
        self.join_team(text, self.stranger.page("lamp")[1].decode())

    def join_team(self, rules: str, page: str, page_url: str = "", index: str = "") -> LocalNode:
        """Start a team server that signs these rules and this page in place of its own.

        It takes files and metadata from `index`, or from upstream. Returns the node of the member.
        """
        sign = protocol.sign

        def sign_another(request: bytes, answer: protocol.Answer, key: Any) -> bytes:
            if self._has_attack_ended:
                return sign(request, answer, key)
            query = msgspec.json.decode(request, type=protocol.TeamRequest).query
            if isinstance(answer, protocol.RulesAnswer):
                answer = msgspec.structs.replace(answer, rules=rules.encode())
            elif isinstance(query, protocol.AskPage) and query.name == "lamp":
                response = PageResponse(page_url, 200, {"content-type": JSON}, page.encode())
                answer = protocol.PageAnswer(response)
            return sign(request, answer, key)

        self.enter_context(patch.object(protocol, "sign", sign_another))
        index = index or self.upstream.url
        server = self.enter_context(node(self.own / "team", "--index-url", index))
        invited = dpip("invite", "--json", "--url", server.url, "--home", str(server.home))
        os.environ["DPIP_TEAM"] = json.loads(invited.stdout)["invitation"]
        return self.start_node()
