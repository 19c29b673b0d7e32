"""What a publication, a snapshot or a followed index passes on; see also `test_exits.py`."""

from __future__ import annotations

import json
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
from tests.features.published.following.commands import ask, run
from tests.features.snapshots.exporting import state
from tests.ipfs.trees import has_all
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import LocalNode, dpip, node
from tests.lib.wheels import Archive, wheel

from dpip import settings
from dpip.features.published.kubo import KuboConnection
from dpip.features.published.tree import put_file
from dpip.home import Home
from dpip.ipfs import CID, MemoryBlockstore
from dpip.store.archives.content_store import opened
from dpip.store.databases import Databases

pytestmark = pytest.mark.process

LAMP, BULB = wheel("lamp", "2.0", size=1_500_000), wheel("bulb", "1.0")
LAMP_CID = put_file(MemoryBlockstore(), LAMP.content).cid
STRANGER: dict[str, Any] = {"via": "1.1 elsewhere"}
OPEN: dict[str, Any] = {"DPIP_PUBLIC_SERVICES": "public-packages,ipfs-gateway"}


def fetch(running: LocalNode, *archives: Archive) -> None:
    for archive in archives:
        assert running.ask(f"/simple/{archive.filename.partition('-')[0]}/").status == 200
        assert running.ask(f"/files/{archive.sha256}/{archive.filename}").body == archive.content
    running.wait_until_idle()


@pytest.fixture
def publisher(index: FixtureIndex, running_node: LocalNode) -> LocalNode:
    """A node with lamp and bulb, from an upstream that is not in `public_hosts`."""
    index.add("lamp", LAMP)
    index.add("bulb", BULB)
    fetch(running_node, LAMP, BULB)
    return running_node


def projects(home: Path) -> set[str]:
    listed = run(home, "ipfs", "ls", ask(home, "index", "publish")["root"])
    return {line.split()[-1] for line in listed.splitlines()} - {"index.html"}


def test_serving_an_unlisted_upstream_is_refused_and_changes_nothing(publisher: LocalNode) -> None:
    done = dpip("index", "publish", "--serve", "localhost")
    assert (done.returncode, "`dpip config set share_upstream on`" in done.stderr) == (1, True)
    assert not Home(publisher.home).config.exists()
    assert ask(publisher.home, "index", "list") == []
    assert publisher.ask("/ipfs/bafkqaaa", **STRANGER).status == 403


@pytest.mark.promise(name="confidential-indexes")
def test_strangers_follow_an_unlisted_upstream_only_with_the_setting(publisher: LocalNode) -> None:
    done = dpip("index", "publish", "--json")
    assert "`dpip config set share_upstream on`" in done.stderr
    head = json.loads(done.stdout)
    paths = [
        f"/ipns/{head['name']}/bulb/{BULB.filename}",
        f"/ipns/{head['name']}?format=ipns-record",
        f"/ipfs/{head['root']}/bulb/{BULB.filename}",
    ]
    assert {publisher.ask(path, **STRANGER).status for path in paths} == {403}
    publisher.stop()

    def statuses(**variables: Any) -> set[int]:
        # The packages stay a company's when the node gets another upstream.
        with node(publisher.home, "--offline", port=0, **variables) as later:
            record = later.ask(
                f"/routing/v1/ipns/{head['name']}",
                accept="application/vnd.ipfs.ipns-record",
                **STRANGER,
            )
            assert (head["root"].encode() in record.body) == ("DPIP_SHARE_UPSTREAM" in variables)
            return {later.ask(path, **STRANGER).status for path in paths}

    assert statuses(**OPEN) == {404, 500}  # The second is that for any unknown name.
    assert statuses(DPIP_SHARE_UPSTREAM="on") == {200}


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize(
    ("rule", "undo"),
    [
        ("block lamp==2.0 --why bad", "block --undo lamp==2.0 --why good"),
        ("rules route set lamp private", ""),
    ],
)
def test_the_next_publication_follows_a_rule(publisher: LocalNode, rule: str, undo: str) -> None:
    home = publisher.home
    assert projects(home) == {"lamp", "bulb"}
    name = ask(home, "index", "publish")["name"]
    run(home, *rule.split())
    refused = dpip("ipfs", "car", "export", f"/ipns/{name}", "-o", str(home.parent / "a.car"))
    assert (refused.returncode, "`dpip index publish`" in refused.stderr) == (1, True)
    assert not (home.parent / "a.car").exists()
    assert projects(home) == {"bulb"}
    assert ask(home, "index", "publish")["projects"] == 0
    if undo:
        run(home, *undo.split())
        assert projects(home) == {"lamp", "bulb"}


@pytest.mark.promise(name="blocks")
@pytest.mark.parametrize("subject", ["lamp==2.0", LAMP.sha256], ids=["name", "hash"])
@pytest.mark.parametrize("way", ["keep", "pin", "import"])
def test_a_block_holds_for_files_that_nobody_has_installed(
    publisher: LocalNode, tmp_path: Path, way: str, subject: str
) -> None:
    head, home = ask(publisher.home, "index", "publish"), tmp_path / "follower"
    address, file = f"/ipns/{head['name']}@{publisher.url}", str(tmp_path / "mirror.car")
    run(publisher.home, "ipfs", "car", "export", head["root"], "-o", file)
    commands = {
        "keep": ("index", "use", "--keep", address),
        "pin": ("store", "pin", address),
        "import": ("snapshot", "use", file),
    }
    dpip(*commands[way], DPIP_HOME=str(home), DPIP_INDEX_URL=publisher.simple).check_returncode()
    leaf = CID.of(LAMP.content[: 2**20])
    paths = [f"/ipfs/{head['root']}/lamp/{LAMP.filename}", f"/ipfs/{LAMP_CID}", f"/ipfs/{leaf}"]
    with node(home, "--offline", port=0, **OPEN) as follower:
        assert {follower.ask(path, **STRANGER).status for path in paths} == {200}
        run(home, "block", subject, "--why", "bad")
        assert {follower.ask(path, **STRANGER).status for path in paths} <= {404, 410}
        assert follower.ask(f"/ipfs/{head['root']}/bulb/{BULB.filename}", **STRANGER).status == 200
    config = settings.Settings(home, kubo="http://127.0.0.1:9")
    with (
        Databases(home) as databases,
        opened(home) as archives,
        closing(KuboConnection(config, databases, archives)) as daemon,
    ):
        held = daemon._holdings()
    assert not {leaf, LAMP_CID} & {*held.pins, *held.parts}
    assert CID.parse(head["root"]) not in held.pins


def test_an_export_from_a_gateway_stops_at_a_block(publisher: LocalNode, tmp_path: Path) -> None:
    root, home = ask(publisher.home, "index", "publish")["root"], tmp_path / "other"
    run(home, "block", "lamp", "--why", "steals tokens")
    for argv in (
        ("car", "export", f"{root}@{publisher.url}"),
        ("cat", f"{root}/lamp/{LAMP.filename}@{publisher.url}"),
    ):
        done = dpip("ipfs", *argv, DPIP_HOME=str(home))
        assert (done.returncode, done.stdout, "steals tokens" in done.stderr) == (1, "", True)


@pytest.fixture(params=["snapshot", "mirror"])
def confidential_file(request: pytest.FixtureRequest, index: FixtureIndex, tmp_path: Path) -> Path:
    """A file with bulb, which was made from an index that needs a password."""
    index.switches.credentials = "alice", "secret"
    index.add("bulb", BULB)
    file, home = tmp_path / "company.car", tmp_path / "maker"
    (tmp_path / "requirements.txt").write_text("bulb")
    with node(home, "--index-url", index.url) as maker:
        fetch(maker, BULB)
        argv = ["snapshot", "create", str(tmp_path / "requirements.txt")]
        if request.param == "mirror":
            argv = ["ipfs", "car", "export", ask(home, "index", "publish")["root"]]
        dpip(
            *argv, "-o", str(file), DPIP_HOME=str(home), DPIP_INDEX_URL=index.url
        ).check_returncode()
    return file


@pytest.mark.promise(name="confidential-indexes")
def test_the_importer_keeps_confidential_packages_from_strangers(confidential_file: Path) -> None:
    home = settings.load().home
    before = state()
    refused = dpip("snapshot", "use", str(confidential_file), DPIP_SHARE_UPSTREAM="on")
    assert "`dpip config unset share_upstream`" in refused.stderr
    assert state() == before
    with node(home, "--offline", port=0, **OPEN) as importer:
        dpip("snapshot", "use", str(confidential_file), DPIP_OFFLINE="on").check_returncode()
        paths = ["/simple/bulb/", f"/files/{BULB.sha256}/{BULB.filename}"]
        assert {importer.ask(path).status for path in paths} == {200}
        paths.append(f"/ipfs/{CID.of(BULB.content)}")
        assert {importer.ask(path, **STRANGER).status for path in paths} == {401}
        assert not importer.node.index.is_private("bulb")


@pytest.mark.parametrize("command", ["snapshot use", "index use", "index use --keep", "store pin"])
@pytest.mark.parametrize("confidential_file", ["mirror"], indirect=True)
def test_so_does_a_reader_that_gets_them_from_a_gateway(
    confidential_file: Path, tmp_path: Path, index: FixtureIndex, command: str
) -> None:
    home = settings.load().home
    root = run(tmp_path / "gateway", "ipfs", "car", "import", str(confidential_file)).strip()
    assert Home(tmp_path / "gateway").upstream_credentials_mark.exists()
    assert has_all(tmp_path / "gateway", CID.parse(root))
    with FixtureIndex() as empty, node(tmp_path / "gateway", "--offline") as gateway:
        argv = [*command.split(), f"/ipfs/{root}@{gateway.url}"]
        dpip(*argv, DPIP_INDEX_URL=empty.url).check_returncode()
        with node(home, "--index-url", empty.url, port=0, **OPEN) as reader:
            reader.ask("/simple/bulb/")
            assert reader.ask(f"/ipfs/{CID.of(BULB.content)}", **STRANGER).status == 401
