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


OPENED = {**DEFAULT_READERS, "DPIP_PUBLIC_SERVICES": "public-packages"}


@pytest.mark.parametrize(
    ("variables", "status"),
    [(DEFAULT_READERS, 401), (OPENED, 401), (OPENED | {"DPIP_SHARE_UPSTREAM": "on"}, 200)],
    ids=["by default", "opened", "shared"],
)
def test_a_client_without_a_token_gets_pages_only_if_they_are_shared(tmp_path, variables, status):
    with TokenIndex() as index:
        index.add("lamp", wheel("lamp", "1.0"))
        url = f"{index.origin}/{TOKEN}/simple/"
        with node(tmp_path, "--index-url", url, **variables) as running:
            answer = running.ask("/simple/lamp/")
    assert answer.status == status
    assert TOKEN.encode() not in answer.body


@pytest.mark.parametrize("variable", ["DPIP_INDEX_URL", "PIP_INDEX_URL"])
def test_the_packages_stay_confidential_after_a_change_of_upstream(tmp_path, variable):
    with TokenIndex() as index:
        index.add("lamp", lamp := wheel("lamp", "1.0"))
        path = f"/files/{lamp.sha256}/{lamp.filename}"
        with node(tmp_path, **{variable: f"{index.origin}/{TOKEN}/simple/"}) as running:
            assert running.ask("/simple/lamp/").status == running.ask(path).status == 200
        with node(tmp_path, "--index-url", index.url, **OPENED) as running:
            assert running.ask(path).status == 401
