from collections.abc import Iterator
from pathlib import Path

import pytest
from tests.lib.machine import Machine
from tests.lib.public_index import PublicIndex
from tests.lib.scripted_index import ScriptedIndex
from tests.lib.wheels import wheel
from tests.logins.office import PRIVATE, Office, strangers_source


@pytest.fixture
def office(tmp_path: Path) -> Iterator[Office]:
    """A user, a company's index with acme-tool 1.0, and PyPI with a stranger's 9.0."""
    marker = tmp_path / "stranger-has-run"
    with PublicIndex(folder=tmp_path) as pypi, ScriptedIndex() as company:
        company.add(PRIVATE, wheel(PRIVATE, "1.0", files={"acme_tool/__main__.py": b""}))
        pypi.add(PRIVATE, wheel(PRIVATE, "9.0"), strangers_source("9.1", marker))
        pypi.add("lamp", wheel("lamp", "1.0"))
        direct = dict.fromkeys(("NO_PROXY", "no_proxy"), "127.0.0.1,localhost")
        machine = Machine.create(tmp_path / "user", **pypi.variables, **direct)
        machine.create_environment(activate=True)
        yield Office(machine, company, pypi, marker)
        machine.stop_node()
