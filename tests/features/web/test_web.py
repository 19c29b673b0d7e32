"""What the web page shows, and to which visitors."""

from __future__ import annotations

import base64
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from unittest import mock

import pytest
from packaging.metadata import parse_email
from tests.attacks.test_private_bytes import Claim
from tests.attacks.test_web_pages import ask
from tests.node.nodes import LocalNode, dpip, node
from tests.node.seeded import download, release
from tests.node.uploading import token, upload
from tests.simple.fixture_index import FixtureIndex
from tests.timeouts import expiring

from dpip.features.web.commands import addresses
from dpip.settings import Settings
from dpip.simple.archive_metadata import parse_metadata

PUBLIC = release(
    "pyyaml",
    "6.0",
    "Summary: Parser <script>alert(1)</script>\nProject-URL: Home, javascript:alert(1)\n"
    "Requires-Dist: idna>=3\n\nIt is **fast**. <script>alert(2)</script>\n",
)
PRIVATE = release("acme-tool", "1.0", "Summary: A secret parser\nRequires-Dist: PyYAML\n")
HOSTILE = {
    "nested": "Content-Type: message/rfc822\n\n" * 1500,
    "surrogate": r'Requires-Dist: a; os_name == "\ud800"',
    "quotes": r'Requires-Dist: a; os_name == "\x22\x27"',
    "digits": "Requires-Dist: a<2,>=" + "9" * 5000,
}


@pytest.fixture(scope="module")
def index() -> Iterator[FixtureIndex]:
    with FixtureIndex() as index:
        yanked = replace(release("pyyaml", "5.0"), yanked="eats files")
        index.add("pyyaml", yanked, release("pyyaml", "7.0"), PUBLIC)
        bundle = {"attestations": [], "publisher": {"kind": "GitHub", "repository": "yaml/py"}}
        index.provenance[PUBLIC.filename] = json.dumps({"attestation_bundles": [bundle]}).encode()
        yield index


@pytest.fixture(scope="module")
def running(index: FixtureIndex, tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalNode]:
    with node(tmp_path_factory.mktemp("home"), "--index-url", index.url) as running:
        download(running, index, "pyyaml")
        assert upload(running, token(running), PRIVATE)[0] == 200
        running.wait_until_idle()
        assert found(running, "") == ["acme-tool", "pyyaml"]
        yield running


def text(running: LocalNode, path: str, **headers: str) -> str:
    return ask(running.url, path, method="GET", body=None, **headers).body.decode()


def found(running: LocalNode, query: str) -> list[str]:
    page = text(running, f"/search?q={query}")
    assert "<h1>Packages" in page
    return re.findall(r'href="/project/([^/]+)/"', page)


@pytest.mark.process
class TestRunningNode:
    def test_a_project_page(self, running: LocalNode) -> None:
        assert "GitHub yaml/py" in text(running, "/project/PyYAML")
        page = text(running, "/project/pyyaml/")
        for part in ("pyyaml==6.0", "**fast**", "From upstream", "idna", "7.0"):
            assert part in page
        assert f'href="/files/{PUBLIC.sha256}/{PUBLIC.filename}"' in page
        assert "<script>alert" not in page
        assert "javascript:" not in page
        assert "Yanked: eats files" in text(running, "/project/pyyaml/5.0/")

    def test_a_private_project_is_installed_with_a_token(self, running: LocalNode) -> None:
        assert "-i http://__token__:TOKEN@127.0.0.1:" in text(running, "/project/acme-tool/")
        assert "TOKEN" not in text(running, "/project/pyyaml/")

    def test_search(self, running: LocalNode) -> None:
        assert found(running, "PyYA") == found(running, "&from=p")[:1] == ["pyyaml"]
        assert found(running, "acme_t") == ["acme-tool"]
        for query in ("%22", "a+OR+NEAR(", "*", "%25", "%00%ff", "py&from=z"):
            assert found(running, query) == []

    def test_a_long_list_has_pages(
        self, running: LocalNode, monkeypatch: pytest.MonkeyPatch
    ) -> None:
        monkeypatch.setattr("dpip.features.web.views.PAGE_SIZE", 1)
        assert found(running, "") == ["acme-tool"]
        [link] = re.findall(r'href="/search\?q=([^"]*)">Next page', text(running, "/search"))
        following = found(running, link.replace("&amp;", "&"))
        assert len(following) == 1
        assert following != ["acme-tool"]

    def test_a_requirement_links_to_its_project_if_that_is_here(self, running: LocalNode) -> None:
        assert 'href="/project/pyyaml/"' in text(running, "/project/acme-tool/")
        assert 'href="/project/idna/"' not in text(running, "/project/pyyaml/")

    def test_a_visit_does_not_ask_upstream(self, running: LocalNode, index: FixtureIndex) -> None:
        assert ask(running.url, "/project/unseen/").status == 404
        assert ask(running.url, "/project/pyyaml/7.0/").status == 200
        running.wait_until_idle()
        assert index.count("/simple/unseen") == index.count("/packages/pyyaml-7") == 0

    @pytest.mark.parametrize("headers", [{"Via": "proxy"}, {"Sec_Fetch_Site": "cross-site"}])
    def test_strangers_see_only_public_packages(
        self, running: LocalNode, headers: dict[str, str]
    ) -> None:
        for path in ("/search", "/search?q=ac", "/search?from=a"):
            assert "acme" in text(running, path)
            assert "acme" not in text(running, path, **headers)
        assert "pyyaml" in text(running, "/search", **headers)
        hidden, unknown = (
            text(running, f"/project/acme-{end}/", **headers) for end in ("tool", "x")
        )
        assert hidden == unknown.replace("acme-x", "acme-tool")
        for path in ("/network", "/mirror"):
            assert "<h1>Sign in" in text(running, path, **headers)

    def test_a_listed_hash_reveals_no_private_readme(
        self, running: LocalNode, index: FixtureIndex
    ) -> None:
        index.add("evil", Claim("evil-1.0-py3-none-any.whl", b"", claimed=PRIVATE.sha256))
        assert ask(running.url, "/simple/evil/").status == 200
        running.wait_until_idle()
        assert found(running, "evil")
        page = text(running, "/project/evil/", Via="proxy")
        assert PRIVATE.sha256 in page
        assert "secret" not in page
        assert ">stored<" not in page

    def test_no_install_command_without_a_version(
        self, running: LocalNode, index: FixtureIndex
    ) -> None:
        index.add("old", replace(release("old", "1.0"), filename="old-1.0.egg"))
        download(running, index, "old")
        running.wait_until_idle()
        assert "old-1.0.egg" in text(running, "/project/old/")
        assert "pip install" not in text(running, "/project/old/")

    def test_every_page_opens(self, running: LocalNode) -> None:
        for path in ("/", "/search", "/network", "/members", "/mirror"):
            assert ask(running.url, path).status == 200

    def test_a_token_signs_in(self, running: LocalNode) -> None:
        assert "Basic" in ask(running.url, "/sign-in", Via="proxy").headers["www-authenticate"]
        basic = "Basic " + base64.b64encode(f"__token__:{token(running)}".encode()).decode()
        assert ask(running.url, "/sign-in", Via="proxy", Authorization=basic).status == 303
        assert "acme-tool" in text(running, "/search", Via="proxy", Authorization=basic)


@pytest.mark.process
def test_hostile_metadata_breaks_neither_page_nor_search(tmp_path: Path) -> None:
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url) as running:
        for name, attack in HOSTILE.items():
            index.add(name, release(name, "1.0", f"Summary: Harmless\n{attack}"))
            download(running, index, name)
        running.wait_until_idle()
        assert found(running, "") == sorted(HOSTILE)
        for name in HOSTILE:
            page = text(running, f"/project/{name}/")
            assert len(page) < 2**20, name
            assert "Harmless" in page, name


@pytest.mark.process
def test_blocks_and_alarms_are_shown(tmp_path: Path) -> None:
    with (
        FixtureIndex() as index,
        node(
            tmp_path, "--index-url", index.url, DPIP_PAGE_MAX_AGE="0", **expiring(quiet_guard=0)
        ) as running,
    ):
        index.add("worm", *(release("worm", version) for version in ("1.0", "2.0", "3.0")))
        download(running, index, "worm")
        blocked = dpip("block", "worm==2.0", "--why", "steals keys", DPIP_HOME=str(tmp_path))
        assert blocked.returncode == 0, blocked.stderr
        assert "steals keys" in text(running, "/project/worm/2.0/", Via="proxy")
        assert "pip install" not in text(running, "/project/worm/2.0/")
        assert "pip install" in text(running, "/project/worm/1.0/")
        assert ">blocked<" in text(running, "/project/worm/1.0/")
        index.projects["worm"].pop()
        assert text(running, "/simple/worm/")
        running.run_tasks("guard: alarms")
        assert "vanished" in text(running, "/")
        assert "vanished" in text(running, "/project/worm/")
        assert "vanished" not in text(running, "/", Via="proxy")


@pytest.mark.process
def test_savings_count_downloads(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("demo", release("demo", "1.0", size=10**6))
        with node(tmp_path, "--index-url", index.url) as running:
            download(running, index, "demo")
            download(running, index, "demo")
            running.wait_until_idle()
            assert ">50 %<" in text(running, "/")
    with node(tmp_path, "--offline") as running:
        for part in ("1 MB saved this month", "no peer had it"):
            assert part in text(running, "/")


@pytest.mark.process
def test_a_node_starts_without_the_libraries_of_the_web_page() -> None:
    code = "import sys, dpip.compose; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert "dpip.features.web.service" in loaded
    assert "jinja2" not in loaded


def test_only_fields_of_core_metadata_are_parsed() -> None:
    body = "Author: Zoë Å\nClassifier: a\nLicense: b\n c\nProject-URL: d, e\n\nCafé\n".encode()
    unknown = b"".join(b"field-%d:\n" % number for number in range(1000))
    with mock.patch("dpip.simple.archive_metadata.parse_email", wraps=parse_email) as parse:
        assert parse_metadata(unknown + body) == parse_email(body)[0]
    # Its time grows with the square of the number of names.
    parse.assert_called_once_with(body)


def test_the_link_to_a_server_has_an_address_that_a_browser_can_open(tmp_path: Path) -> None:
    server, local = Settings(home=tmp_path, host="0.0.0.0"), "http://127.0.0.1:4747"
    assert addresses(server, "http://0.0.0.0:4747") == (local, local)
    named = server._replace(allowed_hosts=("packages.example",))
    assert addresses(named, "http://0.0.0.0:4747") == (local, "http://packages.example:4747")
