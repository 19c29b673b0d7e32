"""All commands use the index that pip uses, wherever it is named.

The public index has a stranger's lamp 9.0, and the company's index the right lamp 1.0.
"""

from __future__ import annotations

import contextlib
import json
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.features.peers.processes import filenames
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.public_index import PublicIndex
from tests.lib.wheels import wheel

from dpip import settings
from dpip.home import Home

pytestmark = pytest.mark.process
OURS, THEIRS = wheel("lamp", "1.0"), wheel("lamp", "9.0")


@pytest.fixture
def public(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[PublicIndex]:
    with PublicIndex(folder=tmp_path) as index:
        index.add("lamp", THEIRS)
        own = {"DPIP_PORT": "0", "VIRTUAL_ENV": sys.prefix, "DPIP_CACHE_DIR": str(tmp_path / "c")}
        for name, value in {**index.variables, **own}.items():
            monkeypatch.setenv(name, value)
        monkeypatch.chdir(tmp_path)
        yield index
        dpip("node", "stop")


@pytest.fixture
def company(public: PublicIndex) -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        index.add("lamp", OURS)
        yield index


def served(*command: str, **variables: str) -> list[str]:
    """Start a node with a command, and return its files of lamp."""
    done = dpip(*command, "--json", **variables)
    assert done.returncode == 0, done.stderr
    return filenames(json.loads(done.stdout)["url"], "lamp")


@pytest.mark.promise(name="command-settings")
@pytest.mark.full_except("PIP_INDEX_URL")
@pytest.mark.parametrize("variable", ["PIP_INDEX_URL", "PIP_CONFIG_FILE"])
def test_a_node_that_is_started_by_hand(company: FixtureIndex, variable: str) -> None:
    """It has the index of the user's pip, unless `index_url` is set."""
    Path("company.conf").write_text(f"[install]\nindex-url = {company.url}\n")
    value = company.url if variable == "PIP_INDEX_URL" else "company.conf"
    assert served("node", "start", **{variable: value}) == [OURS.filename]
    assert served("node", "restart") == [OURS.filename]


def resolved(*argv: str, **variables: str) -> str:
    done = dpip("resolve", "--no-cache", "--no-annotate", *argv, **variables)
    return done.stdout.strip() or done.stderr


def test_resolve_does_not_use_the_index_of_another_shell(company: FixtureIndex) -> None:
    url = dpip("node", "start", PIP_INDEX_URL=company.url).stdout.split()[1]
    on_node = {"PIP_INDEX_URL": f"{url}/simple/", "DPIP_PORT": url.rpartition(":")[2]}
    assert resolved("lamp", **on_node) == "lamp==1.0"
    assert resolved("lamp") == "lamp==9.0"
    assert resolved("lamp", PIP_INDEX_URL=company.url) == "lamp==1.0"


def test_resolve_connects_as_pip_does(public: PublicIndex, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delenv("SSL_CERT_FILE")
    monkeypatch.delenv("REQUESTS_CA_BUNDLE")
    assert dpip("run", "--", sys.executable, "-c", "").returncode == 0
    assert resolved("lamp", PIP_TRUSTED_HOST=" ".join(public.hosts)) == "lamp==9.0"


def test_resolve_has_what_an_install_has_stored(company: FixtureIndex) -> None:
    company.switches.credentials = ("me", "secret")
    pip = {"PIP_INDEX_URL": company.url}
    assert dpip("download", "--no-cache-dir", "lamp", **pip).returncode == 0
    lock = resolved("--format", "pylock", "lamp", **pip)
    assert f'url = "{company.origin}/packages/' in lock
    assert "secret" not in lock
    company.stop()
    assert resolved("lamp", **pip) == "lamp==1.0"
    assert resolved("--offline", "lamp", **pip) == "lamp==1.0"


def test_resolve_has_the_names_with_another_source(
    public: PublicIndex, company: FixtureIndex, tmp_path: Path
) -> None:
    public.add("bulb", wheel("bulb", "9.0"))
    with other_sources(company, tmp_path):
        pip = {"PIP_INDEX_URL": company.url}
        found = resolved("lamp", "routed", "followed", **pip).split()
        assert found == ["followed==1.0", "lamp==1.0", "routed==1.0"]
        assert "no index has a project bulb" in resolved("bulb", **pip)


@contextlib.contextmanager
def other_sources(company: FixtureIndex, folder: Path) -> Iterator[None]:
    """Have `routed` and `followed` 1.0 come from sources of their own."""
    with FixtureIndex() as source:
        for name in ("routed", "followed"):
            source.add(name, wheel(name, "1.0"))
            company.add(name, wheel(name, "9.0"))
        other = {"DPIP_HOME": str(folder / "publisher"), "DPIP_INDEX_URL": source.url}
        dpip("mirror", "init", "--allow", "followed", "--publish", "team", **other)
        name = json.loads(dpip("mirror", "sync", "--json", **other).stdout)["published"]["name"]
        with node(folder / "publisher", "--offline") as publisher:
            assert dpip("index", "use", "--only", f"{name}@{publisher.url}").returncode == 0
            assert dpip("rules", "route", "set", "routed", source.url).returncode == 0
            yield


def test_a_mirror_beside_a_node_that_has_started_by_itself(
    public: PublicIndex, company: FixtureIndex
) -> None:
    assert dpip("run", "--", sys.executable, "-c", "").returncode == 0
    assert dpip("mirror", "init", "--allow", "lamp").returncode == 0
    assert dpip("mirror", "sync", PIP_INDEX_URL=company.url).returncode == 0
    assert stored() == [OURS.filename]


def stored() -> list[str]:
    return sorted(path.name for path in Home(settings.find_home()).whole_archives.rglob("*.whl"))


def test_prefetch_asks_no_index_that_pip_would_not(
    public: PublicIndex, company: FixtureIndex, tmp_path: Path
) -> None:
    public.add("bulb", wheel("bulb", "9.0"))
    Path("pip.conf").write_text(f"[global]\nindex-url = {public.url}\n")
    pip = {"PIP_INDEX_URL": company.url, "PIP_CONFIG_FILE": str(tmp_path / "pip.conf")}
    with other_sources(company, tmp_path):
        Path("requirements.txt").write_text("lamp\nrouted\nfollowed\n")
        done = dpip("prefetch", **pip)
        assert done.returncode == 0, done.stdout + done.stderr
        assert dpip("prefetch", "--check", **pip).returncode == 0
        Path("requirements.txt").write_text("bulb\n")
        assert dpip("prefetch", **pip).returncode == 1
    assert [name.split("-")[1] for name in stored()] == ["1.0"] * 3


def test_restart_says_that_the_node_has_another_index(company: FixtureIndex) -> None:
    Path("company.conf").write_text(f"[global]\nindex-url = {company.url}\n")
    assert dpip("node", "start").returncode == 0
    restarted = dpip("node", "restart", PIP_CONFIG_FILE="company.conf")
    assert "pip has another index here" in restarted.stderr


def test_prefetch_finds_the_pages_of_an_index_that_a_tool_has_asked_without_the_credentials(
    company: FixtureIndex, tmp_path: Path
) -> None:
    """The refusal is stored under the URL of the index, and the page as the node's own."""
    Path("netrc").write_text("machine 127.0.0.1 login alice password secret\n")
    Path("pip.conf").write_text(f"[global]\nindex-url = {company.url}\n")
    company.switches.credentials = ("alice", "secret")
    pip = {"PIP_CONFIG_FILE": str(tmp_path / "pip.conf"), "NETRC": str(tmp_path / "netrc")}
    Path("requirements.txt").write_text("lamp\n")
    assert dpip("node", "start", **pip).returncode == 0
    anonymous = [sys.executable, "-m", "pip", "download", "--no-input", "lamp"]
    assert dpip("run", "--", "env", "NETRC=none", *anonymous, **pip).returncode == 1
    done = dpip("prefetch", **pip)
    assert done.returncode == 0, done.stdout + done.stderr
