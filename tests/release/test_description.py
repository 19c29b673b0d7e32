"""PyPI shows a README without the files beside it, so a release makes its links absolute."""

from __future__ import annotations

import runpy
from pathlib import Path

from tests.lib.programs import ROOT

REPOSITORY = "https://git.example/dpip"


def test_links_and_images_lead_to_the_released_commit(tmp_path: Path) -> None:
    (project := tmp_path / "koinode").mkdir()
    (project / "pyproject.toml").write_text(f'project.urls.Source = "{REPOSITORY}/"')
    (project / "README.md").write_text("[a](docs/a.md#b) ![c](../c.png) [d](https://d.example/)")

    script = runpy.run_path(str(ROOT / "scripts" / "release.py"))
    script["link_readme_to_repository"](tmp_path, "koinode/", "1234abcd")

    assert (project / "README.md").read_text().split() == [
        f"[a]({REPOSITORY}/blob/1234abcd/koinode/docs/a.md#b)",
        f"![c]({REPOSITORY}/raw/1234abcd/c.png)",
        "[d](https://d.example/)",
    ]
