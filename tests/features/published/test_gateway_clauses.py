"""The clauses of the gateway specification, tested on a node.

Once the node runs while the content comes in, once it starts afterwards. Both times also with a
private package in the node, asked by a reader and by a stranger: access control changes nothing
about public content.
"""

from __future__ import annotations

import functools
from typing import TYPE_CHECKING, Any

import pytest
from tests.attacks.uploading import upload
from tests.features.published.asking import RECORD, ask
from tests.ipfs.gateway import fixtures as made
from tests.ipfs.gateway.asking import over_http
from tests.ipfs.gateway.checking import check
from tests.ipfs.gateway.clauses import OURS
from tests.lib.nodes import dpip, node
from tests.lib.wheels import wheel

if TYPE_CHECKING:
    from pathlib import Path

    from tests.lib.nodes import AnyNode

pytestmark = pytest.mark.process


READERS = {"nothing private": None, "a reader": "127.0.0.0/8", "a stranger": "10.9.9.0/24"}
"""Callers with the setting `private_readers` for them; None: without private packages."""
by_anybody = pytest.mark.parametrize("readers", READERS.values(), ids=READERS)


@pytest.fixture(scope="module")
def fixtures() -> made.Fixtures:
    return made.load()


def fill_by_command(fixtures: made.Fixtures, home: Path, scratch: Path) -> None:
    """Import all CAR files."""
    files = []
    for number, data in enumerate(fixtures.cars):
        files.append(scratch / f"{number}.car")
        files[-1].write_bytes(data)
    done = dpip("ipfs", "car", "import", *map(str, files), DPIP_HOME=str(home))
    assert done.returncode == 0, done.stderr
    assert str(fixtures.cid("hamt")) in done.stdout


def put_records(fixtures: made.Fixtures, running: AnyNode) -> None:
    """Publish the records on the node by delegated routing."""
    for name, raw in fixtures.records.items():
        path = f"/routing/v1/ipns/{name}"
        assert ask(running.url, path, "PUT", raw, Content_Type=RECORD)[0] == 200
    for name, raw in fixtures.refused.items():
        path = f"/routing/v1/ipns/{name}"
        assert ask(running.url, path, "PUT", raw, Content_Type=RECORD)[0] == 400


def check_all(fixtures: made.Fixtures, running: AnyNode) -> None:
    failed = []
    for clause in OURS:
        try:
            check(fixtures, clause, functools.partial(over_http, running.url))
        except AssertionError as error:
            failed.append(f"{clause}: {error}")
    assert not failed, "\n".join(failed)


def add_private(running: AnyNode, readers: str | None) -> None:
    """Upload a private package, so that access control applies."""
    if readers is None:
        return
    token = dpip("private", "token", "add", "ci", DPIP_HOME=str(running.home)).stdout.strip()
    package = wheel("acme_tool", "1.0")
    assert upload(running, token, package) == 200
    seen = ask(running.url, f"/files/{package.sha256}/{package.filename}")[0]
    assert seen == (200 if readers == READERS["a reader"] else 401)


def environment(readers: str | None) -> dict[str, Any]:
    opened = {"DPIP_PUBLIC_SERVICES": "ipfs-gateway,ipns-publishing"}
    return {} if readers is None else {"DPIP_PRIVATE_READERS": readers, **opened}


@by_anybody
def test_clauses_hold_for_content_added_to_a_running_node(
    readers: str | None, fixtures: made.Fixtures, tmp_path: Path
) -> None:
    home = tmp_path / "home"
    with node(home, "--offline", **environment(readers)) as running:
        add_private(running, readers)
        path = f"/ipfs/{fixtures.cid('two')}/subdir/ascii.txt"
        assert ask(running.url, path)[0] == 404
        fill_by_command(fixtures, home, tmp_path)
        assert ask(running.url, path)[0] == 200
        put_records(fixtures, running)
        check_all(fixtures, running)


@by_anybody
def test_clauses_hold_for_content_added_before_the_start(
    readers: str | None, fixtures: made.Fixtures, tmp_path: Path
) -> None:
    home = tmp_path / "home"
    fill_by_command(fixtures, home, tmp_path)
    with node(home, "--offline", **environment(readers)) as running:
        add_private(running, readers)
        put_records(fixtures, running)
        check_all(fixtures, running)
