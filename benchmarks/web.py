"""First paint and size of the node's web pages, in Chromium with an empty cache.

Beside each page, `/healthz` shows what the browser needs for the smallest possible answer.
`--screenshots docs/images` also renews the pictures of the documentation.
"""

from __future__ import annotations

import argparse
import os
import shutil
import statistics
import subprocess
import tempfile
from pathlib import Path

from playwright.sync_api import Browser, ViewportSize, sync_playwright
from tests.node.seeded import seeded

PAGES = {
    "overview": "/",
    "search": "/search",
    "project": "/project/acme-billing/",
    "network": "/network",
    "mirror": "/mirror",
}
PEERS = ("ci-runner-1", "ci-runner-2", "ada-laptop", "lab-server")
MEASURE = """() => {
  const [paint] = performance.getEntriesByName("first-contentful-paint");
  const [page] = performance.getEntriesByType("navigation");
  const all = [page, ...performance.getEntriesByType("resource")];
  const sum = (key) => all.reduce((total, entry) => total + entry[key], 0) / 1000;
  const wait = page.responseEnd - page.requestStart;
  return paint && [paint.startTime, wait, sum("transferSize"), sum("decodedBodySize")];
}"""


def measure(browser: Browser, url: str) -> list[float]:
    with browser.new_context() as context:
        page = context.new_page()
        # A new window starts processes, which are not part of loading the page.
        page.wait_for_timeout(500)
        page.goto(url)
        while not (found := page.evaluate(MEASURE)):
            page.wait_for_timeout(20)
        return list(found)


def screenshot(browser: Browser, url: str, path: Path) -> None:
    size: ViewportSize = {"width": 1280, "height": 700}
    with browser.new_context(viewport=size, device_scale_factor=1.5) as context:
        page = context.new_page()
        page.goto(url)
        page.screenshot(path=path, full_page=True)
    if shutil.which("pngquant"):
        subprocess.run(["pngquant", "--force", "--nofs", "--ext", ".png", path], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--screenshots", type=Path, metavar="FOLDER")
    parser.add_argument("--rounds", type=int, default=5)
    args = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as folder,
        seeded(Path(folder), PEERS, size=700_000) as (node, _),
        sync_playwright() as playwright,
    ):
        browser = playwright.chromium.launch(executable_path=shutil.which("chromium"))
        paths = ["/healthz", *PAGES.values()]
        rounds = [[measure(browser, node.url + path) for path in paths] for _ in range(args.rounds)]
        print(f"Medians of {args.rounds} rounds; load {os.getloadavg()[0]:.1f}\n")
        print("| page | first paint, ms | of that the node, ms | sent, kB | unpacked, kB |")
        print("|---|---|---|---|---|")
        for path, *results in zip(paths, *rounds, strict=True):
            medians = (f"{statistics.median(one):.0f}" for one in zip(*results, strict=True))
            print(f"| `{path}` | {' | '.join(medians)} |")
        if images := args.screenshots:
            for name in ("overview", "project"):
                url = node.url + PAGES[name]
                screenshot(browser, url, images / f"{name}.png")


if __name__ == "__main__":
    main()
