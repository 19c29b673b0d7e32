"""The folders in which the proxies of commands keep their certificates."""

from __future__ import annotations

import os
from pathlib import Path

from dpip.client.proxy.environment import _remove_abandoned


def test_an_abandoned_folder_is_removed_but_not_the_target_of_a_link(tmp_path: Path) -> None:
    abandoned, own = tmp_path / "tools" / "dpip-old", tmp_path / "own"
    for folder in (abandoned, own):
        folder.mkdir(parents=True)
        (folder / "file").touch()
        os.utime(folder, (0, 0))
    (tmp_path / "tools" / "dpip-link").symlink_to(own)
    _remove_abandoned(tmp_path / "tools")
    assert not abandoned.exists()
    assert (own / "file").exists()
