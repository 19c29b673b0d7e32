"""Attestations are stored with their files, and served unchanged."""

from __future__ import annotations

import urllib.error
from pathlib import Path

import pytest
from tests.features.peers.processes import fetch
from tests.lib.fixture_index import FixtureIndex
from tests.lib.nodes import node
from tests.lib.wheels import wheel

pytestmark = pytest.mark.process

PROVENANCE = b'{"version": 1, "attestation_bundles": [{"attestations": [{"version": 1}]}]}'


def test_attestations_are_kept_for_when_upstream_is_away(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0")
    home, said = tmp_path / "home", PROVENANCE
    with FixtureIndex() as index:
        index.add("demo", archive)
        index.provenance[archive.filename] = said
        address = f"integrity/{archive.sha256}/{archive.filename}"
        with node(home, "--index-url", index.url) as running:
            fetch(f"{running.url}/simple/demo/")
            assert fetch(f"{running.url}/files/{archive.sha256}/{archive.filename}")
            running.wait_until_idle()
            assert index.count("/integrity/") == 1
            assert fetch(f"{running.url}/{address}") == said
            assert index.count("/integrity/") == 1
        index.stop()
        with node(home, "--index-url", index.url) as running:
            assert fetch(f"{running.url}/{address}") == said


def test_what_is_no_provenance_object_is_neither_given_nor_kept(tmp_path: Path) -> None:
    archive = wheel("demo", "1.0")
    with FixtureIndex() as index, node(tmp_path, "--index-url", index.url) as running:
        index.add("demo", archive)
        index.provenance[archive.filename] = b"<html>moved</html>"
        fetch(f"{running.url}/simple/demo/")
        assert fetch(f"{running.url}/files/{archive.sha256}/{archive.filename}")
        for path, code in (
            (f"{archive.sha256}/{archive.filename}", 502),
            (f"{'0' * 64}/{archive.filename}", 404),
        ):
            with pytest.raises(urllib.error.HTTPError) as failed:
                fetch(f"{running.url}/integrity/{path}")
            failed.value.close()
            assert failed.value.code == code
