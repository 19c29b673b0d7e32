"""Networks of a coordinator, a sensor and a processor with default handlers, in virtual time."""

from __future__ import annotations

from typing import TYPE_CHECKING

from tests.schedules import Machine, Network

from koinode import RID

if TYPE_CHECKING:
    from pathlib import Path

    from koinode.testing import MemoryCache

COORDINATOR, SENSOR, PROCESSOR = range(3)
NOTE_1, NOTE_2 = (RID.from_string(f"orn:test.note:1/{number}") for number in (1, 2))


class Sensors(Network):
    """The three nodes; without `connect`, they are started but have not run yet."""

    def __init__(
        self,
        directory: Path,
        *,
        sensor_cache: MemoryCache | None = None,
        processor_cache: MemoryCache | None = None,
        connect: bool = True,
    ) -> None:
        super().__init__(1, directory)
        self.machines += [
            Machine(writes=False, subscribes=False, coordinates=True),
            Machine(writes=True, subscribes=False, cache=sensor_cache),
            Machine(writes=False, subscribes=True, cache=processor_cache),
        ]
        for _ in self.machines:
            self.add()
        if connect:
            self.run(10)

    def run(self, seconds: int) -> None:
        for _ in range(2 * seconds):
            self.wait(0.5)

    def received(self, rid: RID = NOTE_1) -> object:
        """Return the contents of a note at the processor."""
        bundle = self[PROCESSOR].cache.read(rid)
        return bundle and bundle.contents
