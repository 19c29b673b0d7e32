from __future__ import annotations

import pytest

from dpip.features.peers.events.rids import IpnsName, PypiFile, PypiProject, project_of
from dpip.ipfs.cid import LIBP2P_KEY
from dpip.ipfs.ipns.keys import PrivateKey
from koinode import RID
from koinode.errors import InvalidRid


def test_rid_types() -> None:
    project = RID.from_string("orn:pypi.project:demo-x")
    file = RID.from_string("orn:pypi.file:demo-x/demo_x-1.0.tar.gz")
    assert isinstance(project, PypiProject)
    assert isinstance(file, PypiFile)
    assert (file.name, file.filename) == ("demo-x", "demo_x-1.0.tar.gz")
    assert {project_of(project), project_of(file)} == {"demo-x"}
    assert str(PypiFile("demo-x", "demo_x-1.0.tar.gz")) == str(file)


def test_ipns_name_rid() -> None:
    name = PrivateKey.from_seed(bytes(32)).name
    assert name.codec == LIBP2P_KEY
    assert project_of(IpnsName(name.encode("k"))) is None


@pytest.mark.parametrize(
    "text",
    [
        "orn:pypi.project:Demo",
        "orn:pypi.project:a_b",
        "orn:pypi.project:../x",
        "orn:pypi.file:demo",
        "orn:pypi.file:demo/",
        "orn:pypi.file:demo/..",
        "orn:pypi.file:demo/a/b",
        "orn:pypi.file:Demo/a.tar.gz",
        "orn:ipns.name:nothing",
    ],
)
def test_invalid_rids(text: str) -> None:
    with pytest.raises(InvalidRid):
        RID.from_string(text)
