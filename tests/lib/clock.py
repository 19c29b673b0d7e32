"""A wall clock that jumps while the monotonic one stands still, as after a laptop's sleep."""

from __future__ import annotations

from pathlib import Path

_SITECUSTOMIZE = """\
import pathlib, time
offset, real = pathlib.Path(__file__).with_name("offset"), time.time
time.time = lambda: real() + float(offset.read_text())
time.time_ns = lambda: int(time.time() * 1e9)
"""


class WallClock:
    """The clock of all Python processes that have `folder` as their PYTHONPATH."""

    def __init__(self, folder: Path, hours: float = 0) -> None:
        self.folder = folder
        self._hours = 0.0
        folder.mkdir()
        (folder / "sitecustomize.py").write_text(_SITECUSTOMIZE)
        self.advance(hours)

    def advance(self, hours: float) -> None:
        self._hours += hours
        (self.folder / "next").write_text(str(self._hours * 3600))
        (self.folder / "next").replace(self.folder / "offset")
