"""Test networks of nodes in one process and one thread.

>>> from tempfile import mkdtemp
>>> from koinode import RID, Bundle, RIDType
>>> with Ring(3, mkdtemp(), rid_types=[RIDType.from_string("orn:test.note")]) as ring:
...     note = Bundle.generate(RID.from_string("orn:test.note:1"), {"n": 1}, now=ring.clock())
...     ring[0].processor.handle(bundle=note)
...     ring.settle()
"""

from __future__ import annotations

from .cache import MemoryCache
from .clock import FakeClock
from .network import FakeNetwork, Faults, Line
from .ring import Ring
from .scheduler import Scheduler

__all__ = ["FakeClock", "FakeNetwork", "Faults", "Line", "MemoryCache", "Ring", "Scheduler"]
