"""A public index whose pages and files stay in the caches of tools."""

from __future__ import annotations

import os
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.nodes import dpip
from tests.lib.programs import require
from tests.lib.public_index import PublicIndex


class CachedIndex(PublicIndex):
    """As the real one, it lets tools keep pages and files without asking again."""

    def handler(self) -> type:
        class Handler(super().handler()):  # type: ignore[misc]
            def end_headers(self) -> None:
                self.send_header("Cache-Control", "max-age=600")
                super().end_headers()

        return Handler


@pytest.fixture
def index(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[CachedIndex]:
    """The public index of a user with empty caches, whose system has no service manager."""
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin" / "systemctl").symlink_to("/bin/false")
    # Not uv's whole folder: dpip would use the old pip in it, which has a cache of its own.
    (tmp_path / "bin" / "uv").symlink_to(require("uv"))
    paths = [str(tmp_path / "bin"), os.environ["PATH"]]
    with CachedIndex(folder=tmp_path) as fixture:
        for name, value in {
            **fixture.variables, "HOME": str(tmp_path / "user"), "PATH": os.pathsep.join(paths),
            "PIP_RETRIES": "0", "UV_HTTP_RETRIES": "0", "UV_PYTHON": sys.executable,
            "NO_PROXY": "127.0.0.1", "no_proxy": "127.0.0.1",
        }.items():  # fmt: skip
            monkeypatch.setenv(name, value)
        for name in ("PIP_CONFIG_FILE", "XDG_CONFIG_HOME", "XDG_CACHE_HOME", "VIRTUAL_ENV"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.chdir(tmp_path)
        yield fixture
        dpip("node", "stop")
