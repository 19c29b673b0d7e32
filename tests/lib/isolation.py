"""What `conftest.py` does for tests, for the suites that run without pytest."""

from __future__ import annotations

import sys

from tests.lib import programs

sys.path.append(str(programs.ROOT / "koinode" / "tests"))

import loopback_only
import private_home


def isolate() -> None:
    """Give this process and its children an empty home, and no network but loopback.

    Call it before starting threads.
    """
    private_home.enter()
    if loopback_only.confine():
        return
    if programs.required():
        raise SystemExit(f"error: {loopback_only.WITHOUT_NAMESPACE}")
    sys.stderr.write(f"note: {loopback_only.WITHOUT_NAMESPACE}\n")
