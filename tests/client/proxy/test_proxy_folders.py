"""The folders in which the proxies of commands keep their certificates."""

from __future__ import annotations

import os
from pathlib import Path

from dpip.client.proxy.environment import _remove_abandoned
from dpip.features.prefetch.running.scratch import scratch_folder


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


def test_the_folder_of_a_prefetch_that_has_run_for_days_is_kept(tmp_path: Path) -> None:
    with scratch_folder(tmp_path) as folder:
        os.utime(folder, (0, 0))
        _remove_abandoned(folder.parent)
        assert folder.exists()
    assert not folder.exists()
