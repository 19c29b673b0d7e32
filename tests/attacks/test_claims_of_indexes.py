"""Any index can list any URL and any hash. That must not expose, replace or unblock a file."""

from __future__ import annotations

import threading
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from urllib.parse import urlsplit

import pytest
from tests.attacks.linking_index import STRANGER, LinkedIndexes, LinkingIndex
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import dpip, node
from tests.lib.waiting import until
from tests.lib.wheels import wheel

from dpip.base.http.credentials import basic
from dpip.base.pip.indexes import public_index
from dpip.ipc.owner import Owner
from dpip.ipfs.cid import CID, RAW
from dpip.ipfs.disk import Archives
from dpip.store.archives.content_store import maintain, opened
from dpip.store.databases import Databases

pytestmark = pytest.mark.process
LAMP, FORGED = wheel("lamp", "1.0"), wheel("lamp", "1.0", requires=["evil"])
FILE = f"/packages/{LAMP.filename}"


@pytest.fixture
def world(tmp_path: Path) -> Iterator[LinkedIndexes]:
    with (
        LinkingIndex() as upstream,
        FixtureIndex() as company,
        node(
            tmp_path / "dpip-home",
            "--index-url",
            upstream.url,
            DPIP_PUBLIC_SERVICES="public-packages",
        ) as running,
    ):
        company.add("lamp", LAMP)
        yield LinkedIndexes(running, upstream, company)


@pytest.mark.promise(name="private-files")
def test_private_file_without_a_listed_hash_is_not_served_by_its_hash(world: LinkedIndexes) -> None:
    world.company.switches.hashes = False
    assert dpip("rules", "route", "set", "lamp", world.company.url).returncode == 0
    assert world.get(world.link("lamp"), {}) == (200, LAMP.content)
    assert world.get(f"/files/{LAMP.sha256}/{LAMP.filename}", STRANGER)[0] == 404


@pytest.mark.promise(name="separate-projects")
def test_upstream_cannot_have_a_file_downloaded_with_the_owners_credentials(
    world: LinkedIndexes,
) -> None:
    world.company.switches.credentials = ("me", "secret")
    world.upstream.target, world.upstream.switches.hashes = world.company, False
    world.upstream.add("lamp", LAMP)
    link = world.link("lamp")
    assert world.relay(world.company.origin + FILE, basic("me", "secret")) == (200, LAMP.content)
    assert world.get(link, STRANGER)[0] != 200


@pytest.mark.promise(name="separate-projects")
def test_upstream_cannot_put_its_file_under_the_url_of_another_index(world: LinkedIndexes) -> None:
    world.upstream.add("other", FORGED)
    assert world.get(world.link("other"), STRANGER) == (200, FORGED.content)
    world.upstream.target = world.company
    world.upstream.add("lamp", FORGED)
    world.link("lamp")
    assert world.relay(world.company.origin + FILE) == (200, LAMP.content)


@pytest.mark.promise(name="confidential-indexes")
def test_what_a_session_cookie_has_opened_is_for_the_owner_alone(world: LinkedIndexes) -> None:
    world.upstream.add("lamp", LAMP)
    for path in (f"{world.upstream.url}lamp/", world.upstream.origin + FILE):
        assert world.relay(path, Cookie="session=secret")[0] == 200
    del world.upstream.projects["lamp"]
    for path in ("/simple/lamp/", f"/files/{LAMP.sha256}/{LAMP.filename}"):
        assert world.get(path, STRANGER)[0] == 404


@pytest.mark.promise(name="secrets-in-urls")
def test_token_in_the_url_of_a_tool_is_not_stored(world: LinkedIndexes) -> None:
    world.upstream.add("lamp", LAMP)
    world.link("lamp")
    assert world.relay(f"{world.upstream.origin}{FILE}?token=secret") == (200, LAMP.content)
    world.node.wait_until_idle()
    with Databases(world.node.home) as databases:
        [stored] = databases.catalog.files_named("lamp", LAMP.filename, listed=False)
        assert stored.url == world.upstream.origin + FILE
        assert databases.catalog.was_downloaded(stored)


@pytest.mark.promise(name="blocks")
def test_blocked_file_of_another_index_is_refused_under_any_name(world: LinkedIndexes) -> None:
    assert world.relay(world.company.origin + FILE) == (200, LAMP.content)
    owner = {"Authorization": f"Bearer {Owner(world.node.home).token()}"}
    assert world.get(f"/files/{LAMP.sha256}/x.whl", owner)[0] == 200
    assert dpip("block", "lamp", "--why", "steals").returncode == 0
    assert world.get(f"/files/{LAMP.sha256}/x.whl", owner)[0] == 403


@pytest.mark.promise(name="confidential-indexes")
@pytest.mark.parametrize("was_split", [False, True])
def test_readers_get_no_part_of_a_file_of_the_owner(
    world: LinkedIndexes, *, was_split: bool
) -> None:
    assert LAMP.metadata is not None
    assert world.relay(world.company.origin + FILE) == (200, LAMP.content)
    guess = CID.of(LAMP.metadata, RAW)
    assert world.get(f"/ipfs/{guess}?format=raw", {})[0] == 404
    with opened(world.node.home) as archives:
        if was_split:
            # Maintenance does not split such a file. This store knows nothing of its mark.
            Archives(archives.store, archives.files).add(LAMP.sha256)
        maintain(archives, hot_size=0)
        assert archives.store.has(guess) == was_split
    assert world.get(f"/ipfs/{guess}?format=raw", {})[0] == 404


@pytest.mark.promise(name="confidential-indexes")
def test_readers_get_no_metadata_of_a_file_of_the_owner_whose_hash_upstream_lists(
    world: LinkedIndexes,
) -> None:
    secret = wheel("lamp", "1.0", requires=["secret-plan"])
    world.company.projects["lamp"] = [secret]
    assert world.relay(world.company.origin + FILE) == (200, secret.content)
    world.upstream.add("lamp", secret)
    world.upstream.switches.metadata, world.upstream.switches.wrong_bytes = False, True
    host = world.upstream.origin.removeprefix("http://")
    for path in (
        f"{world.link('lamp')}.metadata",
        f"/upstream/{host}/pypi/lamp/1.0/json",
        "/project/lamp/",
    ):
        assert b"secret-plan" not in world.get(path, {"User-Agent": "poetry/2"})[1], path
    resolved = dpip("resolve", "--no-cache", "-i", world.node.simple, "lamp")
    assert "secret-plan" not in resolved.stdout + resolved.stderr


@pytest.mark.promise(name="separate-projects")
def test_false_hash_of_one_index_does_not_fail_the_download_of_another(
    world: LinkedIndexes,
) -> None:
    world.upstream.add("lamp", LAMP)
    link = world.link("lamp")
    world.relay(f"{world.company.url}lamp/")
    world.company.switches.wrong_bytes = True
    world.company.switches.gate = gate = threading.Event()
    with ThreadPoolExecutor() as pool:
        pool.submit(world.relay, world.company.origin + FILE)
        try:
            until(lambda: world.company.count("/packages/"))
            assert world.get(link, {}) == (200, LAMP.content)
        finally:
            gate.set()


@pytest.mark.promise(name="private-names")
def test_json_api_of_the_public_index_is_not_asked_for_a_private_name(tmp_path: Path) -> None:
    with (
        LinkingIndex() as upstream,
        node(
            tmp_path / "dpip-home",
            PIP_INDEX_URL=upstream.url,
            DPIP_PUBLIC_SERVICES="public-packages",
        ) as running,
    ):
        assert dpip("rules", "route", "set", "lamp", "private").returncode == 0
        world, host = (
            LinkedIndexes(running, upstream, upstream),
            urlsplit(public_index().url).netloc,
        )
        assert world.relay(f"https://{host}/pypi/Lamp/json")[0] == 404
        assert world.relay(f"https://{host}/pypi/desk/json")[0] == 421


@pytest.mark.promise(name="separate-projects")
def test_metadata_that_the_node_offers_is_served_for_a_mirror_without_any(
    world: LinkedIndexes,
) -> None:
    world.upstream.switches.metadata = False
    world.upstream.add("lamp", LAMP)
    world.link("lamp")
    assert world.relay(f"{world.upstream.origin}{FILE}.metadata") == (200, LAMP.metadata)
