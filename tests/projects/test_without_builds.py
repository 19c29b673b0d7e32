"""What a file requires of indexes."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.lib.wheels import wheel

from dpip.projects.files import ProjectFiles
from dpip.projects.without_builds import read_everything
from dpip.resolver.markers.environment import target


@pytest.mark.parametrize(("platform", "names"), [("linux", ["lamp"]), ("windows", [])])
def test_a_constraint_with_a_url_holds_only_under_its_marker(
    tmp_path: Path, platform: str, names: list[str]
) -> None:
    lamp = wheel("lamp", "1.0")
    (path := tmp_path / lamp.filename).write_bytes(lamp.content)
    (tmp_path / "c.txt").write_text(f"lamp @ {path.as_uri()} ; sys_platform == 'win32'")
    (tmp_path / "r.txt").write_text("-c c.txt\nlamp")
    [(inputs, _)] = read_everything(tmp_path / "r.txt", ProjectFiles(), target("3.12", platform))
    assert [each.requirement.name for each in inputs.requirements] == names
