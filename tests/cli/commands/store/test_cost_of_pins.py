"""Pinning a package reads the records of that project, and not those of the whole store."""

from __future__ import annotations

from pathlib import Path

import pytest
from tests.ipfs.conformance.archive_store import put
from tests.lib.stand_ins import recorded_calls

from dpip.client.environments.installed_archives import matching_archives
from dpip.ipfs.disk import Archive
from dpip.store.archives.content_store import opened


@pytest.mark.parametrize("others", [2, 8])
def test_a_requirement_finds_all_spellings_and_reads_no_other_record(
    tmp_path: Path, others: int
) -> None:
    wanted = ["desk_lamp-1.0-py3-none-any.whl", "Desk.Lamp-1.0.tar.gz", "desk--lamp-1.0.zip"]
    names = [*wanted, "desk_lamp_oil-1.0.tar.gz", *(f"sofa{n}-1.0.tar.gz" for n in range(others))]
    with opened(tmp_path) as archives:
        roots = [
            archives.add(put(archives.files, name.encode(), name).sha256, split=False).root
            for name in names
        ]
        with recorded_calls(Archive, "__init__") as records:
            assert matching_archives(tmp_path, archives, "desk-lamp==1.0") == roots[:3]
    assert len(records) == 4
