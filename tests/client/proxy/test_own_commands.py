"""`dpip resolve`, `pack` and `prefetch` reach indexes through the node as they would without it.

The indexes are behind a proxy, and have a certificate, of which only the command knows.
"""

from __future__ import annotations

import json
import os
import sys
import tomllib
import zipfile
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

import pytest
from tests.lib.fixture_index import FixtureIndex, IndexHandler, Switches
from tests.lib.network import COMPANY, STORE, Certificates, Network
from tests.lib.network_index import Gate, Index
from tests.lib.nodes import AnyNode, dpip, node
from tests.lib.uploading import token, upload
from tests.lib.wheels import Archive, Wheel, wheel

pytestmark = pytest.mark.process
GOOD, BLOCKED = Wheel("lamp", "1.0", "company"), Wheel("lamp", "2.0", "company")
OLD = Wheel("lamp", "0.9", "company")
WHEELS = [OLD, GOOD, BLOCKED, Wheel("bulb", "1.0", "company"), Wheel("acme", "99", "stranger")]
INDEX = f"https://{COMPANY}/simple/"


@dataclass
class NodeWithRules:
    network: Network
    node: AnyNode

    @property
    def options(self) -> tuple[str, ...]:
        return "--proxy", self.network.address, "--cert", str(self.network.certificates.bundle)

    def asked(self, part: str) -> list[str]:
        return [request.path for request, _ in self.network.requests if part in request.path]


@pytest.fixture(autouse=True)
def folder(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    monkeypatch.setenv("DPIP_CACHE_DIR", str(tmp_path / "cache"))


@pytest.fixture
def world(tmp_path: Path) -> Iterator[NodeWithRules]:
    """A home with a block and a private package, whose upstream is the company's index."""
    with (
        Network(Certificates(tmp_path)).running() as network,
        node(Path(os.environ["DPIP_HOME"]), "--index-url", INDEX) as running,
    ):
        network.hosts[COMPANY] = Index(WHEELS)
        network.hosts[STORE] = Gate(Index(WHEELS), credentials="me:secret")
        assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
        assert dpip("rules", "route", "set", "acme", "private").returncode == 0
        assert upload(running, token(running), wheel("acme", "1.0"))[0] == 200
        yield NodeWithRules(network, running)


@pytest.mark.parametrize("host", [COMPANY, STORE])
def test_resolve_uses_its_proxy_and_certificate_under_the_rules(
    world: NodeWithRules, host: str
) -> None:
    named = ("-i", f"https://me:secret@{STORE}/simple/") if host == STORE else ()
    done = dpip("resolve", "lamp", "acme", *named, *world.options)
    assert "acme==1.0" in done.stdout, done.stderr
    done = dpip("resolve", "lamp", "--format", "pylock", *named, *world.options)
    assert done.returncode == 0, done.stderr
    _, lamp = tomllib.loads(done.stdout)["packages"]
    assert (lamp["version"], lamp["index"]) == ("1.0", f"https://{host}/simple/")
    assert lamp["wheels"][0]["url"] == f"https://{host}/packages/{GOOD.filename}"
    assert "secret" not in done.stdout + done.stderr
    assert world.asked("acme") == []


def test_resolve_says_what_a_rule_has_hidden(world: NodeWithRules) -> None:
    for _ in ("with an empty cache", "with its own copy of the page"):
        done = dpip("resolve", "lamp", *world.options)
        assert "lamp==1.0" in done.stdout
        assert "warning: hidden from the resolver: lamp 2.0 (blocked)" in done.stderr


def test_resolve_says_that_it_has_used_stored_pages(world: NodeWithRules) -> None:
    assert "not reached" not in dpip("resolve", "bulb", *world.options).stderr
    done = dpip("resolve", "bulb", "--upgrade", "--proxy", "127.0.0.1:9")
    assert done.stdout == "bulb==1.0\n"
    assert f"warning: {COMPANY} not reached, so dpip used what it had stored" in done.stderr
    assert "not reached" not in dpip("resolve", "bulb", "--offline", *world.options).stderr


def test_resolve_says_that_a_certificate_is_not_trusted(world: NodeWithRules) -> None:
    argv = ("resolve", "lamp", "--proxy", world.network.address)
    done = dpip(*argv)
    assert (done.returncode != 0, world.asked("lamp")) == (True, [])
    assert "certificate" in done.stderr.lower()
    assert "lamp==1.0" in dpip(*argv, "--trusted-host", COMPANY).stdout


def test_a_failed_command_says_that_its_trusted_host_was_ignored(world: NodeWithRules) -> None:
    pip = f"{sys.executable} -m pip download --no-cache-dir --retries 0 --trusted-host {COMPANY}"
    variables = {"PIP_PROXY": world.network.address, "PIP_INDEX_URL": INDEX, "NAME": "lamp"}
    done = dpip("run", "sh", "-c", f"{pip} $NAME", **variables)
    assert done.returncode != 0
    assert "certificate" in done.stderr
    assert "set PIP_TRUSTED_HOST" in done.stderr
    done = dpip("run", "sh", "-c", f"{pip} $NAME", **variables, PIP_TRUSTED_HOST=COMPANY)
    assert done.returncode == 0, done.stderr
    done = dpip("run", "sh", "-c", f"{pip} lamp==2.0; exit", **variables)
    assert "steals" in done.stderr
    assert "PIP_TRUSTED_HOST" not in done.stderr


def test_pack_uses_its_proxy_and_certificate_under_the_rules(world: NodeWithRules) -> None:
    done = dpip("pack", "lamp", "acme", "-m", "code", "--include", "-o", "a.pyz", *world.options)
    assert done.returncode == 0, done.stderr
    with zipfile.ZipFile("a.pyz") as packed:
        lock = packed.read("lock.json").decode()
    assert ("lamp-1.0" in lock, "acme-1.0" in lock, "lamp-2.0" in lock) == (True, True, False)
    assert world.asked("acme") == []


@pytest.mark.parametrize("line", ["", f"--extra-index-url https://me:secret@{STORE}/simple/"])
def test_prefetch_uses_the_proxy_and_certificate_of_pip_under_the_rules(
    world: NodeWithRules, line: str
) -> None:
    Path("requirements.txt").write_text(f"{line}\nlamp\nacme\n")
    _, proxy, _, certificate = world.options
    done = dpip("prefetch", "--json", PIP_PROXY=proxy, PIP_CERT=certificate, PIP_INDEX_URL=INDEX)
    assert done.returncode == 0, done.stdout + done.stderr
    assert world.asked(GOOD.filename)
    assert world.asked(BLOCKED.filename) == world.asked("acme") == []

    world.network.requests.clear()
    argv = ("resolve", "-r", "requirements.txt", "--offline", "--no-cache", "-d", "out")
    done = dpip(*argv, *world.options)
    assert done.returncode == 0, done.stderr
    assert Path("out", GOOD.filename).read_bytes() == GOOD.content
    assert world.network.requests == []


def test_offline_no_host_is_asked_for_what_is_not_stored(world: NodeWithRules) -> None:
    assert dpip("resolve", "lamp", *world.options).returncode == 0
    world.network.requests.clear()
    for url in (f"https://{COMPANY}/packages/{OLD.filename}", f"https://{STORE}/archive/main.zip"):
        done = dpip("resolve", "--offline", "--no-cache", f"lamp @ {url}", *world.options)
        assert done.returncode != 0
        assert "is not in the cache, and dpip is offline" in done.stderr
    assert world.network.requests == []


def test_the_resolvers_cache_defeats_no_block_and_keeps_none() -> None:
    def resolved(*argv: str, **environ: str) -> str:
        return dpip("resolve", "lamp", "-i", index.url, *argv, **environ).stdout.strip()

    with FixtureIndex(Switches(max_age=600)) as index:
        index.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0"))
        assert resolved() == "lamp==2.0"
        with node(Path(os.environ["DPIP_HOME"]), "--index-url", "http://127.0.0.1:9/simple/"):
            assert resolved("--offline") == "lamp==2.0", "without rules, its own cache counts"
            assert dpip("block", "lamp==2.0", "--why", "steals").returncode == 0
            assert resolved("--offline") == ""
            assert resolved() == "lamp==1.0"
        assert resolved("--offline", DPIP_HOME=str(Path("other-home").absolute())) == "lamp==2.0"


class ForwardingIndex(FixtureIndex):
    """Has its files on another host, and redirects for the names that it lacks."""

    files: FixtureIndex
    fallback: FixtureIndex

    def _file_url(self, archive: Archive) -> str:
        return f"{self.files.origin}/packages/{archive.filename}"

    def handler(self) -> type[IndexHandler]:
        index = self

        class Handler(IndexHandler):
            def _page(self, name: str) -> None:
                if name in index.projects:
                    return super()._page(name)
                return self.send(
                    303, "text/plain", b"", {"Location": f"{index.fallback.url}{name}/"}
                )

        return Handler


def test_prefetch_stores_files_on_another_host_and_behind_a_redirect() -> None:
    with FixtureIndex() as upstream, FixtureIndex() as files, ForwardingIndex() as named:
        lamp = wheel("lamp", "1.0", requires=["bulb"])
        named.files, named.fallback = files, upstream
        named.add("lamp", lamp)
        files.add("lamp", lamp)
        upstream.add("bulb", wheel("bulb", "1.0"))
        Path("requirements.txt").write_text(f"--index-url {named.url}\nlamp\n")
        with node(Path(os.environ["DPIP_HOME"]), "--index-url", upstream.url):
            done = dpip("prefetch", "--json")
    assert done.returncode == 0, done.stdout + done.stderr
    assert json.loads(done.stdout)["files"] == ["bulb-1.0-py3-none-any.whl", lamp.filename]
