"""An index whose URL has a token: the node lends it neither to other accounts nor to strangers."""

import pytest
from tests.lib.fixture_index import FixtureIndex, IndexHandler
from tests.lib.nodes import DEFAULT_READERS, node
from tests.lib.wheels import wheel

pytestmark = [pytest.mark.process, pytest.mark.promise(name="confidential-indexes")]
TOKEN = "Zq7Lk29xPw4Rt8Vb3Nm6Hs1D"


class _Handler(IndexHandler):
    def answer(self):
        self.path = self.path.removeprefix(f"/{TOKEN}")
        return super().answer()


class TokenIndex(FixtureIndex):
    def handler(self):
        return _Handler

    def _row(self, archive):
        return super()._row(archive) | {"provenance": f"{self.origin}/{TOKEN}/provenance"}


@pytest.mark.parametrize("is_opened", [False, True])
def test_a_client_without_a_token_gets_pages_only_from_an_opened_node(tmp_path, is_opened):
    opened = {"DPIP_PUBLIC_SERVICES": "public-packages"} if is_opened else {}
    with TokenIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        url = f"{index.origin}/{TOKEN}/simple/"
        with node(tmp_path, "--index-url", url, **DEFAULT_READERS, **opened) as running:
            answer = running.ask("/simple/lamp/")
    assert answer.status == (200 if is_opened else 401)
    assert TOKEN.encode() not in answer.body
