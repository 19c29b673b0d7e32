"""Source archives from before PEP 625, such as Twisted-20.3.0.tar.bz2, install offline."""

from __future__ import annotations

import bz2
import gzip
from dataclasses import replace

import pytest
from tests.air_gap.random_cases import PublicIndex, old_wheel, source_archive
from tests.air_gap.world import AirGap
from tests.lib.network import PUBLIC, PUBLIC_FILES

pytestmark = [pytest.mark.process, pytest.mark.timeout(600)]


@pytest.mark.parametrize(
    "filename",
    ["Chair-1.0.post1.tar.bz2", pytest.param("chair-1.0-1.tar.gz", marks=pytest.mark.full)],
)
def test_it_is_prefetched_and_installs_offline(world: AirGap, filename: str) -> None:
    built = old_wheel("chair", "1.0.post1")
    archive = source_archive(built, hides_dependencies=False, asked=[], saws=("1.0",))
    if filename.endswith(".bz2"):
        archive = replace(archive, content=bz2.compress(gzip.decompress(archive.content)))
    index = PublicIndex()
    index.add("chair", replace(archive, filename=filename))
    index.add("saw", old_wheel("saw", "1.0"))
    world.network.hosts |= dict.fromkeys((PUBLIC, PUBLIC_FILES), index)

    machine = world.connected("connected")
    machine.write({"requirements.txt": "chair==1.0.post1"})
    # The answer is "unknown", because dpip does not know its build backend.
    assert "missing" not in machine.run("dpip prefetch", fails=True)
    with machine.disconnected():
        machine.run("dpip run -- pip install -r requirements.txt; python -c 'import chair'")
