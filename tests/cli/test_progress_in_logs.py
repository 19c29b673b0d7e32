"""Long work shows progress in a log, which has no terminal."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.lib.waiting import until

from dpip.cli import output

if TYPE_CHECKING:
    import pytest


def test_a_log_gets_plain_lines(
    capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(output, "LOG_PERIOD", 0.01)
    with output.Progress("downloading", unit="B", in_logs=True) as progress:
        progress.show(2_000_000, 1_000_000, "lamp-1.0.tar.gz")
        until(lambda: "dpip: still downloading: 1 MB of 2 MB\n" in capsys.readouterr().err)
