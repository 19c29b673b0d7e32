"""Settings of earlier releases keep their meaning, under today's names."""

from __future__ import annotations

from pathlib import Path

import pytest

from dpip import settings
from dpip.base.files import toml
from dpip.base.old_settings import migrated


@pytest.mark.parametrize(
    ("old", "new"),
    [
        ('deduplicate_beyond = "10GB"', "10GB"),
        ('deduplicate_beyond = "0"', "0B"),
        ("deduplicate_beyond = 2000000", "2000000B"),
        ('deduplicate = true\ndeduplicate_beyond = "1GiB"', "1GiB"),
        ('deduplicate = false\ndeduplicate_beyond = "1GiB"', "off"),
    ],
)
def test_the_size_moves_into_deduplicate(tmp_path: Path, old: str, new: str) -> None:
    (path := tmp_path / "config.toml").write_text(text := f"port = 1  # mine\n{old}\n")
    values = migrated(path, toml.parse(text))
    assert values.keys() == {"port", "deduplicate"}
    assert settings.coerce("deduplicate", values["deduplicate"]) == new
    assert toml.parse(path.read_text()) == values
    assert "# mine" in path.read_text()
    assert list(tmp_path.iterdir()) == [path]


def test_a_file_that_cannot_be_written_still_counts(tmp_path: Path) -> None:
    (path := tmp_path / "config.toml").write_text(text := 'deduplicate_beyond = "10GB"\n')
    # Permissions would not stop root.
    (tmp_path / "config.lock").mkdir()
    assert migrated(path, toml.parse(text)) == {"deduplicate": "10GB"}
    assert path.read_text() == text
