"""What the web page shows, and to which visitors."""

from __future__ import annotations

import asyncio
import base64
import html
import json
import re
import subprocess
import sys
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

import pytest
from packaging.metadata import parse_email
from tests.attacks.claims import Claim
from tests.features.private import in_office as private
from tests.features.team.office import Office, in_office
from tests.lib.asking import ask
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.stand_ins import recorded_calls
from tests.lib.timeouts import expiring
from tests.lib.uploading import token, upload
from tests.lib.wheels import sdist
from tests.node.seeded import download, release

from dpip.cache.files.traffic import HOUR, Traffic
from dpip.features.guard.rules import Action
from dpip.features.web.commands import addresses
from dpip.features.web.display import plot_week
from dpip.features.web.markup import to_html
from dpip.features.web.readme import ReadmeRenderer
from dpip.settings import Settings
from dpip.simple import archive_metadata
from dpip.simple.archive_metadata import parse_metadata

PUBLIC = release(
    "pyyaml",
    "6.0",
    "Summary: Parser <script>alert(1)</script>\nProject-URL: Home, javascript:alert(1)\n"
    "Requires-Dist: idna>=3\n\nIt is **fast**.\n",
)
PRIVATE = release("acme-tool", "1.0", "Summary: A secret parser\nRequires-Dist: PyYAML\n")
HOSTILE = {
    "nested": "Content-Type: message/rfc822\n\n" * 1500,
    "surrogate": r'Requires-Dist: a; os_name == "\ud800"',
    "quotes": r'Requires-Dist: a; os_name == "\x22\x27"',
    "keywords": "Keywords: a\0b, =?utf-7?q?+2AA-?=",
    "digits": "Requires-Dist: a<2,>=" + "9" * 5000,
    "unclosed": "Description-Content-Type: text/markdown\n\n"
    f'<p><a href="https://a.example/{"x" * 10_000}">{"<p>x" * 300}',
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
    with node(
        tmp_path_factory.mktemp("home"),
        "--index-url",
        index.url,
        DPIP_PUBLIC_SERVICES="public-packages",
    ) as running:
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
    @pytest.mark.promise(name="web-sites")
    def test_a_project_page(self, running: LocalNode) -> None:
        """Its README cannot run scripts, or load anything from other hosts."""
        assert "GitHub yaml/py" in text(running, "/project/PyYAML")
        page = text(running, "/project/pyyaml/")
        for part in ("pyyaml==6.0", "<strong>fast", "From upstream", "idna", "acme-tool", "7.0"):
            assert part in page
        assert f'href="/files/{PUBLIC.sha256}/{PUBLIC.filename}"' in page
        assert "<script>alert" not in page
        assert "javascript:" not in page
        assert "Yanked: eats files" in text(running, "/project/pyyaml/5.0/")

    def test_a_private_project_is_installed_with_a_token(self, running: LocalNode) -> None:
        assert "-i http://__token__:TOKEN@127.0.0.1:" in text(running, "/project/acme-tool/")
        command = f"uv add --index team={running.url}/private/ acme-tool==1.0"
        assert command in text(running, "/project/acme-tool/")
        assert "With a token alone, blocks" in text(running, "/project/acme-tool/")
        assert "TOKEN" not in text(running, "/project/pyyaml/")

    def test_search(self, running: LocalNode) -> None:
        assert found(running, "PyYA") == found(running, "&from=p")[:1] == ["pyyaml"]
        assert found(running, "acme_t") == ["acme-tool"]
        assert found(running, "YAM") == found(running, "ml") == ["pyyaml"]
        assert found(running, "secret+pars") == found(running, "tool") == ["acme-tool"]
        assert found(running, "parser") == ["acme-tool", "pyyaml"]
        for part in (">1.0<", "A secret parser", ">6.0<", "Parser &lt;script"):
            assert part in text(running, "/search?q=parser")
        for query in ("%22", "ab%22c", "ab%00cd", "a+OR+NEAR(", "*", "%25", "%00%ff", "py&from=z"):
            assert found(running, query) == []

    def test_the_filter_for_private_packages(self, running: LocalNode) -> None:
        assert 'href="/search?q=parser&amp;private=1"' in text(running, "/search?q=parser")
        assert found(running, "&private=1") == found(running, "parser&private=1") == ["acme-tool"]

    def test_required_by_and_recently_stored(self, running: LocalNode) -> None:
        assert "acme-tool" in text(running, "/project/pyyaml/").partition("Required by")[2]
        recent = text(running, "/").partition("Recently stored")[2]
        assert recent.index("acme-tool") < recent.index("pyyaml")

    def test_metadata_without_its_file_is_searched(
        self, running: LocalNode, index: FixtureIndex
    ) -> None:
        archive = release("locked", "1.0", "Summary: Only resolved\n")
        index.add("locked", archive)
        assert ask(running.url, "/simple/locked/").status == 200
        running.wait_until_idle()
        assert found(running, "resolved") == []
        assert "Only" in text(running, f"/files/{archive.sha256}/{archive.filename}.metadata")
        running.wait_until_idle()
        assert found(running, "resolved") == ["locked"]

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

    @pytest.mark.promise(name="private-guesses")
    @pytest.mark.parametrize("headers", [{"Via": "proxy"}, {"Sec_Fetch_Site": "cross-site"}])
    def test_strangers_see_only_public_packages(
        self, running: LocalNode, headers: dict[str, str]
    ) -> None:
        queries = ("", "q=ac", "q=tool", "q=secret", "from=a", "private=1")
        for path in ("/", "/project/pyyaml/", *(f"/search?{query}" for query in queries)):
            assert "acme" in text(running, path)
            assert "acme" not in text(running, path, **headers)
        assert "pyyaml" in text(running, "/search", **headers)
        hidden, unknown = (
            text(running, f"/project/acme-{end}/", **headers) for end in ("tool", "x")
        )
        assert "Sign in to see private packages" in unknown
        assert "Sign in" not in text(running, "/project/acme-x/")
        assert hidden == unknown.replace("acme-x", "acme-tool")
        for path in ("/network", "/mirror"):
            assert "<h1>Sign in" in text(running, path, **headers)

    @pytest.mark.promise(name="private-guesses")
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
        assert "secret" not in text(running, "/search?q=evil", Via="proxy")
        assert "evil" not in text(running, "/project/pyyaml/", Via="proxy")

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
        assert found(running, "harmless") == sorted(HOSTILE)
        for name in HOSTILE:
            page = text(running, f"/project/{name}/")
            assert len(page) < 2**20, name
            assert "Harmless" in page, name


@pytest.mark.process
def test_blocks_and_alarms_are_shown(tmp_path: Path) -> None:
    with (
        FixtureIndex() as index,
        node(
            tmp_path,
            "--index-url",
            index.url,
            DPIP_PAGE_MAX_AGE="0",
            DPIP_PUBLIC_SERVICES="public-packages",
            **expiring(quiet_guard=0),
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
def test_savings_and_plots_count_downloads(tmp_path: Path) -> None:
    with FixtureIndex() as index:
        index.add("demo", release("demo", "1.0", size=10**6))
        with node(tmp_path, "--index-url", index.url) as running:
            download(running, index, "demo")
            download(running, index, "demo")
            running.wait_until_idle()
            assert ">50 %<" in text(running, "/")
    with node(tmp_path, "--offline") as running:
        for part in ("1 MB saved this month", "Upstream sent 1 MB of 2 MB"):
            assert part in text(running, "/")
        assert "no peer had it" not in text(running, "/")


@pytest.mark.process
def test_a_node_starts_without_the_libraries_of_the_web_page() -> None:
    code = "import sys, dpip.compose; print(*sys.modules)"
    loaded = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert "dpip.features.web.service" in loaded
    assert not {"jinja2", "nh3", "docutils", "markdown_it"}.intersection(loaded)


@pytest.mark.promise(name="web-sites")
@pytest.mark.parametrize(
    ("kind", "attack"),
    [
        ("markdown", "<script>evil()</script><style>evil{}</style>"),
        ("markdown", '<p onclick="evil()" id="evil" class="evil" style="evil" data-evil>x</p>'),
        ("markdown", '<a href="javascript:evil()">x</a> [x](/evil) [x](//evil.example)'),
        ("markdown", '![](https://evil.example) <form action="evil"><iframe src="evil">'),
        ("x-rst", f".. include:: {__file__}\n   :literal:"),
        ("x-rst", f".. csv-table::\n   :file: {__file__}"),
        ("x-rst", ".. raw:: html\n\n   <b>evil</b>"),
        ("x-rst", ".. image:: https://evil.example/badge.svg"),
    ],
    ids=range(8),
)
def test_a_hostile_readme_is_harmless(kind: str, attack: str) -> None:
    page = to_html(f"**good**\n\n{attack}\n", f"text/{kind}")
    assert "<strong>good</strong>" in page
    assert "evil" not in page


@pytest.mark.parametrize(
    "sentence",
    [
        *("It injects a <script> tag.", "Run tool <object> <path>", "A Vec<String>"),
        *("<style> is a tag", "<path>", "<title> is another", "<textarea> too", "<!-- begins one"),
    ],
)
def test_a_tag_in_a_sentence_loses_no_text(sentence: str) -> None:
    page = to_html(f"{sentence}\n\nThe end.\n", "text/markdown")
    assert html.escape(sentence) in page
    assert "The end." in page


def test_steps_keep_their_numbers_and_images_their_text() -> None:
    text = '1. One\n\n```\ncode\n```\n\n2. ![A <b> & "plot"](https://a.example/plot.png)\n'
    page = to_html(text + '\n<img src="x" alt="<script>alert(1)</script>">', "text/markdown")
    assert '<ol start="2">' in page
    assert '&amp; "plot"' in page
    assert not re.search("<img|<script|a.example", page)
    assert "A plot" in to_html(".. image:: plot.png\n   :alt: A plot\n", "text/x-rst")


@pytest.mark.parametrize("start", ['<div align="center>', "<?php echo 1", "<![CDATA[", "<!DOCTYPE"])
def test_a_quote_or_declaration_that_is_not_closed_takes_no_text(start: str) -> None:
    assert "The end." in to_html(f"{start}\n\nThe end.\n", "text/markdown")


@pytest.mark.parametrize(
    "text",
    [
        ".. versionadded:: 1.0\n   Dimming",
        ".. code-block:: python\n   :caption: Example\n\n   Dimming()",
        ":Feature: Dimming",
        pytest.param("Dimming " * 2000, id="long-line"),
    ],
)
def test_what_docutils_would_leave_out_keeps_its_text(text: str) -> None:
    page = to_html(f"{text}\n\nThe *end*, see nowhere_.\n", "text/x-rst")
    assert "Dimming" in page
    assert "The <em>end</em>" in page


@pytest.mark.parametrize("tag", ["template id=a", "iframe src=a", "textarea rows=1", "svg width=1"])
@pytest.mark.parametrize("start", ["", "Some text "])
def test_an_element_that_is_not_closed_takes_no_later_section(start: str, tag: str) -> None:
    page = to_html(f"{start}<{tag}>\n\n# Usage\n", "text/markdown")
    assert "<h3>Usage</h3>" in page or "# Usage" in page


@pytest.mark.process
def test_markdown_is_rendered_and_other_types_are_plain_text() -> None:
    render = ReadmeRenderer(timeout=3600).render
    assert asyncio.run(render("# Café", "text/markdown; variant=GFM")) == "<h3>Café</h3>\n"
    assert asyncio.run(render("# <b>", "text/html")) == "<pre># &lt;b&gt;</pre>"


@pytest.mark.promise(name="availability")
@pytest.mark.process
def test_a_readme_that_takes_too_long_is_plain_text() -> None:
    html = asyncio.run(ReadmeRenderer(timeout=0).render("<b>", "text/markdown"))
    assert html == "<pre>&lt;b&gt;</pre>"


def test_only_fields_of_core_metadata_are_parsed() -> None:
    body = "Author: Zoë Å\nClassifier: a\nLicense: b\n c\nProject-URL: d, e\n\nCafé\n".encode()
    unknown = b"".join(b"field-%d:\n" % number for number in range(1000))
    with recorded_calls(archive_metadata, "parse_email") as parsed:
        assert parse_metadata(unknown + body) == parse_email(body)[0]
    # Its time grows with the square of the number of names.
    assert parsed == [(body,)]


def test_traffic_is_counted_by_hour_and_survives_a_restart() -> None:
    traffic, now = Traffic(), 100 * 24 * HOUR
    for amounts in ({"cache": 5, "peers": 2, "upstream": 1}, {"cache": 10, "upstream": 3}):
        now += 24 * HOUR
        traffic.add(now, **amounts)
        traffic = Traffic.decode(traffic.encode())
    week = plot_week(traffic.hours, now)
    assert [day.size for _, day in week.days] == [0, 0, 0, 0, 0, 8, 13]
    assert week.saved[-1] == week.total.saved == 17


@in_office()
async def test_a_member_shows_uv_the_index_that_has_the_package(office: Office) -> None:
    with FixtureIndex() as company:
        office.route("shared", company.url)
        alice = await office.member()
        await alice.problem()
        office.route("own", company.url, alice.node)
        for name, url in (("shared", office.url), ("own", alice.url)):
            company.add(name, release(name, "1.0"))
            assert await alice.versions(name) == ["1.0"]
            await asyncio.wrap_future(alice.node.stored.catalog.write(lambda _: None))
            page = (await alice.get(f"/project/{name}/"))[1].decode()
            assert f"uv add --index team={url}/private/ {name}==1.0" in page


@in_office()
async def test_a_blocked_upload_of_an_extended_project_is_shown_as_blocked(office: Office) -> None:
    await private.change(office, "extend_project")
    await private.upload(office, private.PATCH)
    await office.rule(Action.BLOCK, "demo==1.0+acme1")
    headers = {"Authorization": f"Bearer {office.server.core.owner.token()}"}
    async with office.session.get(f"{office.url}/project/demo/1.0+acme1/", headers=headers) as got:
        page = await got.text()
    assert (got.status, "steals tokens" in page, "uv add" in page) == (200, True, False)
    assert ">blocked<" in page.partition('id="uploads"')[2].partition("</section>")[0]


def test_the_link_to_a_server_has_an_address_that_a_browser_can_open(tmp_path: Path) -> None:
    server, local = Settings(home=tmp_path, host="0.0.0.0"), "http://127.0.0.1:4747"
    assert addresses(server, "http://0.0.0.0:4747") == (local, local)
    named = server._replace(allowed_hosts=("packages.example",))
    assert addresses(named, "http://0.0.0.0:4747") == (local, "http://packages.example:4747")


@in_office()
async def test_a_version_with_one_blocked_file_is_not_called_blocked(office: Office) -> None:
    source = sdist("demo", "1.0")
    office.index.add("demo", source)
    await office.rule(Action.BLOCK, source.sha256)
    await office.rule(Action.BLOCK, "demo==1.1")
    async with office.session.get(f"{office.url}/simple/demo/") as got:
        assert got.status == 200
    await asyncio.wrap_future(office.server.stored.catalog.write(lambda _: None))
    async with office.session.get(f"{office.url}/project/demo/") as got:
        rows = re.findall(r">(1\.\d)</a>(.*?)</li>", await got.text(), re.DOTALL)
    assert {version for version, tags in rows if ">blocked<" in tags} == {"1.1"}


@in_office()
async def test_the_owner_is_advised_a_setup_that_can_be_undone(office: Office) -> None:
    headers = {"Authorization": f"Bearer {office.server.core.owner.token()}"}
    async with office.session.get(office.url, headers=headers) as got:
        page = await got.text()
    assert "dpip setup --undo" in page
    for setting in ("pip config set", "~/.config/uv/uv.toml", "POETRY_PYPI_MIRROR_URL"):
        assert setting not in page


@in_office()
async def test_a_visitor_is_told_how_to_undo_the_change_of_pip(office: Office) -> None:
    async with office.session.get(office.url) as got:
        page = await got.text()
    assert "pip config set global.index-url" in page
    assert "pip config unset global.index-url" in page
