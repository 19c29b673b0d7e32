"""Folders that users name."""

from pathlib import Path

import pytest
from tests.lib.systems import needs_symlinks

from dpip.base.errors import HomeNotWritable
from dpip.home import prepare


@needs_symlinks
@pytest.mark.parametrize(
    ("name", "cause"), [("file", "file"), ("link", "link"), ("link/a", "link")]
)
def test_what_is_in_the_way_of_a_folder_is_named(tmp_path: Path, name: str, cause: str) -> None:
    (tmp_path / "file").touch()
    (tmp_path / "link").symlink_to("nowhere")
    with pytest.raises(HomeNotWritable, match=f"{cause} is not a directory"):
        prepare(tmp_path / name)
