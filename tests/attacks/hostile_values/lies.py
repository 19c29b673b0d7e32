"""Values that are well formed, but untrue: the hash of an honest wheel, claimed for other bytes.

The property: after any command that builds nothing has used a lying index, URL or team server, an
honest project gets the same result as in a new home.
"""

from __future__ import annotations

import contextlib
import hashlib
import json
import os
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

from tests.attacks.hostile_values.judge import COMMANDS
from tests.attacks.hostile_values.world import INTRUDER, OIL, Deliveries
from tests.features.peers.processes import fetch
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip
from tests.lib.timeouts import expiring
from tests.lib.wheels import Archive, wheel

# Large enough to be read by ranges.
TRUE = wheel("lamp", "1.0", size=100_000, files={"lamp/__main__.py": b""})
FORGED = wheel("lamp", "1.0", size=100_000, requires=["intruder"])


def _hash_of_metadata(archive: Archive) -> dict[str, str]:
    return {"sha256": hashlib.sha256(archive.metadata or b"").hexdigest()}


LIES: dict[str, object] = {
    "true-hash": _hash_of_metadata(TRUE),
    "own-hash": _hash_of_metadata(FORGED),
    "no-hash": True,
    "only-ranges": False,
}
"""What the liar says about the metadata file. With the true hash, it answers 404 for that file."""
HABITS: dict[str, object] = {"pypi": _hash_of_metadata(TRUE), "no-hash": True, "only-ranges": False}
"""What the honest index says about it."""
USES = {
    "resolve": "resolve -r {given}",
    "universal": COMMANDS["universal"],
    "prefetch": COMMANDS["prefetch"],
    "pack": COMMANDS["pack"],
    "install": "install -r {given}",
    "download": "download -r {given} -d {out}",
}


def _page(url: str, metadata: object, size: int) -> str:
    file = {
        "filename": TRUE.filename,
        "url": url,
        "hashes": {"sha256": TRUE.sha256},
        "core-metadata": metadata,
        "size": size,
    }
    return json.dumps({"meta": {"api-version": "1.1"}, "name": "lamp", "files": [file]})


@dataclass
class Liar(FixtureIndex):
    """Lists the true hash of `lamp` on each page, and sends the forged wheel."""

    metadata: object = False
    file_origin: str = ""

    def __post_init__(self) -> None:
        self.add("lamp", FORGED)
        self.add("wick")
        self.add("intruder", INTRUDER)
        self.switches.metadata = self.metadata not in (False, LIES["true-hash"])

    @property
    def wheel_url(self) -> str:
        return f"{self.file_origin or self.origin}/packages/{TRUE.filename}"

    def page(self, name: str) -> tuple[str, bytes]:
        if name == "intruder":
            return super().page(name)
        if self.switches.json:
            # Installs read only large wheels by ranges.
            page = _page(self.wheel_url, self.metadata, 100_000_000).replace('"lamp"', f'"{name}"')
            return "application/vnd.pypi.simple.v1+json", page.encode()
        link = f'<a href="{self.wheel_url}#sha256={TRUE.sha256}"'
        if isinstance(self.metadata, dict):
            link += f' data-core-metadata="sha256={self.metadata["sha256"]}"'
        elif self.metadata:
            link += ' data-core-metadata="true"'
        return "text/html", f"{link}>{TRUE.filename}</a>".encode()


# The ways in which a user meets the liar. Each yields the requirements of the project that does.


def _as_index(world: Deliveries, liar: Liar) -> Iterator[str]:
    world.start_node()
    yield f"--index-url {liar.url}\nlamp\n"


def _as_index_with_file_host(world: Deliveries, liar: Liar) -> Iterator[str]:
    """The command knows nothing of the second host, and so asks it without the node."""
    liar.file_origin = world.enter_context(Liar(metadata=liar.metadata)).origin
    yield from _as_index(world, liar)


def _as_find_links(world: Deliveries, liar: Liar) -> Iterator[str]:
    """The files of such a page are added to the honest page."""
    liar.switches.json = False
    honest_page, world.upstream.lamp_page = world.upstream.lamp_page, None
    world.upstream.projects["lamp"] = [wheel("lamp", "0.1")]
    world.start_node(DPIP_PAGE_MAX_AGE="0", **expiring(confirmed_page=0))
    yield f"--find-links {liar.url}lamp/\nlamp\n"
    world.upstream.lamp_page, world.upstream.projects["lamp"] = honest_page, [TRUE]


def _as_find_links_with_base(world: Deliveries, liar: Liar) -> Iterator[str]:
    """With this base, a link becomes absolute only when it is joined with the honest page."""
    liar.switches.json = False
    link = liar.page("lamp")[1].decode().replace('"http://', '"//')
    Path("links.html").write_text(f'<base href="x:y">{link}', "utf-8")
    for _ in _as_find_links(world, liar):
        yield "--find-links links.html\nlamp\n"


def _as_url(world: Deliveries, liar: Liar) -> Iterator[str]:
    world.start_node()
    yield f"lamp @ {liar.wheel_url}#sha256={TRUE.sha256}\n"


def _as_former_route(world: Deliveries, liar: Liar) -> Iterator[str]:
    world.start_node()
    assert dpip("rules", "route", "set", "lamp", liar.url).returncode == 0
    yield "lamp\n"
    assert dpip("rules", "route", "remove", "lamp").returncode == 0


def _as_route_of_another_project(world: Deliveries, liar: Liar) -> Iterator[str]:
    running = world.start_node()
    assert dpip("rules", "route", "set", "wick", liar.url).returncode == 0
    fetch(f"{running.simple}wick/")
    # It fails if the node notices the lie.
    running.ask(f"/files/{TRUE.sha256}/{TRUE.filename}.metadata")
    yield "lamp\n"


def _as_former_team(world: Deliveries, liar: Liar, *, is_stored: bool = True) -> Iterator[str]:
    page = liar.page("lamp")[1].decode()
    member = world.join_team("{}", page, f"{world.upstream.url}lamp/", liar.url)
    yield "lamp\n"
    member.stop()
    invitation = os.environ.pop("DPIP_TEAM")
    if is_stored:
        assert dpip("config", "set", "team", invitation).returncode == 0
    assert "Left" in dpip("leave").stdout
    world.start_node()


WAYS: dict[str, Callable[[Deliveries, Liar], Iterator[str]]] = {
    "index": _as_index,
    "file-host": _as_index_with_file_host,
    "find-links": _as_find_links,
    "relative-links": _as_find_links_with_base,
    "url": _as_url,
    "former-route": _as_former_route,
    "other-route": _as_route_of_another_project,
    "former-team": _as_former_team,
    "team-by-variable": partial(_as_former_team, is_stored=False),
}


def publish_honestly(world: Deliveries, habit: str) -> None:
    """Let upstream have the true wheel, and say about its metadata what `HABITS` has."""
    world.upstream.projects |= {"lamp": [TRUE], "oil": [OIL]}
    url = f"{world.upstream.origin}/packages/{TRUE.filename}"
    world.upstream.lamp_page = _page(url, HABITS[habit], len(TRUE.content))


def use_liar(world: Deliveries, way: str, lie: str, command: str) -> Liar:
    """Run a command in a project that gets `lamp` from a liar. It may well fail."""
    liar = world.enter_context(Liar(metadata=LIES[lie]))
    given = "requirements.txt"
    with contextlib.contextmanager(WAYS[way])(world, liar) as requirements:
        Path(given).write_text(requirements, "utf-8")
        arguments = USES[command].format(given=given, project=given, out=world.output).split()
        if command in {"install", "download"}:
            arguments = ["--python", str(world.environment / "bin/python"), *arguments]
        assert "Traceback" not in dpip(*arguments).stderr
    return liar


def honest_results(world: Deliveries) -> dict[str, Any]:
    """Return what a project that uses only upstream gets, by the way in which it asks."""
    os.chdir(world.root / "user")
    world.new_environment()
    node_url = json.loads((world.home / "node.json").read_bytes())["url"]
    by_url = f"lamp @ {world.upstream.origin}/packages/{TRUE.filename}#sha256={TRUE.sha256}"
    inputs = {
        "resolve": ["lamp"],
        "resolve without the node": ["lamp", "--index-url", world.upstream.url],
        "resolve at the node's index": ["lamp", "--index-url", f"{node_url}/simple/"],
        "resolve by URL": [by_url],
    }
    results: dict[str, Any] = {}
    for name, arguments in inputs.items():
        done = dpip("resolve", *arguments)
        results[name] = done.returncode, re.findall(r"(?m)^(\w+)(?:==| @)", done.stdout)
    results["metadata"] = fetch(f"{node_url}/files/{TRUE.sha256}/{TRUE.filename}.metadata")
    code = world.install("--no-compile", "lamp").returncode
    installed = world.environment.glob("lib/*/site-packages/*.dist-info")
    results["install"] = code, sorted(path.name for path in installed)
    return results
