"""A trial install runs in another folder, and still has to find the files in pip's variables."""

from __future__ import annotations

from pathlib import Path

import pytest

from dpip.features.prefetch.running.trial_settings import bring_settings_of_pip


def test_paths_become_urls_and_urls_stay(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    urls = "file:/srv/a.txt https://files.example/b.txt"
    monkeypatch.setenv("PIP_CONSTRAINT", f"c.txt {urls}")
    variables = bring_settings_of_pip(tmp_path)
    assert variables["PIP_CONSTRAINT"] == f"{Path('c.txt').absolute().as_uri()} {urls}"
