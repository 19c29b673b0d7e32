"""The site builds without a network, and its tutorials work."""

from __future__ import annotations

import re
import subprocess
from pathlib import Path

import pytest
from tests.docs.tutorial import MANUAL, follow
from tests.lib.programs import INSTALLED_DPIP, ROOT, require

pytestmark = [pytest.mark.process, pytest.mark.timeout(400)]

CLUSTER = MANUAL / "clusters.md"
ORDER = [
    MANUAL / f"{name}.md"
    for name in ("first-steps", "teams", "private-packages", "ci", "snapshots", "ipfs")
]


@pytest.mark.timeout(1200)
@pytest.mark.full
def test_the_tutorials_run_one_after_another_on_the_same_homes(tmp_path: Path) -> None:
    chapters = {page for page in MANUAL.glob("*.md") if "## Tutorial" in page.read_text("utf-8")}
    assert chapters == {CLUSTER, *ORDER}
    done = follow(ORDER, tmp_path, INSTALLED_DPIP, require("uv"))
    assert done.returncode == 0, done.stdout
    assert "Left http://packages.example:4747" in done.stdout


@pytest.mark.full
def test_a_job_without_internet_gets_torch(tmp_path: Path) -> None:
    done = follow([CLUSTER], tmp_path, INSTALLED_DPIP, require("uv"))
    assert done.returncode == 0, done.stdout
    assert done.stdout.count("torch 2.9 works") == 2


@pytest.mark.parametrize(
    ("text", "message"),
    [
        ("# Guide\n## Tutorial\n### Step\n```sh\nfalse\ntrue\n```", "this step failed"),
        ("```sh\necho one\n```\n\n```text\ntwo\n```", "another output"),
    ],
)
def test_a_wrong_tutorial_fails(text: str, message: str, tmp_path: Path) -> None:
    (tmp_path / "page.md").write_text(text)
    done = follow([tmp_path / "page.md"], tmp_path, INSTALLED_DPIP, require("uv"))
    assert done.returncode == 1
    assert message in done.stdout


@pytest.mark.full
def test_the_site_has_every_page_and_no_broken_link(tmp_path: Path) -> None:
    sphinx = require("sphinx", "sphinx/bin/sphinx-build")
    subprocess.run([sphinx, "-qW", "-c", ROOT / "docs", ROOT, tmp_path], check=True)
    search = (tmp_path / "searchindex.js").read_text("utf-8")
    menu = (tmp_path / "search.html").read_text("utf-8")
    for page in (ROOT / "docs").rglob("*.md"):
        name = page.relative_to(ROOT).with_suffix("").as_posix()
        assert f'"{name}"' in search
        assert f'href="{name}.html"' in menu
        html = (tmp_path / f"{name}.html").read_text("utf-8")
        assert not re.findall(r'<(?:script|link|img)[^>]+="(?:https?:)?//', html), name
