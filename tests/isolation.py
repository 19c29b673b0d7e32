"""`loopback_only` for the suites that run without pytest, which would put it on the path."""

from __future__ import annotations

import sys

from tests import programs

sys.path.append(str(programs.ROOT / "koinode" / "tests"))

import loopback_only


def leave_the_network() -> None:
    """Let this process and its children reach only loopback. Call it before starting threads."""
    if loopback_only.confine():
        return
    if programs.required():
        raise SystemExit(f"error: {loopback_only.WITHOUT_NAMESPACE}")
    sys.stderr.write(f"note: {loopback_only.WITHOUT_NAMESPACE}\n")
