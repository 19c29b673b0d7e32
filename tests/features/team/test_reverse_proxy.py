"""Below a path of a reverse proxy, every link of a node leads to the node."""

from __future__ import annotations

import html
import re
import tomllib
from typing import Any
from urllib.parse import urldefrag, urljoin

import pytest
from tests.features.team.office import GOOD, Office, in_office
from tests.lib.programs import ROOT

PUBLIC = "https://packages.example/python"
LINK = re.compile(r'(?:href|src|action)="([^"]+)"|"url": ?"([^"]+)"')


async def get(office: Office, url: str, **headers: str) -> tuple[int, Any, str]:
    """Ask for a URL as the proxy does."""
    assert url.startswith(f"{PUBLIC}/")
    headers |= {"Host": "packages.example", "X-Forwarded-For": "192.0.2.1"}
    inside = office.url + url.removeprefix(PUBLIC)
    async with office.session.get(inside, headers=headers, allow_redirects=False) as response:
        return response.status, response.headers, await response.text(errors="replace")


@in_office(public_url=PUBLIC)
async def test_all_links_and_redirects_stay_below_the_path(office: Office) -> None:
    credentials = {"Authorization": f"Bearer {(await office.invite()).token}"}
    index = office.index.url.removeprefix("http://")
    starts = ["simple/Demo", "simple", "pypi/demo/json", f"upstream/{index}demo/", "sign-in"]
    starts += ["project/demo/", "search", "ipfs//bafkqaaa"]
    waiting, seen = [f"{PUBLIC}/{path}" for path in starts], set()
    while waiting:
        if (url := urldefrag(waiting.pop(0)).url) in seen:
            continue
        seen.add(url)
        status, headers, text = await get(office, url, **credentials)
        assert status < 400 or url.endswith("/readyz"), (url, text)
        links = [html.unescape(a or b) for a, b in LINK.findall(text) if not url.endswith(".js")]
        waiting += [urljoin(url, link) for link in [*headers.getall("location", ()), *links]]
    file = f"{GOOD.sha256}/{GOOD.filename}"
    for path in ("", "network", "project/demo/1.0/", f"files/{file}", f"packages/{file}"):
        assert f"{PUBLIC}/{path}" in seen
    assert 'href="/python/sign-in"' in (await get(office, f"{PUBLIC}/"))[2]


@in_office(public_url=PUBLIC)
async def test_past_the_proxy_links_have_no_path(office: Office) -> None:
    async with office.session.get(f"{office.url}/") as response:
        assert 'href="/search"' in await response.text()


@pytest.mark.process
@in_office(public_url=PUBLIC)
async def test_the_page_has_the_lines_for_an_image_build(office: Office) -> None:
    page = (await get(office, f"{PUBLIC}/"))[2]
    guide = (ROOT / "docs/manual/ci.md").read_text("utf-8")
    assert guide.partition("```dockerfile\n")[2].partition("\n\n")[0] in page
    assert f"_ARTIFACT_BASE_URL={PUBLIC}/upstream/" in (await get(office, f"{PUBLIC}/uv.sh"))[2]
    # Any other key would stop an older uv.
    assert list(tomllib.loads((await get(office, f"{PUBLIC}/uv.toml"))[2])) == ["index"]
