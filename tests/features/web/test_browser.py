"""The web page of a seeded node in Chromium."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from playwright.sync_api import Browser, Page, expect, sync_playwright
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import AnyNode
from tests.lib.programs import require
from tests.lib.waiting import until
from tests.node.seeded import seeded

pytestmark = [pytest.mark.full, pytest.mark.timeout(400)]
expect.set_options(timeout=60_000)
Office = tuple[AnyNode, FixtureIndex]
SERIOUS = """async () => (await axe.run({resultTypes: ["violations"], preload: false})).violations
  .filter((found) => ["serious", "critical"].includes(found.impact))
  .map((found) => `${found.id}: ${found.nodes[0].html}`)"""
LOADED = """["navigation", "resource"].flatMap((type) => performance.getEntriesByType(type))
  .reduce((sum, entry) => sum + entry.decodedBodySize, 0)"""


@pytest.fixture(scope="module")
def office(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Office]:
    require("chromium")
    with seeded(tmp_path_factory.mktemp("seeded")) as running:
        yield running


@pytest.fixture(scope="module")
def browser(office: Office) -> Iterator[Browser]:
    # After `office`, which needs this thread's event loop before Playwright takes it.
    with sync_playwright() as playwright:
        yield playwright.chromium.launch(executable_path=require("chromium"))


@pytest.fixture
def page(browser: Browser, office: Office) -> Iterator[Page]:
    clipboard = ["clipboard-read", "clipboard-write"]
    with browser.new_context(base_url=office[0].url, permissions=clipboard) as context:
        context.set_default_timeout(90_000)
        yield context.new_page()


def test_every_page_in_both_colors_and_widths(page: Page, office: Office) -> None:
    axe = require("axe-core", "axe-core/axe.min.js").read_text("utf-8")
    errors: list[str] = []
    requested: list[str] = []
    page.on("console", lambda message: errors.append(message.text))
    page.on("pageerror", lambda error: errors.append(error.message))
    page.on("request", lambda request: requested.append(request.url))

    def check(path: str, status: int = 200) -> None:
        response = page.goto(path)
        assert response is not None
        assert response.status == status
        assert 0 < page.evaluate(LOADED) < 60_000, path
        page.evaluate(axe)
        page.evaluate("document.querySelectorAll('details').forEach((one) => one.open = true)")
        colors = set()
        for scheme in ("light", "dark"):
            page.emulate_media(color_scheme=scheme)
            colors.add(page.evaluate("getComputedStyle(document.body).backgroundColor"))
            for width in (390, 1280):
                page.set_viewport_size({"width": width, "height": 800})
                assert page.evaluate("document.documentElement.scrollWidth") <= width, path
                assert page.evaluate(SERIOUS) == [], (path, scheme, width)
        assert len(colors) == 2

    for path in (
        "/",
        "/search",
        "/project/acme-billing/",
        "/project/aiohttp/",
        "/members",
        "/mirror",
        "/network",
    ):
        check(path)
    page.set_extra_http_headers({"X-Forwarded-For": "192.0.2.1"})
    check("/")
    assert errors == []
    check("/network", 403)
    assert all(url.startswith(office[0].url) for url in requested)


def test_search_and_copy_by_keyboard(page: Page, office: Office) -> None:
    page.goto("/")
    page.get_by_role("radio", name="pip").press("ArrowRight")
    page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    copied = until(lambda: page.evaluate("navigator.clipboard.readText()"))
    assert copied == f"uv pip install --default-index {office[0].url}/simple/ -r requirements.txt"
    page.keyboard.type("/invoi")
    expect(page.locator("#found .lead")).to_have_text("1 project on this node for “invoi”")
    for _ in ("All", "Private", "acme-billing"):
        page.keyboard.press("Tab")
    page.keyboard.press("Enter")
    expect(page.locator("h1")).to_have_text("acme-billing 2.4.0")
    expect(page.locator("#required-by")).to_contain_text("acme-shop")


def test_the_filter_stays_while_typing(page: Page) -> None:
    page.goto("/search")
    page.get_by_role("link", name="Private").click()
    page.wait_for_url("**private=1")
    page.keyboard.type("/a")
    expect(page.locator("#found .lead")).to_have_text("2 private projects on this node for “a”")


def test_peers_and_mirror(page: Page) -> None:
    page.goto("/network")
    peers = page.locator("#peers li")
    expect(peers.filter(has_text="ci-runner-1")).to_contain_text("sharing")
    expect(peers.filter(has_text="lab-server")).to_contain_text("failing")
    page.get_by_role("link", name="Mirror").click()
    expect(page.locator("main")).to_contain_text("7 of 8")
    expect(page.locator("main")).to_contain_text("upstream answered 503")


@pytest.mark.promise(name="web-sites")
def test_the_browser_runs_no_other_script(page: Page) -> None:
    page.goto("/search")
    inject = """(properties) => new Promise((resolve) => {
      document.onsecuritypolicyviolation = (event) => resolve(event.disposition);
      window.resolve = resolve;
      const script = Object.assign(document.createElement("script"), properties);
      script.onload = () => resolve("loaded");
      document.body.append(script);
    })"""
    for properties in ({"text": "resolve('ran')"}, {"src": "/static/app.js?other"}):
        assert page.evaluate(inject, properties) == "enforce"


def test_back_from_a_result_shows_the_search(page: Page) -> None:
    page.goto("/")
    page.keyboard.type("/invoi")
    expect(page.locator("#found .lead")).to_have_text("1 project on this node for “invoi”")
    page.locator("#found").get_by_role("link", name="acme-billing").click()
    expect(page.locator("h1")).to_have_text("acme-billing 2.4.0")
    page.go_back()
    expect(page.get_by_role("searchbox")).to_have_value("invoi")
    expect(page.get_by_role("link", name="acme-billing")).to_be_visible()
