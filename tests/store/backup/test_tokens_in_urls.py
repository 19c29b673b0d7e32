"""A backup with `--packages-only` has no token, also if one is a part of a URL."""

from __future__ import annotations

import pytest
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.machine import Machine
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.promise(name="secrets-in-urls")]
TOKEN = "Xq7Zp3Kw9Lm2Vb8Tn4Rc"
LAMP = wheel("lamp", "1.0")


class IndexBelowToken(FixtureIndex):
    def handler(self) -> type[IndexHandler]:
        class Handler(IndexHandler):
            def parse_request(self) -> bool:
                is_valid = super().parse_request()
                self.path = self.path.removeprefix(f"/{TOKEN}")
                return is_valid

        return Handler


@pytest.mark.parametrize(
    "commands",
    [
        ["config set index_url {url}/simple/", "download lamp"],
        ["download --index-url {url}/simple/ lamp"],
        ["download {url}/packages/" + LAMP.filename],
        ["rules route set lamp {url}/simple/"],
    ],
    ids=["upstream", "option", "file", "route"],
)
def test_a_token_in_a_path_stops_the_backup(machine: Machine, commands: list[str]) -> None:
    with IndexBelowToken() as company:
        company.add("lamp", LAMP)
        del machine.environ["PIP_INDEX_URL"]
        for command in commands:
            machine.dpip(*command.format(url=f"{company.origin}/{TOKEN}").split())
    machine.stop_node()
    done = machine.dpip("node", "backup", "--packages-only", "cache.tar", code=None)
    assert done.returncode != 0
    assert "seems to contain a token" in done.stderr
    assert TOKEN not in done.stderr
    assert not (machine.project / "cache.tar").exists()
    machine.dpip("node", "backup", "secret.tar")
