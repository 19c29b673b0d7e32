"""What the commands of a project with many pinned packages cost, at first and when repeated.

Most pages of the index list 40 files, a tenth 600, and a hundredth 5,000. Each story begins with an
empty home, whose node runs already.
"""

from __future__ import annotations

import hashlib
import subprocess
import tempfile
import venv
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec
from benchmarks.growth.homes import UPLOADED, MadeIndex, cached_name
from benchmarks.growth.jobs import Row, command, run_story, untimed, wanted_rows
from benchmarks.growth.site import Cost, Site
from tests.lib.wheels import Archive, wheel

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from benchmarks.growth.jobs import Step

SIZES = (150, 1500)
PINNED, UPDATED = "9.0", "8.0"
"""The versions whose wheels exist. All others are only listed."""
FILES_OF_A_RELEASE = 5


def page_length(number: int) -> int:
    """Return how many files the page of a project lists."""
    if number % 100 == 50:
        return 5000
    return 600 if number % 10 == 5 else 40


@dataclass
class MixedIndex(MadeIndex):
    """Has `size` projects with pages of mixed lengths."""

    port: int = 0

    def __post_init__(self) -> None:
        self.projects = {
            name: [wheel(name, UPDATED), wheel(name, PINNED)]
            for name in map(cached_name, range(self.size))
        }
        self.serials = {name: serial for serial, name in enumerate(self.projects, 1)}
        self._page_of = cache(self._made_page)

    def releases(self, name: str) -> list[Archive]:
        return self.projects.get(name, [])

    def page(self, name: str) -> tuple[str, bytes]:
        return "application/vnd.pypi.simple.v1+json", self._page_of(name)

    def _made_page(self, name: str) -> bytes:
        real = self.releases(name)
        count = page_length(self.serials[name] - 1) - len(real)
        rows = [self._listed(name, number) for number in range(count)]
        rows += map(self._row, real)
        versions = dict.fromkeys(str(row["filename"]).split("-")[1] for row in rows)
        meta = {"api-version": "1.4", "_last-serial": self.serials[name]}
        return msgspec.json.encode(
            {"meta": meta, "name": name, "versions": list(versions), "files": rows}
        )

    def _listed(self, name: str, number: int) -> dict[str, object]:
        release, minor = divmod(number, FILES_OF_A_RELEASE)
        filename = f"{name}-1.{release}-cp3{minor + 5}-abi3-manylinux_2_17_x86_64.whl"
        hashes = {"sha256": hashlib.sha256(filename.encode()).hexdigest()}
        return {
            "filename": filename,
            "url": f"{self.origin}/packages/{filename}",
            "hashes": hashes,
            "core-metadata": hashes,
            "requires-python": ">=3.5",
            "size": 100_000,
            "upload-time": UPLOADED,
            "yanked": False,
        }


def _new_environment(site: Site) -> None:
    venv.create(site.folder / ".venv", symlinks=True, clear=True)


def _lock(site: Site) -> None:
    """Write a project with a uv.lock, without dpip."""
    pins = (site.folder / "requirements.txt").read_text().split()
    project = f'[project]\nname = "shop"\nversion = "1"\ndependencies = {pins}\n'
    (site.folder / "pyproject.toml").write_text(project)
    argv = ["uv", "lock", "--quiet", "--no-cache"]
    subprocess.run(argv, cwd=site.folder, env=site.environ, check=True)


def _on_closed_machine(line: str, note: str = "") -> Row:
    def run(site: Site) -> None:
        site.variables["DPIP_HOME"] = str(site.folder / "closed")
        site.dpip(line)

    return Row(line, run, note=note)


def _start_closed_node(site: Site) -> None:
    site.stop_node()
    site.dpip("config set offline true --home closed")
    site.dpip("node start --home closed")


PREFETCH = command("prefetch requirements.txt", note="first")
PREFETCH_AGAIN = command("prefetch requirements.txt", note="again")
USE = _on_closed_machine("snapshot use whole.car")
USE_UPDATE = _on_closed_machine("snapshot use update.car", "an update of one package")
INSTALL = command("install -r requirements.txt", note="first")
INSTALL_AGAIN = command("install -r requirements.txt", note="again, into a new environment")
STORIES: list[list[Step]] = [
    [
        PREFETCH,
        PREFETCH_AGAIN,
        command("prefetch --check requirements.txt"),
        command("outdated -r requirements.txt"),
        command("snapshot create requirements.txt -o whole.car"),
        command("snapshot create updated.txt --since whole.car -o update.car"),
        _start_closed_node,
        USE,
        USE_UPDATE,
    ],
    [
        INSTALL,
        _new_environment,
        INSTALL_AGAIN,
        command("install -r requirements.txt", note="nothing to do"),
        command("rules who-has lib0001"),
    ],
    [_lock, command("run -- uv sync", note="first")],
    [_lock, command("prefetch uv.lock", note="first"), command("prefetch uv.lock", note="again")],
    [
        untimed("mirror init --index-url {index} --latest 2 --yes"),
        untimed("mirror sync"),
        command("mirror sync", note="the second"),
    ],
]
SHARES = {
    "`prefetch` with nothing to do ÷ the first": (PREFETCH_AGAIN, PREFETCH),
    "a repeated `install -r` ÷ the first": (INSTALL_AGAIN, INSTALL),
    "importing an update of one package ÷ the whole snapshot": (USE_UPDATE, USE),
}


@contextmanager
def empty_site(index: MadeIndex) -> Iterator[Site]:
    """Yield a site with an empty home and a requirements file, and delete it afterwards."""
    with tempfile.TemporaryDirectory() as folder:
        site = Site(Path(folder), index, {"index": index.url})
        pins = [f"{name}=={PINNED}\n" for name in index.projects]
        (site.folder / "requirements.txt").write_text("".join(pins))
        pins[0] = pins[0].replace(PINNED, UPDATED)
        (site.folder / "updated.txt").write_text("".join(pins))
        _new_environment(site)
        site.dpip(f"config set index_url {index.url}")
        site.dpip("node start")
        try:
            yield site
        finally:
            site.stop_node()


def measure(size: int, texts: Sequence[str]) -> Iterator[tuple[Row, Cost]]:
    """Run each story up to its last row that contains one of `texts`; without any, run all."""
    with MixedIndex(size=size) as index:
        index.switches.serial = None  # Each project has its own.
        for story in STORIES:
            if wanted := wanted_rows(story, texts):
                with empty_site(index) as site:
                    yield from run_story(site, story[: story.index(wanted[-1]) + 1], wanted)


def print_tables(sizes: Sequence[int], texts: Sequence[str]) -> None:
    """Print the cost of each row for each size, and the shares of repeated commands."""
    columns = [dict(measure(size, texts)) for size in sizes]
    heads = "".join(f" {size:,} packages |" for size in sizes)
    rule = "|---|" + "--:|" * len(sizes)
    print(f"| seconds / MiB |{heads}\n{rule}")
    for row in columns[0]:
        costs = (column[row] for column in columns)
        cells = (
            f" {cost.seconds:.1f} / {cost.command_memory + cost.node_memory:.0f} |"
            for cost in costs
        )
        print(f"| {row.label} |{''.join(cells)}")
    print(f"\n| share of processor time |{heads}\n{rule}")
    for label, (repeated, first) in SHARES.items():
        if repeated in columns[0] and first in columns[0]:
            shares = (column[repeated].seconds / column[first].seconds for column in columns)
            print(f"| {label} |{''.join(f' {share:.2f} |' for share in shares)}")
