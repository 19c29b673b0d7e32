"""Several indexes with projects of the same names."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import pytest
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.timeouts import expiring
from tests.lib.wheels import wheel


class Indexes(NamedTuple):
    main: FixtureIndex
    extra: FixtureIndex
    home: Path

    def write(self, files: dict[str, str]) -> None:
        for name, text in files.items():
            Path(name).write_text(
                text.replace("MAIN", self.main.url).replace("EXTRA", self.extra.url)
            )


@pytest.fixture
def indexes(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Indexes]:
    (tmp_path / "project").mkdir()
    monkeypatch.chdir(tmp_path / "project")
    home = tmp_path / "home"
    monkeypatch.setenv("DPIP_HOME", str(home))
    with (
        FixtureIndex() as main,
        FixtureIndex() as extra,
        node(home, "--index-url", main.url, **expiring(confirmed_page=0)),
    ):
        main.add("desk", wheel("desk", "1.0"), wheel("desk", "2.0"))
        extra.add("desk", wheel("desk", "1.0"))
        extra.add("lamp", wheel("lamp", "1.0"), wheel("lamp", "2.0", requires=["desk>1"]))
        yield Indexes(main, extra, home)
