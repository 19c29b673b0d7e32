"""No input makes a reader of outside data raise an error that is not its own."""

from __future__ import annotations

import random
from pathlib import Path

import pytest
from tests.attacks.fuzzing.readers import SUBJECTS
from tests.lib.fuzzing import faults_of

pytestmark = [pytest.mark.process, pytest.mark.promise(name="hostile-values")]
INPUTS = 30
"""For each reader. `make fuzz` gives them thousands."""


@pytest.mark.parametrize("subject", SUBJECTS)
def test_a_reader_returns_or_raises_its_own_error(subject: str, tmp_path: Path) -> None:
    first = random.randrange(10**12)
    with SUBJECTS[subject](tmp_path) as readers:
        faults = [x for reader in readers for x in faults_of(reader, range(first, first + INPUTS))]
    assert not faults, "\n".join(faults)
