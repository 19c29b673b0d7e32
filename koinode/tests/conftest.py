"""What every test gets: only loopback, an empty home, and no property that fails under load."""

from __future__ import annotations

import os
import signal
import sys

from hypothesis import HealthCheck, settings
from tests import loopback_only, private_home

settings.register_profile("load", deadline=None, suppress_health_check=[HealthCheck.too_slow])
settings.load_profile("load")

# A shell's background jobs ignore it, and so would every program that a test starts and interrupts.
if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    signal.signal(signal.SIGINT, signal.default_int_handler)

private_home.enter()
if not loopback_only.confine() and "PYTEST_XDIST_WORKER" not in os.environ:
    sys.stderr.write(f"note: {loopback_only.WITHOUT_NAMESPACE}\n")
